"""`--check`: sends each request once, and says what a search would explore, and how long that may take."""

from __future__ import annotations

import math
import shutil
import time
from collections.abc import Sequence
from dataclasses import dataclass

from crosswind.applications.appfile.confinement import Confinement
from crosswind.applications.appfile.recorder import settled
from crosswind.applications.explore.running.traffic import Traffic
from crosswind.applications.judgement.actions import Answer, Case, Reply
from crosswind.applications.judgement.comparing.replies import answered, with_status
from crosswind.applications.judgement.production.scripts import Rehearsal
from crosswind.applications.results.judgement import RECORDINGS
from crosswind.applications.stores import Stores
from crosswind.checkers.verdict import Validity
from crosswind.checkers.words import count
from crosswind.harness.scripted import App
from crosswind.nemesis.nemesis import CLIENT
from crosswind.reports.account import Account, Effect
from crosswind.reports.words import shorten

# The estimate counts runs. A case of the first round needs about this many, with its runs without faults.
_RUNS_IN_FIRST_ROUND = 12
# In all rounds, an exchange gets about this many faults. In a race, it leads to about this many orders.
_FAULTS_PER_EXCHANGE = 4
_ORDERS_PER_EXCHANGE = 2
# What a trial takes besides its requests and its reset.
_TRIAL_S = 0.2
# What a request has done gets the rest of its line, but at least this much.
_MIN_CHARACTERS = 60


@dataclass(frozen=True, slots=True)
class Sample:
    """One run of a request. seconds: with its reset and its background work"""

    reply: Reply
    tables: Sequence[str]
    exchanges: int
    seconds: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Check:
    """The settings of the search that is checked.

    quiet_s:   how long the stores must stay the same until a request counts as done
    budget_s:  the time for the orders of each race
    has_faults: False if only races are tried
    began_s:   when the start began, by `time.monotonic`
    """

    quiet_s: float
    budget_s: float
    has_faults: bool
    began_s: float

    def run(self, app: App, stores: Stores, cases: Sequence[Case]) -> bool:
        """Print what would be explored. Return whether any request has changed the stores."""
        start_s = time.monotonic() - self.began_s
        traffic = Traffic(app, str, {})
        samples: dict[str, Sample] = {}
        # A request is sent from the state of its own case. One that only races has none, and takes that of its race.
        for case in sorted(cases, key=lambda case: len(case.actions)):
            for index, action in enumerate(case.actions):
                if action.name not in samples:
                    samples[action.name] = self._sample(app, stores, traffic, case, index)
        if not samples:
            return False

        print("would explore:")
        columns = shutil.get_terminal_size().columns
        width = max(map(len, samples))
        for name, sample in samples.items():
            print(
                f"  {name:<{width}}  {shorten(_describe(sample), max(_MIN_CHARACTERS, columns - width - 4))}"
            )
        if rehearsals := [
            case.title for case in cases if isinstance(case, Rehearsal) and not case.declaration
        ]:
            print(f"  and, beyond the estimate: {'; '.join(rehearsals)}")
        races = [case for case in cases if len(case.actions) > 1 and not case.declaration]
        singles = [case for case in cases if len(case.actions) == 1 and self.has_faults]
        first_round_s = start_s
        whole_s = start_s
        for case in (*singles, *races):
            case_samples = [samples[action.name] for action in case.actions]
            run_s = _TRIAL_S + sum(sample.seconds for sample in case_samples)
            exchanges = sum(sample.exchanges for sample in case_samples)
            if case.is_likely:
                first_round_s += _RUNS_IN_FIRST_ROUND * run_s
            whole_s += _RUNS_IN_FIRST_ROUND * run_s
            if len(case.actions) == 1:
                whole_s += _FAULTS_PER_EXCHANGE * exchanges * run_s
            else:
                whole_s += min(self.budget_s, _ORDERS_PER_EXCHANGE * exchanges * run_s)
        print(
            f"{count(len(singles), 'case')} under faults, and up to {count(len(races), 'race')}."
            f" The first round may take about {_duration(first_round_s)}, and all rounds {_duration(whole_s)}."
        )
        return any(sample.tables for sample in samples.values())

    def _sample(self, app: App, stores: Stores, traffic: Traffic, case: Case, index: int) -> Sample:
        """Run one action of a case from the case's start."""
        started_s = time.monotonic()
        stores.reset(case.start)
        before = stores.snapshot()
        traffic.begin()
        reply = case.actions[index].perform(app)
        changes = settled(stores, before, self.quiet_s)
        seconds = time.monotonic() - started_s

        messages = traffic.read()
        client_labels = [
            message.label for message in messages if message.source == CLIENT and message.side == "reply"
        ]
        exchanges = sum(message.side == "request" and not message.routine for message in messages)
        tables = sorted({change.table for change in changes})
        return Sample(with_status(reply, client_labels), tables, exchanges, seconds)


def conclude(account: Account, confinement: Confinement, *, has_changes: bool) -> tuple[Validity, str]:
    """Print the gaps that a check has seen. Return its verdict, and the line for that."""
    for entry in account:
        if entry.is_gap and entry.unit != RECORDINGS:
            print(f"not covered: {entry.case}: {entry.reason}")
    refusals = confinement.watch().refusals
    for sentence, _ in refusals:
        print(f"not covered: {sentence}")

    if not has_changes:
        return Validity.VACUOUS, "VACUOUS  no request changed the stores, so there is nothing to explore"
    if any(entry.unit == RECORDINGS for entry in account):
        return Validity.UNKNOWN, "UNKNOWN  the recording has failed, so a search cannot pass"
    if any(effect is Effect.UNKNOWN for _, effect in refusals):
        return Validity.UNKNOWN, "UNKNOWN  a connection was refused, so a search cannot pass"
    return Validity.YES, "READY  no fault or race was tried; to search, leave out --check"


def _describe(sample: Sample) -> str:
    tables = ", ".join(sample.tables)
    text = f"{answered(sample.reply)}, {count(sample.exchanges, 'exchange')}, changed {tables or 'nothing'}"
    if sample.reply.answer is not Answer.SUCCESS and sample.reply.text:
        text += f": {sample.reply.text}"
    return text


def _duration(seconds: float) -> str:
    """Return a rounded time that `--time-limit` takes."""
    if seconds <= 90:
        return f"{math.ceil(seconds / 10) * 10}s"
    if seconds <= 90 * 60:
        return f"{round(seconds / 60)}m"
    return f"{round(seconds / 3600)}h"
