"""The rule `serial`: a race leaves the state, and gives the replies, of its actions run one after another."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace

from crosswind.applications.judgement.actions import Answer, Case, Reply
from crosswind.applications.judgement.comparing import words
from crosswind.applications.judgement.comparing.comparison import Match
from crosswind.applications.judgement.comparing.findings import aliases, clause, finding_of, leading
from crosswind.applications.judgement.comparing.replies import answered, as_state
from crosswind.applications.judgement.model.expected import Expected
from crosswind.applications.judgement.rules.evidence import RaceEvidence, Verdict
from crosswind.applications.results.finding import Finding, Guess, Part, Row, Rule
from crosswind.applications.stores import State, show
from crosswind.applications.stores.differences import column_names
from crosswind.applications.stores.masks import id_in, written
from crosswind.nemesis.nemesis import CLIENT

_ACTORS = (0, 1)


def serial(trial: RaceEvidence, expected: Expected) -> Verdict:
    race = _Race(trial, expected)
    match, end = race.nearest_end()
    candidates = [
        race.wrong_state(match) if match.differences else None,
        race.wrong_replies(end) if race.misfits(end) else None,
        race.errors(end),
    ]
    findings = sorted(filter(None, candidates), key=lambda finding: bool(finding.guess))
    if not findings:
        return Verdict(notes=tuple(race.notes(end)))
    first, *others = findings
    for other in others:
        if not other.rows:
            first.sentence += f"; {other.sentence}"
        first.parts = first.parts + other.parts
        first.rows = first.rows + other.rows
        first.hint = first.hint or other.hint
    return Verdict(first, tuple(match.differences))


def states_for(replies: Sequence[Reply], expected: Expected) -> list[State]:
    """Return the states that a race with these replies may end in."""
    race = _Race(RaceEvidence(replies, ()), expected)
    fitting_ends = [end for end in race.ends if not race.misfits(end)]
    return [end.state for end in fitting_ends or race.serial_ends]


def both_answered(case: Case, replies: Sequence[Reply]) -> str:
    """Return a clause such as "two concurrent runs of pay both answered 200"."""
    name_a, name_b = (action.name for action in case.actions)
    first, second = map(answered, replies)
    who = f"two concurrent runs of {name_a}" if name_a == name_b else f"{name_a} and a concurrent {name_b}"
    return f"{who} both {first}" if first == second else f"of {who}, one {first} and one {second}"


@dataclass(frozen=True, slots=True)
class _End:
    """One allowed outcome of a race. A reply of None means that the action failed and changed nothing."""

    replies: tuple[Reply | None, Reply | None]
    state: State


class _Race:
    """One trial beside the allowed outcomes of its race. An actor is 0 for A, or 1 for B."""

    def __init__(self, trial: RaceEvidence, expected: Expected) -> None:
        self._trial = trial
        self._expected = expected
        self._replies = trial.replies
        self._names = [action.name for action in expected.case.actions]
        self._usual = [run.replies[0] for run in expected.alone]
        self._both = both_answered(expected.case, trial.replies)
        only_a, only_b = expected.alone
        a_then_b, b_then_a = expected.serial
        self.serial_ends = [
            _End((a_then_b.replies[0], a_then_b.replies[1]), a_then_b.state),
            _End((b_then_a.replies[1], b_then_a.replies[0]), b_then_a.state),
        ]
        self.ends = [
            *self.serial_ends,
            _End((only_a.replies[0], None), only_a.state),
            _End((None, only_b.replies[0]), only_b.state),
            _End((None, None), ()),
        ]

    def nearest_end(self) -> tuple[Match, _End]:
        """Return the outcome that is nearest to the trial, of those with the work of each action that succeeded."""
        matches = [
            (self._match(self._trial.state, end), end)
            for end in self.ends
            if all(end.replies[actor] or self._fits(None, actor) for actor in _ACTORS)
        ]

        def distance(pair: tuple[Match, _End]) -> tuple[int, int, tuple[int, int]]:
            match, end = pair
            return len(match.unexplained), len(self.misfits(end)), match.distance

        return min(matches, key=distance)

    def _match(self, state: State, end: _End) -> Match:
        return self._expected.comparison.match(state, end.state, in_race=True)

    def wrong_state(self, match: Match) -> Finding:
        state = self._trial.state
        case = self._expected.case
        if match.suspects:
            match = self._with_sound_reading(match)
        labels = (
            message.label
            for run in self._expected.alone
            for message in run.messages
            if message.source != CLIENT and message.side == "reply" and not message.harmless
        )
        first = leading(match, labels)
        sentence = f"{self._both}, but {clause(first)}, unlike in any serial order"
        finding = finding_of(Rule.SERIAL, case, sentence, match, first, replies=self._replies)
        # Earlier releases named such a finding after the serial order with the fewest suspects.
        former = min((self._match(state, end).suspects for end in self.serial_ends), key=len)
        finding.aliases += aliases(replace(finding, tables=list({suspect.table for suspect in former})), case)
        return finding

    def _with_sound_reading(self, match: Match) -> Match:
        """Add a guess if the trial differs from another outcome only in what looks harmless."""
        for end in self.ends:
            misfits = self.misfits(end)
            if not all(not end.replies[actor] and self._admits_failure(actor) for actor in misfits):
                continue
            other = self._match(self._trial.state, end)
            if not other.suspects:
                text = f"the state also reads as sound, except that {clause(other.differences)}"
                return match.guessing(
                    "a reply seems to report the failure" if misfits else text, is_by_name=True
                )
        return match

    def _admits_failure(self, actor: int) -> bool:
        return words.admits_failure(self._replies[actor], self._usual[actor])

    def wrong_replies(self, end: _End) -> Finding:
        """Judge replies that do not fit the outcome which is nearest to the state."""
        expected = self._expected
        rows = []
        paths = set[str]()
        kind = "different"
        guess = "only the replies differ, and they may show the state of a moment later"
        for actor in self.misfits(end):
            name = self._names[actor]
            got = self._replies[actor]
            wanted = end.replies[actor]
            assert wanted
            differing = {
                path for found in expected.reply_differences(name, got, wanted) for path in found.paths
            }
            paths |= differing if got.status == wanted.status else {"status"}
            rows.append(
                Row(f"the reply of {'AB'[actor]}, {name}", *self._shown(actor, got, wanted, differing))
            )

            own_work = expected.comparison.match(end.state, expected.alone[1 - actor].state)
            writes = bool(expected.comparison.view(expected.alone[actor].state))
            # In the serial order this action comes too late and does nothing, but here it claims to have won.
            claims = writes and self._is_like(actor, got, self._usual[actor])
            if got.answer is Answer.REFUSAL:
                kind = "refused"
                guess = ""
            elif wanted.answer is not Answer.SUCCESS or (
                claims and not own_work.unexplained and not got.is_prose
            ):
                kind = "both-won"
                guess = ""
            elif claims and (words.admits_failure(wanted, got) if got.is_prose else not own_work.suspects):
                guess = ""
        if kind == "both-won":
            guess = self._why_both_may_win()

        tables = ", ".join(f"`{table}`" for table in expected.changes[:3])
        sentence = f"{self._both}, but no serial order gives these replies with this state of {tables}"
        finding = self._finding(sentence, "replies", rows)
        columns = tuple(column_names(paths)) if kind == "different" else ()
        why = Guess(guess, is_by_name=True, is_general=False) if guess else None
        finding.parts = [
            Part(finding.name, f"replies:{kind}", "no serial order gives the replies", columns, why)
        ]
        return finding

    def _why_both_may_win(self) -> str:
        if self._name_one_row():
            return "both replies name the one new row"
        requests = [
            " ".join([name, *run.calls[-1:]])
            for name, run in zip(self._names, self._expected.alone, strict=True)
        ]
        if words.only_delete(requests, list(self._expected.comparison.view(self._trial.state))):
            return "both seem to delete, and the row is gone either way"
        return ""

    def _name_one_row(self) -> bool:
        """Tell whether both replies hold the generated id of the same new row."""
        masks = self._expected.comparison.masks
        first, second = self._replies
        [fact] = masks.view(as_state(self._names[0], first))
        ids = {
            id_in(leaf) for path, leaf in written(fact.change)[1].items() if leaf and masks.varies(fact, path)
        }
        other_ids = {id_in(leaf) for leaf in written(as_state("", second)[0])[1].values() if leaf}
        return any(id_in(change.key) in ids & other_ids for change in self._trial.state if not change.old)

    def errors(self, end: _End) -> Finding | None:
        """Judge a 5xx or a deadlock. A request may give way if it says so, and leaves nothing."""
        deadlock = self._trial.deadlock
        messages = [message for message in self._trial.messages if message.side == "reply"]
        may_retry = any(message.source == CLIENT and message.note == "Retry-After" for message in messages)
        is_handled = False
        is_broken = False
        for actor, reply in enumerate(self._replies):
            gives_way = reply.status == "503" and may_retry and self._left_nothing(end, actor)
            if reply.answer is Answer.REFUSAL or gives_way:
                is_handled = True
            elif reply.answer is Answer.ERROR and reply.status.startswith(("5", "with a broken")):
                serial_replies = (serial_end.replies[actor] for serial_end in self.serial_ends)
                is_broken |= not any(usual and usual.status == reply.status for usual in serial_replies)
        if not (is_broken or (deadlock and not is_handled)):
            return None
        errors = [
            f"{message.server_error} at {message.label.partition(' -> ')[0]}"
            for message in messages
            if message.server_error
        ]
        cause = deadlock or "".join(errors[:1])
        sentence = f"{self._both}, unlike in any serial order" + (f": {cause}" if cause else "")
        finding = self._finding(sentence, "deadlock" if deadlock else "error", [])
        finding.hint = "Retry the work, or answer 409, or 503 with Retry-After."
        return finding

    def _left_nothing(self, end: _End, actor: int) -> bool:
        other_alone = self._expected.alone[1 - actor].state
        return not end.replies[actor] or not self._match(other_alone, end).unexplained

    def _finding(self, sentence: str, what: str, rows: list[Row]) -> Finding:
        finding = Finding(Rule.SERIAL, self._expected.case.name, sentence, [what], rows=rows)
        finding.aliases = aliases(finding, self._expected.case)
        return finding

    def misfits(self, end: _End) -> list[int]:
        """Return the actors whose replies are not those of an outcome."""
        return [actor for actor in _ACTORS if not self._fits(end.replies[actor], actor)]

    def _fits(self, wanted: Reply | None, actor: int) -> bool:
        """Tell whether an action's reply is consistent with an expected one. An error is consistent with all."""
        reply = self._replies[actor]
        usual = self._usual[actor]
        if wanted is None:
            if actor in self._trial.idle_tasks:
                return True
            # A refusal may have work of its own, as when it counts a failed login.
            is_usual = reply.answer is usual.answer and reply.status == usual.status
            return reply.answer is not Answer.SUCCESS and not is_usual
        if reply.answer is Answer.ERROR or reply.answer is wanted.answer is Answer.REFUSAL:
            return True
        # A page shows much that varies. It is wrong only if it is the page of a first request, and should not be.
        is_other_page = reply.is_prose and not self._is_like(actor, reply, usual)
        return self._is_like(actor, reply, wanted) or (is_other_page and reply.status == wanted.status)

    def _is_like(self, actor: int, reply: Reply, other: Reply) -> bool:
        is_same = reply.answer is other.answer and reply.status == other.status
        return is_same and not self._expected.reply_differences(self._names[actor], reply, other)

    def notes(self, end: _End) -> list[str]:
        notes = []
        case = self._expected.case.name
        for name, reply, wanted in zip(self._names, self._replies, end.replies, strict=True):
            if wanted is None or reply.answer is not wanted.answer:
                notes.append(
                    f"{case}: {name} {answered(reply)} as in no serial order, but the state is sound"
                )
            elif reply.is_prose and self._expected.reply_differences(name, reply, wanted):
                notes.append(f"{case}: the page of {name} can differ from that of a serial order")
        return notes

    def _shown(self, actor: int, got: Reply, wanted: Reply, first: Collection[str]) -> tuple[str, str]:
        """Return a line for each of two replies. first: the paths to show first"""
        masks = self._expected.comparison.masks
        got_fact = masks.fact(*as_state(self._names[actor], got))
        wanted_fact = masks.fact(*as_state(self._names[actor], wanted))
        assert got_fact
        assert wanted_fact
        # A page may hold anything, so its text is left out.
        got_text = "a page" if got.is_prose else show(got_fact, first, wanted_fact)
        wanted_text = "another page" if wanted.is_prose else show(wanted_fact, first, got_fact)
        return (
            f"{answered(got)}, {got_text.removeprefix('insert ')}",
            f"{answered(wanted)}, {wanted_text.removeprefix('insert ')}",
        )
