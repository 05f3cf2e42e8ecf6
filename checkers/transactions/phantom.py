"""Judges transactions that read ranges, with Adya's dependencies over predicates (Weak Consistency, 1999, §3.1.3).

Each insert and each removal of a row becomes a register that is written once. A read of a range reads all registers
of that range: it saw a write, or missed it. The checker for registers then finds an order or a cycle.

Only an absent row is ambiguous, since the read may come before its insert or after its removal. Both are tried.
"""

from __future__ import annotations

import math
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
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
        model_of(name)  # raises HistoryError for an unknown name, before any work is done

    anomalies: dict[Anomaly, str] = {}  # {anomaly: the model that it violates}
    unknown: list[str] = []
    transactions = 0
    tested_groups = 0  # those in which a read covers a row that was inserted
    for group in groups(history):
        transactions += len(group.calls)
        if any(group.within(*bounds) for _, _, bounds, _ in _reads(group)):
            tested_groups += 1
        if unknown or len(anomalies) >= ANOMALIES_NAMED:
            # A limit was reached, or there are as many anomalies as a verdict shows. Further groups are only counted.
            continue
        for name in names:
            outcome = _GroupJudge(group, name, limits).run()
            anomalies |= dict.fromkeys(outcome.found, name)
            unknown += outcome.unknown

    vacuous = [] if tested_groups else ["no committed transaction read a range into which a row was inserted"]
    return conclude(
        NAME,
        f"{count(transactions, 'transaction')} in {count(tested_groups, 'group')} of ranges,"
        f" each group {listed(names)}",
        anomalies=list(anomalies),
        unknown=unknown,
        vacuous=vacuous,
        evidence={
            "transactions": transactions,
            # The models that were violated, or all that were checked if none was.
            "consistency": listed(dict.fromkeys(anomalies.values()) or names),
        },
    )


def _reads(group: Group) -> Iterator[tuple[int, int, Sequence[int], Sequence[Any]]]:
    """Yield (transaction, position, bounds, rows) for each read of a committed transaction."""
    for index, call in group.calls.items():
        if call.type != "ok":
            continue
        for position, (f, bounds, rows) in enumerate(micros_of(call)):
            if f == "r":
                yield index, position, bounds, rows or ()


def _most_suspect(absences: Collection[_Absence], anomaly: Anomaly) -> _Absence:
    """Return the first absence whose reader takes part in the anomaly, or else the first of all."""
    suspects = [(reader, position, row) for reader, position, row in absences if reader in anomaly.ops]
    return min(suspects or absences)


class _GroupJudge:
    """Judges one group by one model."""

    def __init__(self, group: Group, consistency: str, limits: Limits) -> None:
        self._group = group
        self._consistency = consistency
        self._limits = limits
        self._model = model_of(consistency)
        # Repeatable read protects only the rows that a read has returned.
        self._allows_phantoms = ALIASES.get(consistency, consistency) == "repeatable-read"

    def run(self) -> Outcome:
        """Return the group's first anomaly, or an outcome without one if its absent rows can be explained."""
        anomaly = next(self._wrong_rows(), None) or next(self._changed_ranges(), None)
        if anomaly:
            return Outcome([anomaly])

        # An absent row has two explanations: the read came before its insert (False), or after its removal (True).
        # Search depth-first for a valid choice. Each item of `pending` fixes some choices, and the rest are guessed.
        certain, guesses = self._absences()
        failure_to_report = None
        pending = [certain]
        while pending:
            fixed = pending.pop()
            with_guesses = self._judge(guesses | fixed)
            # Without an anomaly, either this choice is valid or a limit was reached. Both end the search.
            if not with_guesses.found:
                return with_guesses
            failure_to_report = failure_to_report or with_guesses

            # If the fixed choices alone are valid, one of the guesses may be wrong. Fix one more absence, and try both
            # of its explanations. If they are invalid, no guess can help, and this branch ends.
            without_guesses = self._judge(fixed)
            if without_guesses.unknown:
                return without_guesses
            if not without_guesses.found:
                absence = _most_suspect(guesses.keys() - fixed.keys(), with_guesses.found[0])
                pending += [fixed | {absence: guesses[absence]}, fixed | {absence: not guesses[absence]}]
            elif fixed is certain:
                # The group is invalid even with only the certain absences. This anomaly rests on no guess, so we report
                # it in place of the anomaly that was found with guesses.
                failure_to_report = without_guesses
        assert failure_to_report is not None
        return Outcome([self._reworded(failure_to_report.found[0])])

    def _wrong_rows(self) -> Iterator[Anomaly]:
        """Yield an anomaly for each returned row that is impossible, repeated, or from a failed transaction."""
        group = self._group
        for index, _, (low, high), rows in _reads(group):
            message_start = f"#{index} read {low}..{high} and got row"
            returned_rows = set()
            for row in rows:
                is_within = isinstance(row, int) and low <= row <= high
                if not is_within or not (row in group.inserts or row in group.aborted):
                    yield Anomaly(
                        "garbage-read", f"{message_start} {row}, which no transaction put there", (index,)
                    )
                elif row in returned_rows:
                    yield Anomaly("duplicate-elements", f"{message_start} {row} twice", (index,))
                elif row not in group.inserts and self._model.includes("read-committed"):
                    writer = group.aborted[row].invoke.index
                    yield Anomaly(
                        "G1a", f"{message_start} {row} from #{writer}, which failed", (writer, index)
                    )
                else:
                    returned_rows.add(row)

    def _changed_ranges(self) -> Iterator[Anomaly]:
        """Yield an anomaly where a row of another transaction appears or disappears between two reads."""
        if self._allows_phantoms or not self._model.includes("read-atomic"):
            return
        group = self._group
        # {(transaction, row): whether its latest read returned the row}
        was_present: dict[tuple[int, int], bool] = {}
        for index, _, (low, high), rows in _reads(group):
            for row in group.within(low, high):
                is_present = row in rows
                has_changed = was_present.get((index, row), is_present) != is_present
                was_present[index, row] = is_present
                # A transaction may see its own changes, so only those of another transaction are a phantom.
                writer = group.inserts.get(row) if is_present else group.removes.get(row)
                if has_changed and writer and writer.invoke.index != index:
                    change = "has appeared" if is_present else "has gone"
                    yield Anomaly(
                        "phantom-read",
                        f"#{index} read {low}..{high}, where row {row} {change} since its earlier read:"
                        f" #{writer.invoke.index} {_describe_write(writer, row)}",
                        (index, writer.invoke.index),
                    )

    def _absences(self) -> tuple[dict[_Absence, bool], dict[_Absence, bool]]:
        """Return {absence: whether the read saw the row's removal}, for the certain ones and for the guessed ones."""
        # Below read committed, the removal by a failed transaction may explain an absent row.
        if not self._model.includes("read-committed"):
            return {}, {}

        group = self._group
        certain = {}
        guesses = {}
        # The pairs (transaction, a row that one of its reads so far has returned).
        returned: set[tuple[int, int]] = set()
        for index, position, bounds, rows in _reads(group):
            reader = group.calls[index]
            returned.update((index, row) for row in rows)
            snapshot_ns = self._snapshot_ns(reader, bounds, set(rows))
            for row in set(group.within(*bounds)).difference(rows):
                # Where phantoms are allowed, a read may miss any row, except one that its transaction has inserted or
                # has read before.
                reader_knows_row = group.inserts[row] is reader or (index, row) in returned
                if self._allows_phantoms and not reader_knows_row:
                    continue
                remover = group.removes.get(row)
                if remover is None or _end_ns(reader) < remover.invoke.time_ns:
                    # No removal had begun, so the read came before the row's insert.
                    certain[index, position, row] = False
                else:
                    # If the row's insert is in the snapshot, only its removal can explain that it is absent.
                    guesses[index, position, row] = _end_ns(group.inserts[row]) < snapshot_ns
        return certain, guesses

    def _snapshot_ns(self, reader: Call, bounds: Sequence[int], rows: set[int]) -> float:
        """Guess the time of the snapshot that a read saw, from its `bounds` and the `rows` that it returned.

        A good guess saves time, because the caller needs another search for each absent row that it guesses wrong.
        """
        inserts = self._group.inserts
        removes = self._group.removes
        possible_rows = self._group.within(*bounds)

        # The snapshot is older than each commit that the read certainly missed.
        missed = [removes[row] for row in rows if row in removes]
        missed += [inserts[row] for row in possible_rows if row not in rows and row not in removes]
        snapshot_ns = min((_end_ns(call) for call in missed if call.type == "ok"), default=math.inf)
        if snapshot_ns >= reader.invoke.time_ns:
            return reader.invoke.time_ns  # nothing shows that the read is stale

        # A row that the read lacks, and that was removed only after the snapshot, cannot have been inserted yet. So the
        # snapshot is older than that insert too. The latest inserts come first, because each move of the snapshot to an
        # earlier time may make this rule apply to rows that were inserted earlier.
        for row in sorted(possible_rows, key=lambda row: -_end_ns(inserts[row])):
            if row not in rows and row in removes and _end_ns(removes[row]) >= snapshot_ns:
                snapshot_ns = min(snapshot_ns, _end_ns(inserts[row]))
        return snapshot_ns

    def _judge(self, absences: Mapping[_Absence, bool]) -> Outcome:
        """Judge the transactions as ones on registers. An absence that is not given constrains nothing."""
        ops: list[Op] = []
        for call in self._group.calls.values():
            if micro_ops := list(self._on_registers(call, absences)):
                requests = [[f, key, None if f == "r" else value] for f, key, value in micro_ops]
                ops.append(replace(call.invoke, value=requests))
                if call.completion is not None:
                    ops.append(replace(call.completion, value=micro_ops))
        if not ops:
            return Outcome()
        columns = to_columns(History(in_order(ops)), "rw-register", _MISSED)
        return judge_columns(columns, self._consistency, self._limits)

    def _on_registers(self, call: Call, absences: Mapping[_Absence, bool]) -> Iterator[list[str]]:
        """Yield the transaction's micro-operations, translated to reads and writes of registers.

        Each row has two registers, such as "insert of row 3" and "removal of row 3". Both start with the value _MISSED,
        and the transaction that inserts or removes the row writes _SEEN.
        """
        # `target` is a row, or the bounds of a read. `value` has the rows that a read returned, or a move's new row.
        for position, (f, target, value) in enumerate(micros_of(call)):
            if f == "r" and call.type == "ok":
                reads = []
                for row in self._group.within(*target):
                    # True means that the row is absent because it was removed, and False that it was not inserted yet.
                    # None means that the row was returned, or that `absences` has no explanation for it.
                    saw_removal = absences.get((call.invoke.index, position, row))
                    if saw_removal or row in (value or ()):
                        reads.append(["r", f"{_INSERT}{row}", _SEEN])
                        if row in self._group.removes:
                            reads.append(["r", f"{_REMOVAL}{row}", _SEEN if saw_removal else _MISSED])
                    elif saw_removal is not None:
                        reads.append(["r", f"{_INSERT}{row}", _MISSED])
                # We do not know in which order the scan visited its rows, so we assume the most lenient order.
                # A model with monotonic views forbids only missing a write after seeing another write. So the reads
                # that missed a write go first.
                yield from sorted(reads, key=lambda read: read[-1] == _SEEN)
            if f in ("delete", "move"):
                if call.type == "ok":  # it found the row
                    yield ["r", f"{_INSERT}{target}", _SEEN]
                yield ["w", f"{_REMOVAL}{target}", _SEEN]
            if f in ("insert", "move"):
                new_row = target if f == "insert" else value
                yield ["w", f"{_INSERT}{new_row}", _SEEN]

    def _reworded(self, anomaly: Anomaly) -> Anomaly:
        """Describe an anomaly in terms of ranges and rows. Adya's names lose their "-item" if a new row was missed."""
        if not anomaly.cycle:
            # Only the wording changes: the message names our registers, as in "read insert of row 3 = seen".
            message = _ACCESS.sub(self._reword_access, anomaly.message)
            message = re.sub(rf"(written|writes|wrote) {_SEEN}", r"\1 that", message)
            return replace(anomaly, message=re.sub(rf"had read ({_SEEN}|{_MISSED})", r"had \1 that", message))
        cycle = tuple(replace(step, why=self._reword_reason(step)) for step in anomaly.cycle)
        is_phantom = any(step.kind == "rw" and step.key.startswith(_INSERT) for step in cycle)
        reasons = "; ".join(f"#{step.source} comes before #{step.target}: {step.why}" for step in cycle)
        kind = anomaly.kind.replace("-item", "") if is_phantom else anomaly.kind
        return replace(anomaly, kind=kind, message=f"{reasons}. No order has all of these", cycle=cycle)

    def _reword_access(self, match: re.Match[str]) -> str:
        access, register, row, value = match.groups()
        writer = (self._group.inserts if register == _INSERT else self._group.removes).get(int(row))
        if writer is None:
            return f"found row {row}"
        write = _describe_write(writer, int(row))
        outcome = "saw" if value == _SEEN else "missed"
        return write if access == "wrote" else f"{outcome} that #{writer.invoke.index} {write}"

    def _reword_reason(self, step: Dependency) -> str:
        """Explain a dependency by the range that was read and the row that was written.

        For example: "#4 read 1..9 and missed that #2 inserted row 3". Only rw and wr dependencies are reworded.
        """
        if step.kind not in ("rw", "wr"):
            return step.why
        # The key is one of the registers of `_on_registers`.
        is_insert = step.key.startswith(_INSERT)
        row = int(step.key.removeprefix(_INSERT if is_insert else _REMOVAL))
        saw_write = step.kind == "wr"
        reader, writer = (step.target, step.source) if saw_write else (step.source, step.target)

        # A read returns the row if it saw the insert, or missed the removal.
        returned_row = saw_write == is_insert
        calls = self._group.calls
        write = f"#{writer} {_describe_write(calls[writer], row)}"
        for f, bounds, rows in micros_of(calls[reader]):
            if f != "r":
                continue
            low, high = bounds
            if low <= row <= high and (row in (rows or ())) == returned_row:
                return f"#{reader} read {low}..{high} and {'saw' if saw_write else 'missed'} that {write}"
        # No read of a range fits, so the dependency comes from the row's removal.
        return f"#{reader} made or saw the removal of row {row}, after {write}"


def _describe_write(call: Call, row: int) -> str:
    """Describe what a transaction did to a row."""
    f, old, new = next((f, old, new) for f, old, new in micros_of(call) if f != "r" and row in (old, new))
    if f == "insert":
        return f"inserted row {old}"
    if f == "delete":
        return f"deleted row {old}"
    return f"moved row {old} to {new}"


def _end_ns(call: Call) -> float:
    return math.inf if call.completion is None else call.completion.time_ns
