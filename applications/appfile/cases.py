"""Turns a recording into cases, and reports the requests that get none in the coverage.

Nothing is replayed until a case is due. Its `locate` function then finds the state from which it starts, or raises
LeftOut. An example is a recorded request that can be replayed. Its `facts`, or its work, are its changes to the
application's main tables; a fact of the kind "touch" only renews a timestamp.

A status is a text such as "201" or "302 to /login". So `status >= "400"` compares texts, by their leading digits.
"""

from __future__ import annotations

import heapq
import itertools
import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial

from crosswind.applications.appfile import lookups, partners
from crosswind.applications.appfile.credentials import CaseCredentials, Keyring
from crosswind.applications.appfile.names import masked_routes_of, names_of, routes_of
from crosswind.applications.appfile.partners import Example, Pair, Risk, rank, risk
from crosswind.applications.appfile.recorder import Recorded, Recording, work
from crosswind.applications.appfile.replay import READS
from crosswind.applications.judgement.actions import Action, Answer, Case, LeftOut, Rules
from crosswind.applications.judgement.cases.bench import Bench
from crosswind.applications.judgement.cases.pairs import Repeats, named, probe, shape_of
from crosswind.applications.judgement.comparing.replies import answered
from crosswind.applications.results.result import BLIND_SPOTS
from crosswind.applications.stores import Fact, Masks, View
from crosswind.applications.stores.noise import without
from crosswind.harness.errors import PlanError
from crosswind.reports.account import Account, Effect

REQUESTS = "requests"
PAIRS = "pairs of requests"
# How many requests with one name and the same statements are explored. A test may send hundreds.
MAX_EXAMPLES = 4
# Of each kind, only this many of the first and of the last requests may be partners in a race.
_PARTNERS_PER_END = 9
# A lookup may lie this many requests before its write.
_MAX_LOOKUP_DISTANCE = 4
# The most pairs that race, besides the best pair of each kind. The number of pairs grows with the square of the number
# of kinds, and this many already take hours.
MAX_RACES = 1000


@dataclass(frozen=True, slots=True)
class Names:
    """All names of one recorded request. The last three are those of its `Action`."""

    route: str
    masked_route: str
    name: str
    former_names: tuple[str, ...]
    previous_name: str


class Chooser:
    """Builds the cases of a recording. A kind is a list of the requests with one name and the same statements."""

    def __init__(
        self, recording: Recording, rules: Rules, account: Account, names: Sequence[Names] = ()
    ) -> None:
        """Prepare the cases. names: those that the same requests have got in another recording, if they must agree"""
        self._recording = recording
        self._rules = rules
        self._account = account
        self.routes = routes_of(recording.requests)
        self._masked_routes = masked_routes_of(recording.requests)
        self._given_names = dict(zip(recording.requests, names, strict=False))
        for request, given in self._given_names.items():
            self.routes[request] = given.route
            self._masked_routes[request] = given.masked_route
        self._statements = frozenset(
            (route, statement) for request, route in self.routes.items() for statement in request.statements
        )
        self.keyring = Keyring(recording, rules.timeout_s)
        self._examples = sorted(self._make_examples(), key=lambda example: example.index)
        # The tables with recorded work that a restart has not brought back.
        self._lost_tables: set[str] = set()
        # The examples whose replay was compared with their recording. Once is enough for all their cases.
        self._replayed: set[Example] = set()

    def cases(
        self, selected_names: Sequence[str] = (), extend: Callable[[list[Case]], list[Case]] = list
    ) -> list[Case]:
        """Return all cases, or those with the selected names or titles. Raises PlanError.

        extend: adds further cases, before the names choose among them
        """
        self._report_unexplored()
        kinds = self._kinds()

        cases: list[Case] = []
        for kind in filter(_writes, kinds):
            cases += self._cases_of_kind(kind)
        cases += self._races(kinds, is_named=bool(selected_names))
        cases += self._lookups()

        cases = extend(partners.in_turn(cases, self._examples))
        if not selected_names:
            return cases

        selected_cases: dict[str, Case] = {}
        for name in selected_names:
            # If no case has this name, it may be a name of an earlier release, or a pair in the other order.
            matches = named(cases, [name]) or named(cases, _spellings(name, cases))
            if not matches:
                names = ", ".join(
                    dict.fromkeys(case.name or repr(case.title) for case in cases if len(case.actions) < 2)
                )
                raise PlanError(f"{name}: no such request was recorded; there are: {names or 'none'}")
            selected_cases |= {case.title: replace(case, is_named=case.is_likely) for case in matches}
        return list(selected_cases.values())

    def _kinds(self) -> list[list[Example]]:
        groups: dict[object, list[Example]] = defaultdict(list)
        for example in self._examples:
            recorded = example.recorded
            groups[example.action.name, recorded.statements, bool(recorded.changes)].append(example)
        return list(groups.values())

    def partners(self) -> list[Case]:
        """Return a case for each request that is explored, and that a task may therefore race."""
        return [
            self._case(example, is_likely=example is kind[0])
            for kind in self._kinds()
            for example in _distinct(kind)
        ]

    def action_of(self, recorded: Recorded) -> Action:
        """Return the action of any request, also of one that has no case."""
        actions = (example.action for example in self._examples if example.recorded is recorded)
        return next(actions, None) or Action(self.routes[recorded], partial(self.keyring.replay, recorded))

    def names_of(self, recorded: Recorded) -> Names:
        action = self.action_of(recorded)
        return Names(
            self.routes[recorded],
            self._masked_routes[recorded],
            action.name,
            action.former_names,
            action.previous_name,
        )

    def _report_unexplored(self) -> None:
        for name, reason in self._recording.passed.items():
            self._account.leave_out(REQUESTS, f"{name}, not recorded", reason)
        unchanged = Counter(
            f"{self.routes[request]} -> {request.status}" for request in self._recording.unchanged
        )
        for name, count in unchanged.items():
            self._account.leave_out(REQUESTS, name, "it changed nothing", Effect.NONE, count)
        if tables := ", ".join(sorted(filter(self._is_main, self._recording.unclaimed))):
            reason = (
                "it changed while no request was in flight, so that work is not explored. If a worker is late, raise"
                " quiet_s; if requests go past $URL, give the application $URL as its own address; if a command"
                " has changed it, name that in `tasks`"
            )
            self._account.leave_out(BLIND_SPOTS, tables, reason)

    def _make_examples(self) -> Iterator[Example]:
        """Yield the requests that wrote, and those that may write from another state, such as a refused booking."""
        requests = list(filter(self._is_explored, self._recording.writes))
        requests += [
            request for request in self._recording.unchanged if request.statements and request.status < "500"
        ]
        facts = {request: self.main_facts(request) for request in requests}
        indices = {request: index for index, request in enumerate(self._recording.requests)}
        name_counts = Counter[str]()
        # The requests that do real work come first, and so get the lowest numbers.
        requests.sort(key=lambda request: not facts[request])
        names = _full_names(requests, self.routes, facts)
        masked_names = _full_names(requests, self._masked_routes, facts)
        former_forms = _Forms()
        # {a name in earlier releases: the first of the later names that stands for it}
        successors: dict[str, str] = {}

        for request in requests:
            masked_name = masked_names[request]
            # A request whose route has no further fixed word keeps its name, even if others have left that route.
            name = masked_name if self.routes[request] == self._masked_routes[request] else names[request]
            all_names = {masked_name}
            if facts[request] and request.status < "400":
                # Earlier releases named a request only by its route and form, and explored only the first request of
                # each form. Users may have stored such a name, so it still selects the name that this request has now.
                former_name = former_forms.name(self._masked_routes[request], facts[request])
                if successors.setdefault(former_name, masked_name) == masked_name:
                    all_names.add(former_name)
            former_names = tuple(sorted(all_names - {name}))
            if given := self._given_names.get(request):
                name = given.name
                former_names = given.former_names
                masked_name = given.previous_name
            name_counts[name] += 1
            yield Example(
                recorded=request,
                action=Action(name, partial(self.keyring.replay, request), former_names, masked_name),
                index=indices[request],
                number=name_counts[name],
                shape=shape_of(request.changes, self._rules),
                facts=facts[request],
            )

    def _is_explored(self, write: Recorded) -> bool:
        """Tell whether a request that wrote gets cases. If not, report why."""
        name = f"{self.routes[write]} -> {write.status}, skipped"
        if all(
            any(re.search(pattern, change.table) for pattern in self._rules.ignore)
            for change in write.changes
        ):
            self._account.leave_out(REQUESTS, name, "it changed only ignored tables", Effect.NONE)
            return False
        if write.status >= "500":
            self._account.leave_out(REQUESTS, name, "it wrote and then failed, without any fault")
        return write.status < "500"

    def main_facts(self, recorded: Recorded) -> list[Fact]:
        # A POST may do nothing but renew a time, as a ping does, or set a key that expires.
        facts = work(recorded.changes) if recorded.request.method in READS else Masks().view(recorded.changes)
        return [fact for fact in facts if self._is_main(fact.table)]

    def _is_main(self, table: str) -> bool:
        """Tell whether a table holds the application's work, and is not ignored, a cache or a store of sessions."""
        patterns = (*self._rules.ignore, *self._rules.cache)
        return table not in self._recording.sessions and not any(
            re.search(pattern, table) for pattern in patterns
        )

    def _case(self, *examples: Example, is_likely: bool = False, others: Iterable[Example] = ()) -> Case:
        numbers = [str(example.number) for example in dict.fromkeys(examples)]
        variant = f"{'examples' if len(numbers) > 1 else 'example'} {' and '.join(numbers)}"
        return Case(
            tuple(example.action for example in examples),
            examples[0].recorded.before,
            frozenset(self._recording.sessions),
            is_likely=is_likely,
            recorded_statements=self._statements,
            variant="" if set(numbers) == {"1"} else variant,
            credentials=CaseCredentials(self.keyring, [example.recorded for example in (*examples, *others)]),
        )

    def _cases_of_kind(self, kind: list[Example]) -> Iterator[Case]:
        """Yield the single cases of a kind, and the races of its requests with their own copies."""
        examples = _distinct(kind)
        if repeat_count := len(kind) - len(examples):
            reason = "it makes the same statements and kinds of changes as an explored request of this name"
            self._account.leave_out(
                REQUESTS, f"{self._case(kind[0]).title}, its repeats", reason, Effect.NONE, repeat_count
            )
        for example in examples:
            is_first = example is kind[0]
            is_likely = is_first and bool(example.facts)
            single_case = self._case(example, is_likely=is_likely)
            can_wait = risk((example, example)) is Risk.BLIND_WRITES
            race = self._case(example, example, is_likely=is_likely and not can_wait)
            for case in (single_case, race):
                yield replace(case, locate=partial(self._replayable, case, example))
            if is_first:
                # `Repeats` varies the race of a request with its own copy. Only the first example gets these variants.
                for variant in Repeats(example.action, example.recorded.before).variants(race):
                    assert variant.locate
                    yield replace(variant, locate=partial(_controlled, variant.locate, [example]))

    def _replayable(self, case: Case, example: Example, bench: Bench) -> Case:
        """Replay a case's request, and return the case. Raises LeftOut if the request no longer works.

        Recorded work that the replay lacks is reported as a blind spot. For example, the recording may have filled a
        cache that now saves the request a write.
        """
        if example in self._replayed:
            return case
        missing_work = _expect_work(example, bench)
        # The recorded work came after the reply, perhaps from a timer that is not known as a poll.
        if missing_work and example.recorded.at_reply:
            bench.await_late_work(example.action, example.recorded.before)
            missing_work = _expect_work(example, bench)
        # The missing work may have been a timer's. So learn what changes without a request, unless that is known
        # already. It may also have been late, and another replay costs far less than a restart.
        if missing_work:
            bench.watch_idle(None)
            missing_work = _expect_work(example, bench)

        # The service may skip the work because it remembers the request in its memory. A restart would then bring the
        # work back. Try one only if a change to a known row (`fact.key`) is missing, in a table for which no earlier
        # restart has failed to help.
        tables_missing_updates = {fact.table for fact in missing_work if fact.key} - self._lost_tables
        if tables_missing_updates and not bench.restarted:
            bench.restart()
            missing_work = _expect_work(example, bench)
            self._lost_tables |= {fact.table for fact in missing_work}
            if tables_missing_updates - self._lost_tables:
                # The restart has helped, so this request needs a restart before each of its runs.
                bench.always_restart(example.action)

        for table in sorted({fact.table for fact in missing_work}):
            reason = "it was recorded, but a replay lacks it; if the service remembers it, name that role in `restart`"
            self._account.leave_out(BLIND_SPOTS, f"the work of {example.action.name} in `{table}`", reason)
        self._replayed.add(example)
        return case

    def _races(self, kinds: list[list[Example]], *, is_named: bool) -> Iterator[Case]:
        """Yield the races between requests of the same kind, and one race for each pair of different kinds.

        Two requests race even if they seem to share no table, since views and triggers hide which tables they use.

        is_named: whether the user has selected cases by name. If so, the number of races has no limit
        """
        races = _candidate_pairs(kinds)
        ranked_pairs = sorted(races, key=lambda pair: rank(races[pair][0]), reverse=True)

        # The best race of each kind is marked as likely, so that it is tried early. Both of its requests must do work,
        # or have been refused. The better pairs come later in this loop, and replace the others.
        first_of_kind = {example: kind[0] for kind in kinds for example in kind}
        best_pair_by_kind = dict[Example, Pair]()
        for pair in reversed(ranked_pairs):
            can_wait = risk(races[pair][0]) is Risk.BLIND_WRITES
            if not can_wait and all(example.facts or example.recorded.status >= "400" for example in pair):
                best_pair_by_kind |= {first_of_kind[example]: pair for example in pair if example.facts}
        likely_pairs = set(best_pair_by_kind.values())

        kept_pairs = [
            pair
            for index, pair in enumerate(ranked_pairs)
            if is_named or index < MAX_RACES or pair in likely_pairs
        ]
        if dropped_count := len(ranked_pairs) - len(kept_pairs):
            reason = (
                f"only the best partners and the {MAX_RACES:,} likeliest pairs race; name others as in a+b"
            )
            self._account.leave_out(PAIRS, "the least likely pairs", reason, size=dropped_count)
        for pair in kept_pairs:
            case = self._case(*pair, is_likely=pair in likely_pairs, others=itertools.chain(*races[pair]))
            yield from self._starts(case, races[pair])

    def _starts(self, race: Case, pairs: list[Pair]) -> Iterator[Case]:
        """Yield a copy of a race for each state from which it starts: the earliest, a later one, and one at a limit.

        Finding a state at a limit takes many runs, so only the promising pairs get that start.
        """
        first, second = pairs[0]
        finder = partners.Partners(pairs, self._examples)
        starts = {"": finder.earliest, "from a later state": finder.fullest}
        use_each_others_tables = first.tables & second.uses and second.tables & first.uses
        if race.is_likely or (first.action.name != second.action.name and use_each_others_tables):
            starts["at the limit"] = finder.at_limit
        for suffix, locate in starts.items():
            case = replace(
                race, variant=f"{race.variant} {suffix}".strip(), is_likely=race.is_likely and not suffix
            )
            yield replace(case, locate=partial(_controlled, partial(locate, case), pairs[0]))

    def _lookups(self) -> Iterator[Case]:
        """Yield a race of two clients for each get-or-create: a read that finds nothing, and then the write."""
        seen_names = set[str]()
        for example in self._examples:
            if not example.facts:
                continue
            write = example.recorded
            first_index = max(0, example.index - _MAX_LOOKUP_DISTANCE)
            earlier_requests = self._recording.requests[first_index : example.index]
            # Search backwards from the write. Its lookup cannot lie before another request that did work.
            for read in reversed(earlier_requests):
                if work(read.changes):
                    break
                name = f"{self.routes[read]} then {example.action.name}"
                if name in seen_names or not lookups.is_lookup(read, write):
                    continue
                seen_names.add(name)
                masked_name = f"{self._masked_routes[read]} then {example.action.previous_name}"
                perform = partial(lookups.get_or_create, read, write, self.keyring)
                action = Action(name, perform, (masked_name,), masked_name)
                credentials = CaseCredentials(self.keyring, [read, write])
                case = Case(
                    (action, action), None, frozenset(self._recording.sessions), credentials=credentials
                )
                locate = partial(lookups.locate, case, write)
                yield replace(case, locate=partial(_controlled, locate, [example]))


def _full_names(
    requests: Sequence[Recorded], routes: dict[Recorded, str], facts: dict[Recorded, list[Fact]]
) -> dict[Recorded, str]:
    """Return the name of each request: its route, and what tells it from the other requests of that route."""
    names = names_of({request: routes[request] for request in requests})
    forms = _Forms()
    for request in requests:
        if request.changes and request.status >= "400":
            # A request that wrote although it was refused is named with its status.
            names[request] += f" -> {request.status}"
        elif facts[request]:
            names[request] = forms.name(
                names[request], [fact for fact in facts[request] if fact.kind != "touch"]
            )
    return names


class _Forms:
    """Numbers the forms that one route serves. They differ in the tables or columns that they change."""

    def __init__(self) -> None:
        self._names: dict[str, dict[object, str]] = defaultdict(dict)

    def name(self, route: str, facts: Sequence[Fact]) -> str:
        """Return the route for its first form, and then "route #2" and so on."""
        form = frozenset((fact.table, fact.kind, _updated_columns(fact)) for fact in facts)
        names = self._names[route]
        if form not in names:
            names[form] = f"{route} #{len(names) + 1}" if names else route
        return names[form]


def _updated_columns(fact: Fact) -> frozenset[str]:
    return frozenset(path.split(".")[0] for path, _ in fact.values if fact.kind == "update")


def _writes(kind: list[Example]) -> bool:
    return bool(kind[0].recorded.changes)


def _distinct(kind: list[Example]) -> list[Example]:
    """Return the first few different requests. Those with other words go before those with only other numbers."""
    # In reverse order, the earliest request with each key is the one that stays.
    first_by_content = {example.content: example for example in reversed(kind)}
    first_by_words = {frozenset(filter(str.isalpha, example.words)): example for example in reversed(kind)}
    preferred_examples = set(first_by_words.values())
    examples = heapq.nsmallest(
        MAX_EXAMPLES,
        first_by_content.values(),
        key=lambda example: (example not in preferred_examples, example.index),
    )
    return sorted(examples, key=lambda example: example.index)


def _candidate_pairs(kinds: list[list[Example]]) -> dict[Pair, list[Pair]]:
    """Return {the pair that names a race: the pairs of examples that may run it, the likeliest first}."""
    races: dict[Pair, list[Pair]] = {}
    for kind in filter(_writes, kinds):
        # Within a kind, the best pair races, and so does each pair of its distinct examples.
        for pair in (*_best_pairs(kind, kind)[:1], *itertools.combinations(_distinct(kind), 2)):
            races[pair] = [pair]

    # Rank each pair of kinds by the first requests of the two. Only the best MAX_RACES pairs of kinds are searched for
    # better examples. The others race with their first requests.
    kinds_by_first_pair = {
        (kind[0], other_kind[0]): (kind, other_kind)
        for kind, other_kind in itertools.combinations(kinds, 2)
        if _writes(kind) or _writes(other_kind)
    }
    for index, pair in enumerate(sorted(kinds_by_first_pair, key=rank, reverse=True)):
        races[pair] = _best_pairs(*kinds_by_first_pair[pair]) if index < MAX_RACES else [pair]
    return races


def _best_pairs(kind: list[Example], other_kind: list[Example]) -> list[Pair]:
    """Return the likeliest pairs of different requests, from the first and the last requests of two kinds."""
    combinations = itertools.product(_first_and_last(kind), _first_and_last(other_kind))
    pairs = list(dict.fromkeys((a, b) if a.index < b.index else (b, a) for a, b in combinations))
    if kind is other_kind:
        # A copy is a partner only if it did something else, as when it was refused at a limit.
        pairs = [(a, b) for a, b in pairs if a.content != b.content]
    return heapq.nlargest(partners.MAX_PAIRS + 1, pairs, key=rank)


def _first_and_last(kind: list[Example]) -> list[Example]:
    return kind[:_PARTNERS_PER_END] + kind[_PARTNERS_PER_END:][-_PARTNERS_PER_END:]


def _controlled(locate: Callable[[Bench], Case], examples: Sequence[Example], bench: Bench) -> Case:
    """Call `locate`. If it raises LeftOut, check first that the requests still work from their recorded states.

    If one does not, that is the real reason why the case is left out, and `_expect_work` raises it instead.
    """
    try:
        return locate(bench)
    except LeftOut:
        for example in examples:
            if example.recorded.changes:
                _expect_work(example, bench)
        raise


def _expect_work(example: Example, bench: Bench) -> list[Fact]:
    """Replay a request, and return the part of its recorded work that the replay did not do.

    Raises LeftOut if the replay gets no answer or another status, or changes none of the recorded tables.
    """
    run = probe(bench, example.action, example.recorded.before)
    recorded = example.recorded
    if run.reply.answer is Answer.NONE:
        symptom = f"got no answer within timeout_s={bench.rules.timeout_s:g}"
        raise LeftOut(f"it cannot be replayed: it {symptom}", symptom=symptom)
    if run.reply.status != recorded.status:
        symptom = answered(run.reply)
        raise LeftOut(f"it cannot be replayed: it {symptom} in place of {recorded.status}", symptom=symptom)
    changed_tables = {change.table for change in run.changes}
    if changed_tables.isdisjoint(fact.table for fact in example.facts or recorded.changes):
        symptom = "no longer changes the stores"
        raise LeftOut(f"it cannot be replayed: it {symptom}", symptom=symptom)

    # Changes that occur without any request (noise), renewed timestamps and ignored files do not count as missing.
    facts = without(View(example.facts), bench.noise)
    missing_work = [fact for fact in facts if fact.table not in changed_tables and fact.kind != "touch"]
    files = bench.stores.files
    return [fact for fact in missing_work if not (files and files.is_muted(fact.change))]


def _spellings(name: str, cases: Sequence[Case]) -> list[str]:
    """Return today's names for a name or title of an earlier release, or for a pair in the other order."""
    return [
        case.name + suffix
        for case in cases
        for names in itertools.product(*((action.name, *action.former_names) for action in case.actions))
        for suffix in ("", f", {case.variant}")
        if name.endswith(suffix) and sorted(names) == sorted(name.removesuffix(suffix).split("+"))
    ]
