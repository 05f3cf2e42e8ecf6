"""Spreads the recorded sequence over two instances, and puts the actors of a race on different ones."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, replace

from crosswind.applications.explore.search.queue import Round
from crosswind.applications.judgement.actions import Answer, Case
from crosswind.applications.judgement.cases.bench import Bench
from crosswind.applications.judgement.comparing.replies import answered
from crosswind.applications.judgement.experiments import Restore
from crosswind.applications.judgement.model.habits import Habits
from crosswind.applications.judgement.model.lessons import Steps
from crosswind.applications.judgement.production.playing import play
from crosswind.applications.judgement.production.routing import on_second
from crosswind.applications.judgement.production.scripts import (
    Agenda,
    Event,
    Move,
    Play,
    Reference,
    Script,
    Variation,
)

# So many recorded reads surround each write in one variation. The likeliest come in the first.
_REREADS = 4


@dataclass(frozen=True, slots=True)
class Replay:
    """One way to send the whole recording again.

    restores: whether each request finds the stores as they were recorded, with the ids that it names
    """

    events: Sequence[Event]
    restores: bool

    def script(
        self, second: Collection[Event] = (), checked: Collection[Event] = (), *, rereads: int | None = None
    ) -> Script:
        """Return the sequence with some requests on the second instance.

        rereads: how many of the likeliest reads to skip, if the next ones are to surround each write
        """
        moves: list[Move] = []
        state = self.events[0].before
        for event in self.events:
            # The recorded command may have changed the stores by itself, which no request repeats.
            if event.before is not state:
                moves.append(Restore(event.before))
            chosen = [] if rereads is None else self.reads_of(event)[rereads : rereads + _REREADS]
            reads = [Play(read, read in second) for read in chosen]
            moves += [*reads, Play(event, event in second, is_checked=event in checked)]
            if self.restores and event.after is not event.before:
                moves.append(Restore(event.after))
            moves += reads
            state = event.after
        # A reset tells no instance that its cache is stale, so each run needs fresh programs.
        return Script(self.events[0].before, tuple(moves), restarts=True)

    def reads_of(self, write: Event) -> list[Event]:
        """Return the distinct reads that may show a write. Those of its tables come first, and then the nearest."""
        if write.may_read:
            return []
        reads = list({event.content or event: event for event in self.events if event.may_read}.values())
        reads.sort(
            key=lambda read: (not read.shares_tables(write.tables, ()), abs(read.number - write.number))
        )
        return reads


def spread(habits: Habits, replays: Sequence[Replay], role: str) -> Steps[Agenda]:
    """Choose the first replay that works on one instance, or else the best, and list the ways to spread it."""
    results = []
    for candidate in replays:
        run = yield from play(habits, candidate.script(checked=candidate.events))
        results.append((candidate, run.failures))
        if not run.failures:
            break
    replay, failures = min(results, key=lambda result: len(result[1]))
    agenda = Agenda(gaps=[f"in a replay on one instance, {failure}" for failure in failures.values()])
    events = replay.events
    working = [event for event in events if event not in failures]
    if not working:
        return agenda

    reference = Reference(replay.script((), working), replay.script(events, working))
    # The instances are alike, so a placement and its mirror image count as one.
    seen_placements = {frozenset(events), frozenset[Event]()}
    for name, second, round_number in _placements(events, role):
        if frozenset(second) not in seen_placements:
            seen_placements |= {frozenset(second), frozenset(events).difference(second)}
            agenda.variations.append(Variation(name, role, replay.script(second), (reference,), round_number))

    agenda.variations += _with_rereads(replay, role)
    return agenda


def _with_rereads(replay: Replay, role: str) -> Iterator[Variation]:
    """Yield the variations that read one instance before and after each write on the other.

    A cache is stale only if it was filled before the write, and a test often reads only afterwards.
    """
    events = replay.events
    for skipped in range(0, max(len(replay.reads_of(event)) for event in events), _REREADS):
        reference = Reference(replay.script(rereads=skipped), replay.script(events, rereads=skipped))
        script = replay.script([event for event in events if event.may_read], rereads=skipped)
        name = f"one instance of {role} is read before and after each write on the other"
        if skipped:
            name += f", from the read of rank {skipped + 1} on"
        yield Variation(name, role, script, (reference,), Round.READS if skipped else Round.FIRST)


def _placements(events: Sequence[Event], role: str) -> Iterator[tuple[str, Sequence[Event], int]]:
    """Yield a name, the requests that go to the second instance, and a round."""
    writes = [event for event in events if not event.may_read]
    yield f"the requests go to the two instances of {role} in turn", events[1::2], Round.FIRST
    yield f"one instance of {role} gets the reads, and the other the writes", writes, Round.FIRST
    changes = [event for event in writes if any(fact.kind != "insert" for fact in event.work)]
    yield f"the updates and deletions go to the second instance of {role}", changes, Round.FIRST
    for event in events:
        if event.work or not event.is_read:
            round_number = Round.WRITES if event in changes else Round.READS
            yield f"only {event} goes to the second instance of {role}", [event], round_number


def across_instances(race: Case, note_gap: Callable[[str], None]) -> Case:
    """Return a race whose second actor uses the second instance, also in the serial orders."""

    def locate(bench: Bench) -> Case:
        case = replace(race.locate(bench), variant=race.variant) if race.locate else race
        first, second = case.actions
        [reply] = bench.run([on_second(second)], case.start).replies
        if reply.answer is not Answer.SUCCESS:
            [usual] = bench.run([second], case.start).replies
            # A request that the second instance turns away would race with nothing.
            if usual.status != reply.status:
                note_gap(
                    f"{second.name} {answered(reply)} on the second instance, so it has raced on the first"
                )
                return case
        return replace(case, actions=(first, on_second(second)))

    return replace(race, locate=locate)
