"""What an exploration tried and found."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from enum import StrEnum
from pathlib import Path
from typing import Literal

from crosswind.applications.results.finding import Finding
from crosswind.checkers.verdict import Validity
from crosswind.harness.scripted.order import RACE, WITH, RaceStep
from crosswind.reports.account import Account, Effect
from crosswind.reports.statement import Statement

TRIAL_VARIABLE = "CROSSWIND_TRIAL"
# The faults that withhold a reply, and leave the connection open.
SILENCES = ("hang", "late-reply")
# The target of a disk call, and the label of the point that follows the last call.
DISK = "disk"
THE_END = "after the scenario"
DISTINCT = " without repeats"
FIRST_RUN = " in the first run"
LATER_RUN = " in a later run"
CHANGED = " at a new answer"
_COUNTING: dict[str | None, bool | Literal["changed"]] = {None: False, DISTINCT: True, CHANGED: "changed"}
# The units of an exploration's account. A blind spot is traffic whose faults cannot even be listed.
FAULTS = "faults"
STATES = "crash states"
BLIND_SPOTS = "blind spots"
SAME_POLL = "each repeats a poll that changed nothing, or a call of a loop that varies in length"
PAIRS = "pairs of faults"
ORDERS = "orders"
CASES = "cases"
VARIATIONS = "variations"
# Faults that hit a timer after the scenario's checks; and what even a complete exploration takes for granted.
AT_TIMERS = "faults at timers"
ASSUMPTIONS = "assumptions"
# The trials of the last round.
ASSUMED = "assumed repeats"
WITHOUT_EFFECT = "it was run, but its exchange or order did not come again, or its caller only waited"
AT_FAILURE = "the search ended at its first failure (fail_fast, or pytest's -x)"
_AFTER_CHECKS = (
    "it hit after the scenario's checks, which therefore could not fail; let the scenario wait for that work,"
    " or end it with app.stays(check)"
)
# Joins a fault and the second one, which hits the recovery from it.
THEN = "; then "
# How long a regular exchange may stay away after a fault.
RECOVER_S = 10.0
_MAX_SHOWN = 5


class Outcome(StrEnum):
    OK = "ok"
    FAIL = "FAIL"
    # It failed once, and the failure did not come back on a fresh cluster.
    FLAKY = "FLAKY"
    # The injected connection error ended the scenario before its checks.
    CLIENT_ERROR = "client error"
    # A server did not start again after an I/O error, so the check could not run.
    REFUSED = "refused"
    NOT_HIT = "not hit"
    # The caller did not give up on a late reply, so that reply was only slow.
    WAITED = "waited"


def split_label(label: str) -> tuple[str, str]:
    """Split a label such as "GET cart -> ok" into the exchange's name and its outcome. A request's outcome is "".

    Labels are stored, and users write them in tests, so their form cannot change.
    """
    name, _, outcome = label.partition(" -> ")
    return name, outcome


@dataclass(frozen=True, slots=True)
class Point:
    """A fault, and the exchange or disk call that it is aimed at."""

    fault: str
    source: str
    target: str
    label: str
    nth: int = 1
    # Whether every run of the scenario is expected to cause the exchange. A timer may have caused the others.
    regular: bool = field(default=True, compare=False)
    # Whether the exchange occurs only in the first run on a fresh cluster.
    first_run: bool = False
    # Whether `nth` skips the repeats of a poll, whose number depends on timing; as in `App.fault`.
    distinct: bool | Literal["changed"] = False
    # A second fault. Its `nth` counts from the moment at which this one has hit.
    then: Point | None = None
    # Whether only some runs have the exchange, so that the scenario is repeated until the fault hits.
    later: bool = False

    @property
    def faults(self) -> tuple[Point, ...]:
        return (self, self.then) if self.then else (self,)

    @property
    def link(self) -> str:
        return f"{self.source} -> {self.target}"

    @property
    def message(self) -> tuple[str, str]:
        """Return (side, label) of the message that the fault hits. The side is "request" or "reply"."""
        label = self.label.removesuffix(" -> sent")
        return "reply" if " -> " in label else "request", label

    @property
    def request(self) -> str:
        """Return the name of the exchange, without its outcome."""
        name, _ = split_label(self.label)
        return name

    @property
    def before(self) -> bool:
        """Return whether the fault hits the request, although faults of this kind usually hit the reply."""
        return self.fault in ("close", "crash", "restart", "error-reply") and " -> " not in self.label

    @property
    def runs(self) -> int:
        """Return how many times a trial runs the scenario.

        A fault on an idle connection needs two runs, since a connection pool notices it only in the next run.
        """
        return 2 if any(point.fault.endswith("-idle") for point in self.faults) else 1

    @property
    def exchange(self) -> str:
        text = f"{self.link}: {self.label}"
        if self.nth > 1:
            text += f" #{self.nth}"
        if self.distinct:
            text += CHANGED if self.distinct == "changed" else DISTINCT
        if self.first_run:
            text += FIRST_RUN
        if self.later:
            text += LATER_RUN
        if self.then:
            text += f"{THEN}{self.then}"
        return text

    def __str__(self) -> str:
        return f"{self.fault} {self.exchange}"

    @staticmethod
    def parse(text: str) -> Point | None:
        """Parse the text that `str(point)` returns; None if the text is not a point."""
        if THEN in text:
            # The text is a pair of faults. The second must be a single fault, without a mark for its run.
            first, second = map(Point.parse, text.split(THEN, 1))
            is_pair = first and second and not (second.then or second.first_run or second.later)
            return replace(first, then=second) if first and is_pair else None

        # The text is "FAULT SOURCE -> TARGET: LABEL", followed by the optional parts that `exchange` adds.
        label_pattern = rf"(.+?)(?: #([1-9]\d{{0,5}}))?({DISTINCT}|{CHANGED})?({FIRST_RUN}|{LATER_RUN})?"
        match = re.fullmatch(rf"([\w-]+) +([\w.-]+) -> ([\w.-]+): {label_pattern}", text.strip())
        if not match:
            return None
        fault, source, target, label, nth, counting, run = match.groups()
        return Point(
            fault,
            source,
            target,
            label,
            nth=int(nth or 1),
            first_run=run == FIRST_RUN,
            distinct=_COUNTING[counting],
            later=run == LATER_RUN,
        )


@dataclass(frozen=True, slots=True)
class Message:
    """A request, a reply or a disk call. `source` is the role that opened the connection, also in a reply."""

    time_s: float
    source: str
    target: str
    side: str
    label: str
    exchange: int
    protocol: str
    routine: bool
    fault: str | None
    # Whether it only repeats a poll that changed nothing. Messages of equal content share a `variant`.
    is_repeat: bool = False
    variant: int = 0
    # Whether it is a request that gets no reply, or a message that the server pushed.
    one_way: bool = False
    # The transient error that `error-reply` can give here.
    error: str = ""
    # Why the traffic has no names, or the message no transient error, if the protocol is not the reason.
    problem: str = ""
    # Whether it is a reply after which the connection stayed open, with no request in flight.
    then_idle: bool = False
    # What a Redis script does, if its text has passed a proxy.
    note: str = ""
    # Whether it is a reply, and the server is known to have changed nothing.
    harmless: bool = False
    # The text of an SQL statement or a Redis command, without values; and the database's error in a reply.
    statement: str = ""
    server_error: str = ""
    # The sender's stack as JSON, only in a trial that is repeated to find lines of code.
    stack: str = field(default="", repr=False)
    # Equal replies share this number.
    answer: int = field(default=0, repr=False)


@dataclass(slots=True)
class Trial:
    """One run of the scenario. Messages and logs are kept only if the trial did not pass."""

    point: Point | None
    outcome: Outcome = Outcome.OK
    hit: bool = False
    error: str = ""
    where: str = ""
    notes: list[str] = field(default_factory=list)
    # Whether the scenario passed under the fault, and failed when it ran again afterwards.
    broke_next_run: bool = False
    seconds: float = 0.0
    messages: list[Message] = field(default_factory=list, repr=False)
    logs: dict[str, list[str]] = field(default_factory=dict, repr=False)
    # Whether the run with the fault ended early, since the scenario's own client saw the fault.
    saw_fault: bool = False
    # Source, target and label of the regular exchanges that did not occur any more after the fault.
    vanished: list[tuple[str, str, str]] = field(default_factory=list)
    # Of a race: the order, such as "A:2 B:5 A:3", how often it stopped an actor that could go on, and its steps.
    order: str = ""
    switches: int = 0
    steps: list[RaceStep] = field(default_factory=list, repr=False)
    longest_hold_s: float = 0.0
    guesses: list[str] = field(default_factory=list)
    # Whether the scenario had returned when the fault hit.
    after_checks: bool = False
    # Of a judgement by the stores: the name of its case, the rule that it broke, and the differences that were excused.
    case: str = ""
    finding: Finding | None = None
    excused: list[str] = field(default_factory=list)
    # The statements that matter for its failure, if their lines of code were looked for.
    excerpt: list[Statement] = field(default_factory=list, repr=False)
    # Whether it failed like a trial that was confirmed before, and was therefore not repeated.
    is_repeat: bool = False
    # Whether it is of the last round, and has shown nothing new. The result only counts such a trial.
    is_assumed: bool = False
    # Of a trial that varies the recording: what happens in it, such as "POST /hook is delivered twice".
    variation: str = ""

    @property
    def name(self) -> str:
        """Return the value of CROSSWIND_TRIAL that repeats this trial."""
        parts = []
        if self.order:
            parts.append(f"{RACE} {self.order}")
        if self.point:
            parts.append(str(self.point))
        return WITH.join(parts) or self.variation


class _Gaps:
    """A descriptor for a field of `Exploration`. It reads and writes the coverage gaps that have a given `Effect`."""

    def __init__(self, effect: Effect) -> None:
        self._effect = effect

    def __get__(self, result: Exploration | None, owner: type) -> list[str] | tuple[()]:
        return result.account.gaps(self._effect) if result else ()

    def __set__(self, result: Exploration, sentences: Iterable[str]) -> None:
        for sentence in sentences:
            result.account.leave_out(BLIND_SPOTS, sentence, sentence, self._effect)


@dataclass
class Exploration:
    """The result of `explore`: all trials of one scenario, what they did not cover, and the path of the report.

    `explore` returns it after a pass. Otherwise it is the `result` of the `ExplorationFailed`.

        result = crosswind.explore(Shop, order, "all")
        assert result.complete, result.left_out
    """

    account: Account = field(default_factory=Account, kw_only=True, repr=False)
    # Python expressions, for the scripted test.
    system: str
    scenario: str
    is_async: bool
    # The shell command that started the exploration.
    command: str
    seed: int
    allow_gaps: bool
    # The run without faults, or the first such run that failed.
    baseline: Trial = field(default_factory=lambda: Trial(None))
    trials: list[Trial] = field(default_factory=list)
    # Sentences on the gaps that need `allow_gaps`, and on the others.
    blind_spots: _Gaps = _Gaps(Effect.UNKNOWN)
    left_out: _Gaps = _Gaps(Effect.INCOMPLETE)
    finished: bool = False
    seconds: float = 0.0
    report: Path | None = None
    # Whether the faults hit disk calls, and not exchanges.
    on_disk: bool = False
    warnings: list[str] = field(default_factory=list)
    roles: list[str] = field(default_factory=list)
    # The links whose gaps the user has accepted, and those with gaps that need this consent, such as "api -> db".
    allowed_links: list[str] = field(default_factory=list)
    blocking_links: list[str] = field(default_factory=list)
    late_s: float = 0.0
    recover_s: float = RECOVER_S
    # The links on which the proxy has ended TLS.
    decrypted: list[str] = field(default_factory=list)
    # The network that the scripted test must ask for, if any.
    network: str | None = field(default=None, kw_only=True)
    # Of races: the most switches to try (None: no races), and the number up to which every order was tried.
    switches: int | None = None
    bound: int = -1
    # In how many orders that passed the actors overlapped, and the one that is most like the failure.
    overlapped: int = 0
    beside: Trial | None = field(default=None, repr=False)
    # Whether CROSSWIND_TRIAL named one order, or one trial of a judgement.
    is_replay: bool = False
    # Why the search has ended early, if it has. After a limit it counts as finished, and after Ctrl-C it does not.
    stopped: str = ""
    # Whether every request that writes has had its likeliest trials, and whether the user has demanded that.
    first_round_done: bool = field(default=False, kw_only=True)
    requires_first_round: bool = field(default=False, kw_only=True)
    # The time from the start to the end of the first round. It is an estimate if the search has ended before.
    first_round_s: float = field(default=0.0, kw_only=True)
    # Where the time went, such as {"resets": 2.5}.
    seconds_of: dict[str, float] = field(default_factory=dict, kw_only=True)
    # The part of the queue that this search has taken, such as "2/4".
    shard: str = field(default="", kw_only=True)

    def __repr__(self) -> str:
        """Return the verdict, the first failures and the report's path. The fields would fill many screens."""
        failed_trials = [self.baseline] if self.baseline.error else self.having(Outcome.FAIL, Outcome.FLAKY)
        verdict = {Validity.YES: "passed", Validity.NO: "failed"}.get(self.validity, self.validity.value)
        counts = f"{len(self.failures)} of {len(self.trials)} trials failed"
        lines = [f"{self.scenario}: {verdict}; {counts}" + ("" if self.complete else "; incomplete")]
        for trial in failed_trials[:_MAX_SHOWN]:
            notes = "".join(f" ({note})" for note in trial.notes)
            lines.append(
                f"{trial.outcome:7} {trial.name or 'without any fault'}  [{trial.error:.200}]{notes:.200}"
            )
        if len(failed_trials) > _MAX_SHOWN:
            lines.append(f"and {len(failed_trials) - _MAX_SHOWN} more")
        if self.report:
            lines.append(f"Report: {self.report}")
        return "\n".join(lines)

    @property
    def unit(self) -> str:
        return "disk call" if self.on_disk else "exchange"

    def having(self, *outcomes: Outcome) -> list[Trial]:
        """Return the trials with these outcomes, in the order of the outcomes."""
        return [trial for outcome in outcomes for trial in self.trials if trial.outcome is outcome]

    @property
    def failures(self) -> list[Trial]:
        """Return the trials that failed twice, and those that failed once in the same way as one of these."""
        return self.having(Outcome.FAIL)

    @property
    def failed(self) -> list[Trial]:
        """Return all trials that failed: the confirmed ones, their repeats, and those that did not fail again."""
        return sorted(self.having(Outcome.FAIL), key=lambda trial: trial.is_repeat) + self.having(
            Outcome.FLAKY
        )

    def record(self, trial: Trial, index: int | None = None) -> None:
        """Add a trial, or replace the one at this index, and enter its outcome in `account`, which is the coverage."""
        notes_of_faults = {message.note for message in trial.messages if message.fault and message.note}
        trial.notes += sorted(notes_of_faults - set(trial.notes))
        if index is None:
            self.trials.append(trial)
        else:
            self.trials[index] = trial
        if trial.point is None:
            # The trial is an order without a fault. The search enters these in the account itself.
            return

        # {outcome: why a trial with that outcome has not tested its fault}. Any other trial counts as tried.
        why_unchecked = {
            Outcome.OK: _AFTER_CHECKS if trial.after_checks else "",
            Outcome.NOT_HIT: f"the {self.unit} did not occur again",
            Outcome.REFUSED: "the server did not start again after the error, so its data was not checked",
            Outcome.CLIENT_ERROR: "the injected fault reached the scenario's own client before the checks;"
            " retry or catch its error there",
            Outcome.WAITED: f"the caller did not give up within late_s={self.late_s:g}, so the reply was only slow;"
            " shorten its timeout",
        }
        point = trial.point
        unit = PAIRS if point.then else FAULTS
        if reason := why_unchecked.get(trial.outcome):
            # A regular exchange is one that every run should have. If it did not occur, the exploration passes only
            # if the user has accepted gaps on this link. The other reasons only make the exploration incomplete.
            is_unexpected_miss = trial.outcome is Outcome.NOT_HIT and point.regular and not trial.order
            effect = self._effect(point.link) if is_unexpected_miss else Effect.INCOMPLETE
            self.account.leave_out(unit, trial.name, reason, effect)
        else:
            self.account.tried(unit, trial.name)

    def assume(self, *sentences: str) -> None:
        """Record the search's assumptions in the account. They are not gaps, since every search needs them."""
        for sentence in sentences:
            self.account.leave_out(ASSUMPTIONS, sentence, sentence, Effect.NONE)

    def note_gap(self, source: str, target: str, sentence: str) -> None:
        """Enter a blind spot of one link. It keeps the exploration from passing, unless the user has accepted it."""
        self.account.leave_out(BLIND_SPOTS, sentence, sentence, self._effect(f"{source} -> {target}"))

    def _effect(self, link: str) -> Effect:
        """Return the effect of a gap on a link. Add the link to `blocking_links` if the user has not accepted it."""
        if link in self.allowed_links:
            return Effect.INCOMPLETE
        if link not in self.blocking_links and not self.on_disk:
            self.blocking_links.append(link)
        return Effect.UNKNOWN

    @property
    def gaps(self) -> list[str]:
        """Return a sentence for each thing that was not covered."""
        return self.account.gaps()

    @property
    def complete(self) -> bool:
        """Tell whether every fault was tried, and checked, at every exchange."""
        return self.finished and self.account.complete

    @property
    def validity(self) -> Validity:
        """Return NO after a failure, and UNKNOWN if the search is unfinished or flaky. Else the coverage decides."""
        if self.failures:
            return Validity.NO
        if not self.finished or self.having(Outcome.FLAKY):
            return Validity.UNKNOWN
        is_race = self.switches is not None
        if is_race:
            # The replay of one trial with a fault can pass even if its actors did not overlap.
            if self.is_replay and self.account.count(FAULTS).tried:
                return self.account.validity(FAULTS, allow_gaps=self.allow_gaps)
            if self.overlapped:
                return self.account.validity(ORDERS, allow_gaps=self.allow_gaps)
            # The actors never overlapped, so no race was tested. A search that stopped early may have missed one.
            return Validity.UNKNOWN if self.stopped else Validity.VACUOUS
        # The verdict is vacuous unless some case of `unit` was tried. That is usually a single fault. But a search may
        # have tried only pairs or faults at timers, for example if CROSSWIND_TRIAL names one pair.
        unit = next(
            (candidate for candidate in (PAIRS, AT_TIMERS) if self.account.count(candidate).tried), FAULTS
        )
        return self.account.validity(unit, allow_gaps=self.allow_gaps)
