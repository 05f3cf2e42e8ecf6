"""Judges transactions that read ranges, with Adya's dependencies over predicates (Weak Consistency, 1999, §3.1.3).

Each insert and each removal of a row becomes a register that is written once. A read of a range reads all registers
of that range: it saw a write, or missed it. The checker for registers then finds an order or a cycle.

Only an absent row is ambiguous, since the read may come before its insert or after its removal. Both are tried.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from crosswind.checkers.history import Call, History, Op, in_order
from crosswind.checkers.linear.operations import Limits
from crosswind.checkers.transactions.consistency import ALIASES, DEFAULT, model_of, split_names
from crosswind.checkers.transactions.judge import Outcome, judge_columns
from crosswind.checkers.transactions.micro_ops import to_columns
from crosswind.checkers.transactions.ranges import Group, groups, micros_of
from crosswind.checkers.verdict import ANOMALIES_NAMED, Anomaly, Dependency, Verdict, conclude
from crosswind.checkers.words import count, listed

NAME = "phantom"
_SEEN = "seen"
_MISSED = "missed"
_INSERT = "insert of row "
_REMOVAL = "removal of row "
_ACCESS = re.compile(rf"(read|wrote) ({_INSERT}|{_REMOVAL})(-?\d+) = ({_SEEN}|{_MISSED})")
# A row that a read did not return: (transaction, position of the read, row).
_Absence = tuple[int, int, int]


def phantom(
    history: History, consistency: str | Sequence[str] = DEFAULT, limits: Limits | None = None
) -> Verdict:
    """Judge each group of transactions on overlapping ranges by the consistency models. Raises HistoryError."""
    names = split_names(consistency)
    limits = limits or Limits()
    for name in names:
        model_of(name)
    found: dict[Anomaly, str] = {}
    unknown: list[str] = []
    transactions = judged = 0
    for group in groups(history):
        transactions += len(group.calls)
        judged += any(group.within(*bounds) for _, _, bounds, _ in _reads(group))
        for name in names if len(found) < ANOMALIES_NAMED and not unknown else ():
            outcome = _Judge(group, name, limits).run()
            found |= dict.fromkeys(outcome.found, name)
            unknown += outcome.unknown
    return conclude(
        NAME,
        f"{count(transactions, 'transaction')} in {count(judged, 'group')} of ranges, each group {listed(names)}",
        anomalies=list(found),
        unknown=unknown,
        vacuous=[] if judged else ["no committed transaction read a range into which a row was inserted"],
        evidence={
            "transactions": transactions,
            "consistency": listed(dict.fromkeys(found.values()) or names),
        },
    )


def _reads(group: Group) -> Iterator[tuple[int, int, Sequence[int], Sequence[Any]]]:
    """Yield (transaction, position, bounds, rows) for each read of a committed transaction."""
    for index, call in group.calls.items():
        for at, (f, bounds, rows) in enumerate(micros_of(call) if call.type == "ok" else ()):
            if f == "r":
                yield index, at, bounds, rows or ()


class _Judge:
    """Judges one group by one model."""

    def __init__(self, group: Group, consistency: str, limits: Limits) -> None:
        self._group = group
        self._consistency = consistency
        self._limits = limits
        self._model = model_of(consistency)
        # Repeatable read protects only the rows that a read has returned.
        self._allows_phantoms = ALIASES.get(consistency, consistency) == "repeatable-read"

    def run(self) -> Outcome:
        if wrong := next(self._wrong_rows(), None) or next(self._changed_ranges(), None):
            return Outcome([wrong])
        known, guesses = self._absences()
        likeliest = None
        pending = [known]
        while pending:
            fixed = pending.pop()
            guessed = self._judge(guesses | fixed)
            if not guessed.found:
                return guessed
            likeliest = likeliest or guessed
            certain = self._judge(fixed)
            if certain.unknown:
                return certain
            if not certain.found:
                suspects = guessed.found[0].ops
                choice = min(guesses.keys() - fixed.keys(), key=lambda it: (it[0] not in suspects, it))
                pending += [fixed | {choice: guesses[choice]}, fixed | {choice: not guesses[choice]}]
            elif fixed is known:
                likeliest = certain
        assert likeliest is not None
        return Outcome([self._reworded(likeliest.found[0])])

    def _wrong_rows(self) -> Iterator[Anomaly]:
        """Yield the reads that return a row which no state of the table has in their range."""
        group = self._group
        for index, _, (low, high), rows in _reads(group):
            read = f"#{index} read {low}..{high} and got row"
            seen = set()
            for row in rows:
                is_within = isinstance(row, int) and low <= row <= high
                if not is_within or not (row in group.inserts or row in group.aborted):
                    yield Anomaly("garbage-read", f"{read} {row}, which no transaction put there", (index,))
                elif row in seen:
                    yield Anomaly("duplicate-elements", f"{read} {row} twice", (index,))
                elif row not in group.inserts and self._model.includes("read-committed"):
                    writer = group.aborted[row].invoke.index
                    yield Anomaly("G1a", f"{read} {row} from #{writer}, which failed", (writer, index))
                else:
                    seen.add(row)

    def _changed_ranges(self) -> Iterator[Anomaly]:
        """Yield the transactions in which another's row appears or disappears between two reads."""
        if self._allows_phantoms or not self._model.includes("read-atomic"):
            return
        group = self._group
        before = dict[tuple[int, int], bool]()
        for index, _, (low, high), rows in _reads(group):
            for row in group.within(low, high):
                writer = (group.inserts if row in rows else group.removes).get(row)
                has_changed = before.get((index, row), row in rows) != (row in rows)
                before[index, row] = row in rows
                if has_changed and writer and (other := writer.invoke.index) != index:
                    change = "has appeared" if row in rows else "has gone"
                    yield Anomaly(
                        "phantom-read",
                        f"#{index} read {low}..{high}, where row {row} {change} since its earlier read:"
                        f" #{other} {_write(writer, row)}",
                        (index, other),
                    )

    def _absences(self) -> tuple[dict[_Absence, bool], dict[_Absence, bool]]:
        """Return {absence: whether the read saw the row's removal}, for the certain ones and for the guessed ones."""
        group = self._group
        known = {}
        guesses = {}
        # Below read committed, the removal by a failed transaction may explain an absent row.
        if not self._model.includes("read-committed"):
            return {}, {}
        returned: set[tuple[int, int]] = set()
        for index, at, bounds, rows in _reads(group):
            reader = group.calls[index]
            returned.update((index, row) for row in rows)
            snapshot_ns = self._snapshot_ns(reader, bounds, set(rows))
            for row in set(group.within(*bounds)).difference(rows):
                remover = group.removes.get(row)
                if (
                    self._allows_phantoms
                    and group.inserts[row] is not reader
                    and (index, row) not in returned
                ):
                    continue
                if remover is None or _end_ns(reader) < remover.invoke.time_ns:
                    known[index, at, row] = False
                else:
                    guesses[index, at, row] = _end_ns(group.inserts[row]) < snapshot_ns
        return known, guesses

    def _snapshot_ns(self, reader: Call, bounds: Sequence[int], rows: set[int]) -> float:
        """Guess up to when a read shows the commits. Each wrong guess about a stale read would cost a search."""
        inserts = self._group.inserts
        removes = self._group.removes
        within = self._group.within(*bounds)
        missed = [removes[row] for row in rows if row in removes]
        missed += [inserts[row] for row in within if row not in rows and row not in removes]
        until_ns = min((_end_ns(it) for it in missed if it.type == "ok"), default=math.inf)
        if until_ns >= reader.invoke.time_ns:
            return reader.invoke.time_ns
        for row in sorted(within, key=lambda it: -_end_ns(inserts[it])):
            if row not in rows and row in removes and _end_ns(removes[row]) >= until_ns:
                until_ns = min(until_ns, _end_ns(inserts[row]))
        return until_ns

    def _judge(self, absences: Mapping[_Absence, bool]) -> Outcome:
        """Judge the transactions as ones on registers. An absence that is not given constrains nothing."""
        ops: list[Op] = []
        for call in self._group.calls.values():
            if done := list(self._on_registers(call, absences)):
                asked = [[f, key, None if f == "r" else value] for f, key, value in done]
                ops.append(replace(call.invoke, value=asked))
                if call.completion is not None:
                    ops.append(replace(call.completion, value=done))
        if not ops:
            return Outcome()
        columns = to_columns(History(in_order(ops)), "rw-register", _MISSED)
        return judge_columns(columns, self._consistency, self._limits)

    def _on_registers(self, call: Call, absences: Mapping[_Absence, bool]) -> Iterator[list[str]]:
        for at, (f, where, value) in enumerate(micros_of(call)):
            if f == "r" and call.type == "ok":
                reads = []
                for row in self._group.within(*where):
                    saw_removal = absences.get((call.invoke.index, at, row))
                    if saw_removal or row in (value or ()):
                        reads.append(["r", f"{_INSERT}{row}", _SEEN])
                        if row in self._group.removes:
                            reads.append(["r", f"{_REMOVAL}{row}", _SEEN if saw_removal else _MISSED])
                    elif saw_removal is not None:
                        reads.append(["r", f"{_INSERT}{row}", _MISSED])
                # The order of a scan is unknown. This one is the most lenient for a monotonic view.
                yield from sorted(reads, key=lambda read: read[2] == _SEEN)
            if f in ("delete", "move"):
                if call.type == "ok":
                    yield ["r", f"{_INSERT}{where}", _SEEN]
                yield ["w", f"{_REMOVAL}{where}", _SEEN]
            if f in ("insert", "move"):
                yield ["w", f"{_INSERT}{where if f == 'insert' else value}", _SEEN]

    def _reworded(self, anomaly: Anomaly) -> Anomaly:
        """Tell an anomaly in terms of ranges and rows. Adya's names lose their "-item" if a new row was missed."""
        if not anomaly.cycle:
            message = _ACCESS.sub(self._access, anomaly.message)
            message = re.sub(rf"(written|writes|wrote) {_SEEN}", r"\1 that", message)
            return replace(anomaly, message=re.sub(rf"had read ({_SEEN}|{_MISSED})", r"had \1 that", message))
        cycle = tuple(replace(step, why=self._why(step)) for step in anomaly.cycle)
        is_phantom = any(step.relation.startswith(f"rw {_INSERT}") for step in cycle)
        reasons = "; ".join(f"#{step.source} comes before #{step.target}: {step.why}" for step in cycle)
        kind = anomaly.kind.replace("-item", "") if is_phantom else anomaly.kind
        return replace(anomaly, kind=kind, message=f"{reasons}. No order has all of these", cycle=cycle)

    def _access(self, match: re.Match[str]) -> str:
        verb, register, row, value = match.groups()
        writer = (self._group.inserts if register == _INSERT else self._group.removes).get(int(row))
        if writer is None:
            return f"found row {row}"
        write = _write(writer, int(row))
        outcome = "saw" if value == _SEEN else "missed"
        return write if verb == "wrote" else f"{outcome} that #{writer.invoke.index} {write}"

    def _why(self, step: Dependency) -> str:
        relation = step.relation.partition(" ")[0]
        calls = self._group.calls
        if relation not in ("rw", "wr"):
            return step.why
        row = int(step.relation.rpartition(" ")[2])
        reader, writer = (step.source, step.target) if relation == "rw" else (step.target, step.source)
        is_there = (relation == "wr") == (_INSERT in step.relation)
        write = f"#{writer} {_write(calls[writer], row)}"
        for f, bounds, rows in micros_of(calls[reader]):
            if f == "r" and bounds[0] <= row <= bounds[1] and (row in (rows or ())) == is_there:
                verb = "missed" if relation == "rw" else "saw"
                return f"#{reader} read {bounds[0]}..{bounds[1]} and {verb} that {write}"
        return f"#{reader} made or saw the removal of row {row}, after {write}"


def _write(call: Call, row: int) -> str:
    """Describe what a transaction did to a row."""
    f, old, new = next(it for it in micros_of(call) if it[0] != "r" and row in it[1:])
    return {"insert": f"inserted row {old}", "delete": f"deleted row {old}"}.get(
        f, f"moved row {old} to {new}"
    )


def _end_ns(call: Call) -> float:
    return math.inf if call.completion is None else call.completion.time_ns
