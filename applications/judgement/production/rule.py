"""The rule of all rehearsals: a variation leaves the state of a reference. Each kind adds a little to that."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace

from crosswind.applications.judgement.actions import Action, Answer, Case, Reply, Rules
from crosswind.applications.judgement.comparing.comparison import Comparison, Match, Omissions
from crosswind.applications.judgement.comparing.findings import clause, finding_of, leading
from crosswind.applications.judgement.production.playing import Played
from crosswind.applications.judgement.production.scripts import Rehearsal, Variation
from crosswind.applications.results.finding import Finding, Guess, Part, Row, Rule
from crosswind.applications.stores import Change, Difference, Masks, State, differences
from crosswind.applications.stores.masks import seconds_of, written
from crosswind.applications.stores.noise import Noise

_REPLY = "reply"
_RULES = {
    Rule.REDELIVERY: (
        "unlike after one delivery",
        "Store the id of each delivery under a unique key, in the transaction of its work, and skip a known id.",
    ),
    Rule.REORDERING: (
        "unlike in the recorded order",
        "Store the version or time of the last event, and skip older ones. Refuse an event that comes too early.",
    ),
    Rule.INSTANCES: (
        "unlike on one instance",
        "An instance keeps something in its memory. Move that to a store, or tell the other instances of changes.",
    ),
    Rule.TIMER: ("unlike in any serial order", ""),
}
_FAILS = Guess("the data is right, but the sender will try again", is_general=False)
_OTHER_ID = Guess("the data is right, and the sender may not use the id in the reply", is_general=False)
_REWRITTEN = Guess("the value differs in each run anyway, as a version tag does", is_general=False)
_OF_THE_BROKER = Guess("it is in the broker, so it may be the queue's own bookkeeping", is_general=False)
# A time that moves by less than this between two deliveries may have been read from the clock.
_CLOCK_S = 50.0


class Yardstick:
    """Compares the runs of variations with those of their references, from which it learns what varies."""

    def __init__(self, rehearsal: Rehearsal, rules: Rules, noise: Noise) -> None:
        self._rule = rehearsal.rule
        # The columns that a second delivery has set to the current time.
        self.renewed: set[str] = set()
        self.omissions = Omissions()
        self.states = Comparison(rules, rehearsal.sessions, noise)
        # One route may answer with a new id at one place of a script, and with a stored one at another.
        self.replies: dict[int, Comparison] = defaultdict(lambda: Comparison(rules, ()))

    def learn(self, runs: Sequence[Played]) -> None:
        """Learn from the runs of one reference."""
        for states in zip(*(run.states for run in runs), strict=True):
            self.states.learn(
                [*states, _renumbered(states[0])] if self._rule is not Rule.INSTANCES else states
            )
            self.states.learn_own(states)
        if self._rule is Rule.INSTANCES:
            for index, replies in enumerate(zip(*(run.replies for run in runs), strict=True)):
                self.replies[index].masks.learn([_as_state(name, reply) for name, reply in replies])

    def note_omissions(self, trial: Played, reference: Played) -> None:
        """Note for the report what `match` leaves out of these runs."""
        self.omissions |= self.states.omissions([*trial.states, *reference.states])
        if self._rule is Rule.INSTANCES:
            for index, (name, reply) in enumerate(trial.replies):
                self.omissions |= self.replies[index].omissions([_as_state(name, reply)])
        is_one_piece = len(trial.states) == 1
        if self._is_redelivery(trial, reference) and is_one_piece and not self._differences(trial, reference):
            for update in _last_updates(trial):
                self.renewed |= {f"{update.table}.{path}" for path in _clock_paths(update)}

    def match(self, trial: Played, reference: Played) -> Match:
        """Return how a run differs from a run of a reference."""
        found = self._differences(trial, reference)
        if self._is_redelivery(trial, reference) and not found:
            found = self._behind_masks(trial)
        return Match(found)

    def _is_redelivery(self, trial: Played, reference: Played) -> bool:
        is_repeated = trial.job_came_again or len(trial.replies) > len(reference.replies)
        return self._rule is Rule.REDELIVERY and is_repeated

    def _differences(self, trial: Played, reference: Played) -> dict[Difference, Guess | None]:
        found: dict[Difference, Guess | None] = {}
        for state, wanted in zip(trial.states, reference.states, strict=True):
            found |= self.states.match(state, wanted, in_race=self._rule is Rule.TIMER).differences
        found = {difference: guess for difference, guess in found.items() if not _is_clock(difference)}

        if self._rule is Rule.INSTANCES:
            found = dict.fromkeys(self._other_replies(trial, reference)) | found
        elif self._rule is Rule.TIMER:
            found |= _other_statuses(trial, reference)
        elif trial.queues:
            found = _beside_the_broker(found, trial.queues, reference)
        return found

    def _behind_masks(self, trial: Played) -> dict[Difference, Guess | None]:
        """Compare the second delivery with the first of the same run, which needs no masks."""
        found: dict[Difference, Guess | None] = {}
        is_one_piece = len(trial.states) == 1  # A restored state has the ids and times of the recording.
        if is_one_piece:
            found = dict.fromkeys(self._rewritten(trial), _REWRITTEN)
        if trial.job_came_again:
            return found
        name, first = trial.replies[0]
        _, again = trial.replies[-1]
        if again.answer is Answer.NONE or again.status.startswith(("5", "with a broken")):
            found[_status_difference(name, again, first)] = _FAILS
        elif is_one_piece and again.answer is Answer.SUCCESS:
            found |= dict.fromkeys(_other_ids(name, again, first, trial.before_last), _OTHER_ID)
        return found

    def _other_replies(self, trial: Played, reference: Played) -> Iterator[Difference]:
        """Yield the differences between the replies at each position of two runs."""
        for index, ((name, reply), (_, wanted)) in enumerate(
            zip(trial.replies, reference.replies, strict=True)
        ):
            view = self.replies[index].view
            if reply.status != wanted.status:
                yield _status_difference(name, reply, wanted)
            else:
                yield from differences(view(_as_state(name, reply)), view(_as_state(name, wanted)))

    def _rewritten(self, trial: Played) -> Iterator[Difference]:
        """Yield the values that the last delivery has replaced behind their masks, such as a licence key."""
        for update in _last_updates(trial):
            for fact in self.states.view((update,)):
                if rest := fact.without(_clock_paths(update)):
                    yield Difference(update.table, "extra", rest, None)


def _last_updates(trial: Played) -> Iterator[Change]:
    """Yield the rows that earlier deliveries have written, as updates by the last delivery."""
    rows_before = {(change.table, change.key): change.new for change in trial.before_last}
    for change in trial.states[-1]:
        row_before = rows_before.get((change.table, change.key))
        is_data = change.store not in ("stub", "smtp", "file") and change.table not in trial.queues
        if row_before and change.new and is_data:
            yield replace(change, old=row_before)


def _clock_paths(update: Change) -> set[str]:
    old, new = written(update)
    return {path for path in new if _may_be_clock(old.get(path), new[path])}


def _other_ids(name: str, again: Reply, first: Reply, state: State) -> Iterator[Difference]:
    """Yield a difference if the first reply names a new row, and the second has another value in that place."""
    new_keys = {change.key for change in state if not change.old}
    [got] = Masks().view(_as_state(name, again))
    [wanted] = Masks().view(_as_state(name, first))
    values = dict(got.values)
    # A count of new rows, such as "created": 1, may equal a key by chance. It is 0 the second time.
    paths = [
        path for path, leaf in wanted.values if leaf in new_keys and values.get(path, leaf) not in (leaf, "0")
    ]
    if paths:
        yield Difference(got.table, "different", got, wanted, paths=tuple(paths))


def _may_be_clock(old: str | None, new: str | None) -> bool:
    old_s = seconds_of(old)
    new_s = seconds_of(new)
    if old_s is None or new_s is None:
        return False
    return abs(new_s - old_s) < _CLOCK_S


def _is_clock(difference: Difference) -> bool:
    """Tell whether only times from the clock are renewed. One that is computed from a stored time is work."""
    facts = filter(None, (difference.got, difference.wanted))
    leaves = [leaf for fact in facts for path, leaf in fact.renewed if path in difference.columns]
    return difference.is_renewal and all(leaf == "<time>" for leaf in leaves)


def _renumbered(state: State) -> State:
    """Return a state with other numbers for the new rows of SQLite.

    A reset also restores SQLite's counters. So its ids seem fixed, although they only show the order of the inserts.
    """
    ids = {
        change.key
        for change in state
        if change.store == "sqlite" and not change.old and change.key.isdecimal()
    }

    def renumbered(change: Change) -> Change:
        if change.store != "sqlite" or change.old or not change.new:
            return change
        row = dict(change.new)
        for column, value in row.items():
            if str(value) in ids and (column.lower() in ("id", "rowid") or column.endswith(("_id", "Id"))):
                row[column] = f"{value}000"
        return replace(change, key=f"{change.key}000" if change.key in ids else change.key, new=row)

    return tuple(map(renumbered, state))


def _beside_the_broker(
    found: dict[Difference, Guess | None], queues: set[str], reference: Played
) -> dict[Difference, Guess | None]:
    """Leave out the queues of a job. If its work is in another store, the broker's other keys are only to review."""
    brokers = tuple(f"{table.partition(':')[0]}:" for table in queues)
    works_elsewhere = any(not change.table.startswith(brokers) for change in reference.states[-1])
    return {
        difference: _OF_THE_BROKER if works_elsewhere and difference.table.startswith(brokers) else guess
        for difference, guess in found.items()
        if difference.table not in queues
    }


def _other_statuses(trial: Played, reference: Played) -> dict[Difference, Guess | None]:
    """Return a difference for each request that has another kind of answer, such as a refusal for a success."""
    found: dict[Difference, Guess | None] = {}
    for (name, reply), (_, wanted) in zip(trial.replies, reference.replies, strict=False):
        if reply.answer is not wanted.answer:
            found[_status_difference(name, reply, wanted)] = _FAILS if reply.answer is Answer.ERROR else None
    return found


def may_have_given_way(trial: Played, reference: Played) -> bool:
    """Tell whether the actor that a reference leaves out has done nothing in a trial, as after a lock was taken."""
    if len(reference.replies) < len(trial.replies):
        return trial.replies[-1][1].answer in (Answer.REFUSAL, Answer.ERROR)
    return bool(trial.turns and reference.turns and trial.turns.writes <= reference.turns.writes)


def _as_state(name: str, reply: Reply) -> State:
    """Return a reply as a table with one row, so that it is masked and compared like stored data."""
    row = {"page" if reply.is_prose else "body": reply.text.strip()}
    return (Change(f"{_REPLY}:{name}", "", None, row, _REPLY),)


def _status_difference(name: str, reply: Reply, wanted: Reply) -> Difference:
    table = f"{_REPLY}:{name}"
    got_fact, wanted_fact = (
        Masks().fact(Change(table, "", None, {"status": one.status or one.answer.value}, _REPLY))
        for one in (reply, wanted)
    )
    return Difference(table, "different", got_fact, wanted_fact, paths=("status",))


def finding_in(rehearsal: Rehearsal, variation: Variation, match: Match) -> Finding:
    """Return the finding for the differences of a variation."""
    contrast, hint = _RULES[rehearsal.rule]
    first = leading(match, ())
    # A general guess would merge the difference with those of faults and races, and accept these with it.
    match = Match(
        {found: guess and replace(guess, is_general=False) for found, guess in match.differences.items()}
    )

    subject = Case((Action(variation.subject, lambda _: Reply(Answer.NONE)),))
    sentence = f"when {variation.name}, {clause(first)}, {contrast}"
    if statuses := _statuses(first):
        sentence += f"; {statuses[0]}"
    finding = finding_of(rehearsal.rule, subject, sentence, match, first)
    finding.hint = hint
    if any(difference.fact.change.store == _REPLY for difference in match.differences):
        finding.parts = list(map(_as_reply, finding.parts))
        finding.rows = [row for part in finding.parts for row in part.rows]
    return finding


def _statuses(found: Sequence[Difference]) -> list[str]:
    """Return a clause such as "POST /open answered 200 in place of 423" for each status that differs."""
    clauses = []
    for difference in found:
        got = difference.got
        wanted = difference.wanted
        if got and wanted and got.change.store == _REPLY and difference.paths == ("status",):
            name = got.table.removeprefix(f"{_REPLY}:")
            clauses.append(
                f"{name} answered {dict(got.values)['status']} in place of {dict(wanted.values)['status']}"
            )
    return clauses


def _as_reply(part: Part) -> Part:
    """Reword a difference that `_as_state` has made, so that the report shows a reply and not a row."""
    if not part.evidence or part.evidence.store != _REPLY:
        return part
    if "page" in part.columns:  # A page may hold anything, so its text is left out.
        rows = [Row(part.sentence, "a page", "another page")]
    else:
        rows = [
            Row(row.said, row.found.removeprefix("insert "), row.expected.removeprefix("insert "))
            for row in part.rows
        ]
    return replace(part, evidence=None, rows=tuple(rows))
