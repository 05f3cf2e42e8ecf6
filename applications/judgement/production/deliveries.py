"""Lists the ways in which a webhook or a job can come again, or out of its order."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import combinations, permutations

from crosswind.applications.explore.search.queue import Round
from crosswind.applications.judgement.experiments import Restart, Restore
from crosswind.applications.judgement.production.scripts import (
    Agenda,
    Event,
    HandOutAgain,
    Move,
    Play,
    Reference,
    Script,
    Variation,
)

# So many deliveries in a row are tried in all their orders. Five would have 120.
_ALL_ORDERS_OF = 4
# In the first round, a delivery comes again after so many of the later requests.
_LIKELY_LATER = 2


def redeliveries(
    deliveries: Sequence[Event], events: Sequence[Event], *, has_second: bool, may_restart: bool
) -> Agenda:
    """Repeat each delivery: at once, after later requests, on the other instance, and after a restart."""
    agenda = Agenda()
    seen_kinds = set[object]()
    for event in deliveries:
        kind = event.action.name, event.words
        # A further delivery of the same kind promises less, so it comes one round later.
        delay = 1 if kind in seen_kinds else 0
        seen_kinds.add(kind)

        agenda.variations.append(_again(event, "twice", (), Round.FIRST + delay))
        if has_second:
            agenda.variations.append(
                _again(event, "to each instance", (), Round.FIRST + delay, on_second=True)
            )
        # The recorded state stands for the requests in between, which a replay would give other ids.
        for index, later in enumerate(_later_writes(event, events)):
            round_number = Round.FIRST + delay if index < _LIKELY_LATER else Round.READS
            agenda.variations.append(
                _again(event, f"again after {later}", (Restore(later.after),), round_number)
            )
        if may_restart:
            agenda.variations.append(
                _again(event, "again after a restart", (Restart(),), Round.WRITES + delay)
            )
    return agenda


def _again(
    event: Event, when: str, between: tuple[Move, ...], round_number: int, *, on_second: bool = False
) -> Variation:
    """Return the variation that sends an event, makes the moves `between`, and sends the event again."""
    once = (Play(event, is_checked=True), *between)
    return Variation(
        f"{event} is delivered {when}",
        event.action.name,
        _script(event, *once, Play(event, on_second)),
        (Reference(_script(event, *once)),),
        round_number,
    )


def _script(first: Event, *moves: Move) -> Script:
    return Script(first.before, moves, credentials=first.credentials)


def _later_writes(event: Event, events: Sequence[Event]) -> list[Event]:
    """Return the later requests that share a table with an event, and the last write. Those of its rows come first."""
    writes = [later for later in events if later.number > event.number and later.work]
    chosen = [
        later for later in writes if later is writes[-1] or later.shares_tables(event.tables, event.words)
    ]
    # The last change of a row comes first, since its state has the earlier changes too.
    return sorted(chosen, key=lambda later: (not later.rows & event.rows, -later.number))


def repeated_jobs(producers: Sequence[Event], events: Sequence[Event], worker: str) -> Agenda:
    """Let a worker get the job of each request again: at once, and after each later request that shares its data."""
    agenda = Agenda()
    seen_names = set[str]()
    for event in producers:
        round_number = Round.READS if event.action.name in seen_names else Round.FIRST
        seen_names.add(event.action.name)
        first = Play(event, is_checked=True, consumers=(worker,))
        beginnings: dict[str, tuple[Move, ...]] = {"twice": (first,)}
        for later in _later_writes(event, events):
            # A recorded state cannot stand for these requests, since it lacks the ids that this job has.
            writes = [other for other in events if event.number < other.number <= later.number and other.work]
            beginnings[f"again after {later}"] = (first, *(Play(write, is_checked=True) for write in writes))
        for index, (when, moves) in enumerate(beginnings.items()):
            variation = Variation(
                f"{worker} gets the job of {event} {when}",
                f"job of {event.action.name}",
                _script(event, *moves, HandOutAgain(has_job=True)),
                (Reference(_script(event, *moves, HandOutAgain(has_job=False))),),
                round_number if index <= _LIKELY_LATER else Round.READS,
            )
            agenda.variations.append(variation)
    return agenda


def reorderings(deliveries: Sequence[Event], events: Sequence[Event]) -> Agenda:
    """Let deliveries overtake each other. Neighbours that change the same rows come first."""
    agenda = Agenda()
    for first, last in combinations(range(len(deliveries)), 2):
        agenda.variations += _orders_of(deliveries[first : last + 1], events)
    agenda.variations.sort(key=lambda variation: (variation.round, len(variation.script.moves)))
    others = [event for event in events if event.work and event not in deliveries]
    related = [other.action.name for other in others if any(other.rows & event.rows for event in deliveries)]
    if related:
        agenda.untried.append(
            f"a delivery that changes places with {', '.join(dict.fromkeys(related))}; add that to any_order"
        )
    if len(deliveries) > _ALL_ORDERS_OF:
        agenda.untried.append(
            f"all orders of more than {_ALL_ORDERS_OF} deliveries; beyond that, only one came early or late"
        )
    return agenda


def _round_of(window: Sequence[Event]) -> int:
    """Return the round in which the ends of a window change places. The more they share, the earlier it is."""
    first, *middle, last = window
    shared_rows = first.rows & last.rows
    if shared_rows and not any(event.rows & shared_rows for event in middle):
        return Round.FIRST
    if not middle and first.shares_tables(last.tables, last.words):
        # Two events that write different rows of the same tables are probably about different things.
        return Round.WRITES if first.tables == last.tables else Round.FIRST
    return Round.READS if len(window) < _ALL_ORDERS_OF else Round.REST


def _orders_of(window: Sequence[Event], events: Sequence[Event]) -> Iterator[Variation]:
    """Yield the orders in which both ends of a window move. The other orders belong to a shorter window."""
    first, *middle, last = window
    shared_rows = first.rows & last.rows
    round_number = _round_of(window)

    orders = [(last, first, *middle), (*middle, last, first)]
    if len(window) <= _ALL_ORDERS_OF:
        orders += [order for order in permutations(window) if order[0] is not first and order[-1] is not last]
    # Other requests are left out. A delivery that needs one of them cannot overtake what came before that request.
    skips_writes = any(
        first.number < event.number < last.number and event.work and event not in window for event in events
    )
    reference = Reference(_script(first, *(Play(event, is_checked=True) for event in window)))
    for index, order in enumerate(dict.fromkeys(orders)):
        numbers = ", ".join(str(event.number) for event in order)
        yield Variation(
            f"the requests come in the order {numbers}" if middle else f"{last} overtakes {first}",
            "+".join(dict.fromkeys((first.action.name, last.action.name))),
            _script(first, *(Play(event, is_retried=True) for event in order)),
            (reference,),
            max(round_number, Round.READS) if index else round_number,
            is_optional=skips_writes and not shared_rows,
        )
