"""Turns a recording into cases, and enters the requests that get none in the coverage account.

Nothing is replayed until a case is due.
"""

from __future__ import annotations

import heapq
import itertools
import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from functools import partial

from crosswind.harness.errors import PlanError
from crosswind.harness.explore.appfile import lookups, partners
from crosswind.harness.explore.appfile.credentials import CaseCredentials, Keyring
from crosswind.harness.explore.appfile.names import names_of, routes_of
from crosswind.harness.explore.appfile.partners import Example, Pair, rank
from crosswind.harness.explore.appfile.recorder import Recorded, Recording, work
from crosswind.harness.explore.appfile.replay import READS
from crosswind.harness.explore.judgement.actions import Action, Answer, Case, LeftOut, Rules
from crosswind.harness.explore.judgement.bench import Bench
from crosswind.harness.explore.judgement.pairs import Repeats, named, probe, shape_of
from crosswind.harness.explore.judgement.recovery import Step
from crosswind.harness.explore.judgement.replies import answered
from crosswind.harness.explore.state import Fact, Masks, View
from crosswind.harness.explore.state.noise import without
from crosswind.reports.account import Account, Effect
from crosswind.reports.exploration.result import BLIND_SPOTS

REQUESTS = "requests"
PAIRS = "pairs of requests"
# How many requests with one name and the same statements are explored. A test may send hundreds.
MOST_EXAMPLES = 4
# How many of the first and of the last requests of a kind may be partners, and how far a lookup may lie back.
_ENDS = 9
_LOOK_BACK = 4
# How many pairs race beside the best partners. Their number grows with the square of the kinds, and these take hours.
MOST_RACES = 1000


class Chooser:
    """Builds the cases of a recording. A kind is a list of the requests with one name and the same statements."""

    def __init__(self, recording: Recording, rules: Rules, account: Account) -> None:
        self._recording = recording
        self._rules = rules
        self._account = account
        self._routes = routes_of(recording.requests)
        self._keyring = Keyring(recording, rules.timeout_s)
        self._examples = sorted(self._name(), key=lambda it: it.place)
        # The tables with recorded work that a restart has not brought back.
        self._lost: set[str] = set()

    def cases(self, wanted: Sequence[str] = ()) -> list[Case]:
        """Return all cases, or those with the `wanted` names or titles. Raises PlanError."""
        self._enter_unexplored()
        groups: dict[object, list[Example]] = defaultdict(list)
        for example in self._examples:
            groups[example.action.name, example.recorded.statements, bool(example.recorded.changes)].append(
                example
            )
        kinds = list(groups.values())
        cases = [it for kind in kinds if kind[0].recorded.changes for it in self._of_kind(kind)]
        cases += [*self._races(kinds, is_named=bool(wanted)), *self._lookups()]
        examples = {it.action: it for it in self._examples}
        cases.sort(key=lambda case: partners.turn([examples[it] for it in case.actions if it in examples]))
        if not wanted:
            return cases
        chosen: dict[str, Case] = {}
        for name in wanted:
            found = named(cases, [name]) or named(cases, _spellings(name, cases))
            if not found:
                names = ", ".join(dict.fromkeys(case.name for case in cases if len(case.actions) == 1))
                raise PlanError(f"{name}: no such request was recorded; there are: {names or 'none'}")
            chosen |= {it.title: replace(it, is_named=it.is_likely) for it in found}
        return list(chosen.values())

    def _enter_unexplored(self) -> None:
        for name, reason in self._recording.passed.items():
            self._account.leave_out(REQUESTS, f"{name}, not recorded", reason)
        unchanged = Counter(f"{self._routes[it]} -> {it.status}" for it in self._recording.unchanged)
        for name, count in unchanged.items():
            self._account.leave_out(REQUESTS, name, "it changed nothing", Effect.NONE, count)
        if tables := ", ".join(sorted(filter(self._is_main, self._recording.unclaimed))):
            reason = (
                "it changed while no request was in flight, so that work is not explored. If a worker is late, raise"
                " quiet_s; if requests go past $URL, give the application $URL as its own address"
            )
            self._account.leave_out(BLIND_SPOTS, tables, reason)

    def _name(self) -> Iterator[Example]:
        """Yield the requests that wrote, and those that may write from another state, such as a refused booking."""
        requests = list(filter(self._is_explored, self._recording.writes))
        requests += [it for it in self._recording.unchanged if it.statements and it.status < "500"]
        names = names_of({it: self._routes[it] for it in requests})
        facts = {it: self._facts(it) for it in requests}
        places = {it: place for place, it in enumerate(self._recording.requests)}
        numbers = Counter[str]()
        forms = _Forms()
        former_forms = _Forms()
        heirs = dict[str, str]()
        for request in sorted(requests, key=lambda it: not facts[it]):
            name = names[request]
            former = list[str]()
            if request.changes and request.status >= "400":
                name += f" -> {request.status}"
            elif facts[request]:
                name = forms.name(name, [fact for fact in facts[request] if fact.kind != "touch"])
                # Earlier releases knew only routes, and explored only the first request of each form.
                old = former_forms.name(self._routes[request], facts[request])
                former = [old] if heirs.setdefault(old, name) == name != old else []
            action = Action(name, partial(self._keyring.replay, request), tuple(former))
            numbers[name] += 1
            yield Example(
                request,
                action,
                places[request],
                numbers[name],
                shape_of(request.changes, self._rules),
                facts[request],
            )

    def _is_explored(self, write: Recorded) -> bool:
        name = f"{self._routes[write]} -> {write.status}, skipped"
        if all(
            any(re.search(pattern, change.table) for pattern in self._rules.ignore)
            for change in write.changes
        ):
            self._account.leave_out(REQUESTS, name, "it changed only ignored tables", Effect.NONE)
            return False
        if write.status >= "500":
            self._account.leave_out(REQUESTS, name, "it wrote and then failed, without any fault")
        return write.status < "500"

    def _facts(self, recorded: Recorded) -> list[Fact]:
        # A POST may do nothing but renew a time, as a ping does, or set a key that expires.
        facts = work(recorded.changes) if recorded.request.method in READS else Masks().view(recorded.changes)
        return [it for it in facts if self._is_main(it.table)]

    def _is_main(self, table: str) -> bool:
        patterns = (*self._rules.ignore, *self._rules.cache)
        return table not in self._recording.sessions and not any(re.search(it, table) for it in patterns)

    def _case(self, *examples: Example, is_likely: bool = False, others: Iterable[Example] = ()) -> Case:
        numbers = [str(it.number) for it in dict.fromkeys(examples)]
        variant = f"{'examples' if numbers[1:] else 'example'} {' and '.join(numbers)}"
        return Case(
            tuple(example.action for example in examples),
            examples[0].recorded.before,
            frozenset(self._recording.sessions),
            is_likely=is_likely,
            variant="" if set(numbers) == {"1"} else variant,
            credentials=CaseCredentials(self._keyring, [it.recorded for it in (*examples, *others)]),
        )

    def _of_kind(self, kind: list[Example]) -> Iterator[Case]:
        """Yield the single cases of a kind, and the races of its requests with their own copies."""
        examples = _distinct(kind)
        if merged := len(kind) - len(examples):
            reason = "it makes the same statements and kinds of changes as an explored request of this name"
            self._account.leave_out(
                REQUESTS, f"{self._case(kind[0]).title}, its repeats", reason, Effect.NONE, merged
            )
        for example in examples:
            is_likely = example is kind[0] and bool(example.facts)
            for case in (
                self._case(example, is_likely=is_likely),
                self._case(example, example, is_likely=is_likely),
            ):
                yield replace(case, locate=partial(self._replayable, case, example))
            for later in (
                Repeats(example.action, example.recorded.before).variants(case) if example is kind[0] else ()
            ):
                assert later.locate
                yield replace(later, locate=partial(_controlled, later.locate, [example]))

    def _replayable(self, case: Case, example: Example, bench: Bench) -> Case:
        """Return a case if its request still works. The recording may have filled a cache that saves it a write."""
        lacking = _expect_work(example, bench)
        if lacking and bench.watch_idle(None):
            lacking = _expect_work(example, bench)
        updated = {it.table for it in lacking if it.key} - self._lost
        if updated and not bench.restarted:
            bench.recovery.take(case, Step.RESTART)
            lacking = _expect_work(example, bench)
            self._lost |= {it.table for it in lacking}
            if updated - self._lost:
                bench.recovery.forgetful.add(example.action.name)
        for table in sorted({it.table for it in lacking}):
            reason = "it was recorded, but a replay lacks it; if the service remembers it, name that role in `restart`"
            self._account.leave_out(BLIND_SPOTS, f"the work of {example.action.name} in `{table}`", reason)
        return case

    def _races(self, kinds: list[list[Example]], *, is_named: bool) -> Iterator[Case]:
        """Yield the races within each kind, and one for each two kinds.

        No pair is skipped for its tables, since views and triggers hide which tables a request uses.
        """
        races: dict[Pair, list[Pair]] = {}
        for kind in (it for it in kinds if it[0].recorded.changes):
            races |= {
                it: [it] for it in (*_best_pairs(kind, kind)[:1], *itertools.combinations(_distinct(kind), 2))
            }
        others = [
            (a, b)
            for a, b in itertools.combinations(kinds, 2)
            if a[0].recorded.changes or b[0].recorded.changes
        ]
        # Of very many pairs, only the likeliest by their first requests get a search for better examples.
        for place, (a, b) in enumerate(
            sorted(others, key=lambda it: rank((it[0][0], it[1][0])), reverse=True)
        ):
            races[a[0], b[0]] = _best_pairs(a, b) if place < MOST_RACES else [(a[0], b[0])]
        ranked = sorted(races, key=lambda it: rank(races[it][0]), reverse=True)
        firsts = {it: kind[0] for kind in kinds for it in kind}
        best = dict[Example, Pair]()
        for key in reversed(ranked):
            if all(it.facts or it.recorded.status >= "400" for it in key):
                best |= {firsts[it]: key for it in key if it.facts}
        likely = set(best.values())
        kept = [it for place, it in enumerate(ranked) if is_named or place < MOST_RACES or it in likely]
        if rest := len(ranked) - len(kept):
            reason = (
                f"only the best partners and the {MOST_RACES:,} likeliest pairs race; name others as in a+b"
            )
            self._account.leave_out(PAIRS, "the least likely pairs", reason, size=rest)
        for key in kept:
            case = self._case(*key, is_likely=key in likely, others=itertools.chain(*races[key]))
            yield from self._starts(case, races[key])

    def _starts(self, race: Case, pairs: list[Pair]) -> Iterator[Case]:
        """Yield a race from each of its starts. The search for a limit takes many runs, so few pairs get it."""
        (a, b) = pairs[0]
        finder = partners.Partners(pairs, self._examples)
        starts = {"": finder.earliest, "from a later state": finder.fullest}
        if race.is_likely or (a.action.name != b.action.name and a.tables & b.uses and b.tables & a.uses):
            starts["at the limit"] = finder.at_limit
        for when, locate in starts.items():
            case = replace(
                race, variant=f"{race.variant} {when}".strip(), is_likely=race.is_likely and not when
            )
            yield replace(case, locate=partial(_controlled, partial(locate, case), pairs[0]))

    def _lookups(self) -> Iterator[Case]:
        """Yield a race of two clients for each get-or-create."""
        seen = set[str]()
        earlier = {
            example: self._recording.requests[max(0, example.place - _LOOK_BACK) : example.place]
            for example in self._examples
            if example.facts
        }
        for it, read in (
            (it, read)
            for it, some in earlier.items()
            for read in itertools.takewhile(lambda it: not work(it.changes), reversed(some))
        ):
            name = f"{self._routes[read]} then {it.action.name}"
            if name not in seen and lookups.is_lookup(read, it.recorded):
                seen.add(name)
                action = Action(name, partial(lookups.get_or_create, read, it.recorded, self._keyring))
                credentials = CaseCredentials(self._keyring, [read, it.recorded])
                case = Case(
                    (action, action), None, frozenset(self._recording.sessions), credentials=credentials
                )
                yield replace(
                    case, locate=partial(_controlled, partial(lookups.locate, case, it.recorded), [it])
                )


class _Forms:
    """Numbers the forms that one route serves. They differ in the tables or columns that they change."""

    def __init__(self) -> None:
        self._names: dict[str, dict[object, str]] = defaultdict(dict)

    def name(self, route: str, facts: Sequence[Fact]) -> str:
        form = frozenset(
            (
                it.table,
                it.kind,
                it.kind == "update" and frozenset(path.split(".")[0] for path, _ in it.values),
            )
            for it in facts
        )
        names = self._names[route]
        return names.setdefault(form, f"{route} #{len(names) + 1}" if names else route)


def _distinct(kind: list[Example]) -> list[Example]:
    """Return the first few different requests. Those with other words go before those with only other numbers."""
    different = list({it.content: it for it in reversed(kind)}.values())
    by_words = {frozenset(filter(str.isalpha, it.words)): it for it in reversed(kind)}
    firsts = set(by_words.values())
    chosen = heapq.nsmallest(MOST_EXAMPLES, different, key=lambda it: (it not in firsts, it.place))
    return sorted(chosen, key=lambda it: it.place)


def _best_pairs(some: list[Example], others: list[Example]) -> list[Pair]:
    """Return the likeliest pairs of different requests, from the first and the last requests of two kinds."""
    ends = ([*it[:_ENDS], *it[_ENDS:][-_ENDS:]] for it in (some, others))
    pairs = dict.fromkeys((a, b) if a.place < b.place else (b, a) for a, b in itertools.product(*ends))
    # A copy is a partner only if it did something else, as when it was refused at a limit.
    return heapq.nlargest(
        partners.MOST_PAIRS + 1,
        (pair for pair in pairs if some is not others or pair[0].content != pair[1].content),
        key=rank,
    )


def _controlled(locate: Callable[[Bench], Case], examples: Sequence[Example], bench: Bench) -> Case:
    """Locate a case. That it does not apply counts only while its requests still work in their recorded states."""
    try:
        return locate(bench)
    except LeftOut:
        for it in (example for example in examples if example.recorded.changes):
            _expect_work(it, bench)
        raise


def _expect_work(example: Example, bench: Bench) -> list[Fact]:
    """Replay a request, and return the recorded work that it lacks. Raise LeftOut if it fails, or lacks all."""
    run = probe(bench, example.action, example.recorded.before)
    recorded = example.recorded
    if run.reply.answer is Answer.NONE:
        raise LeftOut(f"it cannot be replayed: it got no answer within timeout_s={bench.rules.timeout_s:g}")
    if run.reply.status != recorded.status:
        raise LeftOut(f"it cannot be replayed: it {answered(run.reply)} in place of {recorded.status}")
    tables = {change.table for change in run.changes}
    if tables.isdisjoint(it.table for it in example.facts or recorded.changes):
        raise LeftOut("it cannot be replayed: it no longer changes the stores")
    facts = without(View(example.facts), bench.noise)
    lacking = [it for it in facts if it.table not in tables and it.kind != "touch"]
    files = bench.stores.files
    return [it for it in lacking if not (files and files.is_muted(it.change))]


def _spellings(name: str, cases: Sequence[Case]) -> list[str]:
    """Return today's names for a name of an earlier release, or for a pair in the other order."""
    return [
        case.name
        for case in cases
        for names in itertools.product(*((action.name, *action.former_names) for action in case.actions))
        if sorted(names) == sorted(name.split("+"))
    ]
