"""Computes the verdict for a history of transactions."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from itertools import islice, product
from math import prod
from typing import Any

from crosswind.checkers.linear.operations import Limits
from crosswind.checkers.transactions.causal import Causes, TooLargeError
from crosswind.checkers.transactions.codes import FAIL, OK, READ, VIEW
from crosswind.checkers.transactions.columns import TransactionColumns
from crosswind.checkers.transactions.consistency import DEFAULT, Model, model_of
from crosswind.checkers.transactions.cycles import name_of
from crosswind.checkers.transactions.facts import Facts, observe, steps
from crosswind.checkers.transactions.order import Cycle
from crosswind.checkers.transactions.repeated import search_serial_order
from crosswind.checkers.transactions.search import OrderSearch
from crosswind.checkers.transactions.serial import serial_order
from crosswind.checkers.transactions.verify import WrongOrderError, verify
from crosswind.checkers.transactions.words import cycle_in_words, dependencies, op_of
from crosswind.checkers.verdict import Anomaly, Dependency, Validity

# The most memory that judging needs besides the columns: for the general search, and for the fast check of lists.
_BYTES_PER_TRANSACTION = 1500
_FAST_BYTES_PER_TRANSACTION = 200
# The longest order that a verdict shows.
_MAX_ORDER_SHOWN = 10_000
# From this many transactions on, a history of lists first gets the fast check of serial.py.
_MIN_TRANSACTIONS_FOR_FAST_CHECK = 5_000
# If values repeat, there are several ways to assign a writer to each read. If there are more than _MAX_ASSIGNMENTS,
# only the _GUESSES likeliest are tried.
_MAX_ASSIGNMENTS = 10_000
_GUESSES = 10


@dataclass
class Outcome:
    """The result of judging transactions: the anomalies found, or the reasons for an unknown or vacuous verdict."""

    found: list[Anomaly] = field(default_factory=list)
    unknown: list[str] = field(default_factory=list)
    vacuous: list[str] = field(default_factory=list)
    evidence: dict[str, Any] = field(default_factory=dict)


def dependency_graph(columns: TransactionColumns) -> tuple[Dependency, ...]:
    """Return the dependencies between transactions that follow from the reads, without real-time dependencies."""
    return dependencies(columns, steps(observe(columns, model_of("serializable"))))


def judge_columns(
    columns: TransactionColumns,
    consistency: str = DEFAULT,
    limits: Limits | None = None,
    prove: bool = True,
) -> Outcome:
    """Check whether the transactions satisfy the consistency model. Raises HistoryError if the model is unknown.

    prove: whether a valid order of the transactions, once found, is also verified by an independent check
    """
    model = model_of(consistency)
    limits = limits if limits is not None else Limits()
    outcome = Outcome()
    outcome.evidence.update(
        transactions=columns.transactions, micro_operations=columns.micro_operations, kind=columns.kind
    )
    if limits.left_s() <= 0:
        outcome.unknown.append("the time ran out before any transaction was looked at")
    else:
        _TransactionJudge(columns, model, limits, outcome, prove).run()
    return outcome


def _starts_and_commits(serial: Iterable[int]) -> list[tuple[int, bool]]:
    """Return a serial order as pairs (transaction, is_commit), in which each commit directly follows its start."""
    return [(transaction, is_commit) for transaction in serial for is_commit in (False, True)]


@dataclass
class _TransactionJudge:
    """Judges one history by one model, and records the result in `outcome`."""

    columns: TransactionColumns
    model: Model
    limits: Limits
    outcome: Outcome
    prove: bool

    def run(self) -> None:
        """Try the fast check, then look for anomalies in single reads, and then search for an order."""
        # If the history does not fit into memory, `_fits` records that as the reason for an unknown verdict.
        if self._is_decided_quickly() or not self._fits(_BYTES_PER_TRANSACTION):
            return

        facts = observe(self.columns, self.model)
        if facts.unknown:
            # An element was appended to a list more than once, so we cannot tell which append a read saw, and
            # `facts.unknown` is the message that says so. A read of a value that nobody wrote (garbage-read), or that
            # only a failed transaction wrote (G1a), is an anomaly all the same.
            self.outcome.found += [
                anomaly for anomaly in facts.anomalies if anomaly.kind in ("garbage-read", "G1a")
            ]
            # Without such an anomaly, a search for a serial order may still show that the history is valid.
            if self.outcome.found or not self._is_decided_serially(facts, []):
                self.outcome.unknown.append(facts.unknown)
            return

        # `facts.unclear` holds the ambiguous reads: those whose value several transactions wrote. For each of them,
        # `observe` has guessed the writer. A wrong guess can cause a false intermediate read (G1b), but no other kind
        # of anomaly.
        has_guessed_writers = bool(facts.unclear)
        anomalies_except_g1b = [anomaly for anomaly in facts.anomalies if anomaly.kind != "G1b"]
        if not anomalies_except_g1b:
            self._try_assignments(facts)
        elif has_guessed_writers:
            # The history is invalid whoever the writers were. Report only the anomalies that rest on no guess.
            self.outcome.found += anomalies_except_g1b
        else:
            self.outcome.found += facts.anomalies

    def _is_decided_quickly(self) -> bool:
        """Look for a serial order of a long history of lists with the fast check. Return whether one was found."""
        columns = self.columns
        is_long = (
            columns.kind == "list-append"
            and columns.transactions >= _MIN_TRANSACTIONS_FOR_FAST_CHECK
            and len(columns.elements) > 0
        )
        if not is_long or not self._fits(_FAST_BYTES_PER_TRANSACTION):
            return False
        serial = serial_order(columns, self.prove)
        if serial is None:
            return False
        # `_certify` shows no order of more than _MAX_ORDER_SHOWN transactions. One transaction beyond that limit is
        # enough for it to notice that the order is too long, so we need not convert the rest.
        self._certify(_starts_and_commits(serial[: _MAX_ORDER_SHOWN + 1].tolist()))
        return True

    def _try_assignments(self, facts: Facts) -> None:
        """Judge the history for each way to assign writers to the unclear reads. One valid assignment is enough.

        facts: the facts for the likeliest assignment, which is tried first. With unique values it is the only one
        """
        assignment_count = prod(len(writers) for writers in facts.unclear.values())
        tries_all = assignment_count <= _MAX_ASSIGNMENTS
        assignments = islice(product(*facts.unclear.values()), _MAX_ASSIGNMENTS if tries_all else _GUESSES)

        first_anomalies: list[Anomaly] = []
        for writers in assignments:
            is_first = not first_anomalies
            if not is_first:
                facts = observe(self.columns, self.model, dict(zip(facts.unclear, writers, strict=True)))
            anomalies = self._judge(facts)
            if anomalies is None:
                return  # the history is valid, or the search ran into a limit; `_judge` has recorded which
            if is_first:
                # The likeliest assignment has failed. Before we try the other assignments, we search for a serial
                # order, because that search does not need to know which write each read saw.
                if assignment_count > 1 and self._is_decided_serially(facts, anomalies):
                    return
                first_anomalies = anomalies
            if self.limits.left_s() <= 0:
                tries_all = False
                break

        # The history is invalid only if every assignment has failed. The anomalies of the likeliest are then reported.
        if tries_all:
            self.outcome.found += first_anomalies
        else:
            self.outcome.unknown.append(
                "values were written more than once, and there are too many ways to tell who wrote what was read;"
                " give every write a value of its own"
            )

    def _fits(self, bytes_per_transaction: int) -> bool:
        """Return whether the history fits into the memory limit. If not, record a reason for an unknown verdict."""
        columns = self.columns
        limit = self.limits.memory_bytes
        needed = columns.nbytes + columns.transactions * bytes_per_transaction
        if needed > limit:
            self.outcome.unknown = [
                f"{columns.transactions} transactions need up to {needed:,} bytes; the limit is {limit:,}"
            ]
        return needed <= limit

    def _judge(self, facts: Facts) -> list[Anomaly] | None:
        """Search for an order that the model allows, and return the anomalies that rule one out.

        If an order is found, or the search cannot decide, record that in `self.outcome` and return None.
        """
        if facts.anomalies:
            return facts.anomalies

        if self.model.rule == "consistent-view":
            # An order that satisfies the stronger snapshot isolation is faster to find, and usually there is one.
            # `run` returns [] if it has found an order, and None if its half of the time ran out.
            stronger = replace(facts, model=Model("snapshot-isolation"))
            search = OrderSearch(stronger, Limits.of(self.limits.left_s() / 2).left_s)
            if search.run() == []:
                self._conclude(facts, search.order())
                return None

        search = OrderSearch(facts, self.limits.left_s)
        # `cycles` is empty if there is an order, and None if the time ran out.
        cycles = search.run()
        if cycles is None:
            self.outcome.unknown.append(
                "the time ran out while the order of some writes was still open; a larger budget may help"
            )
            return None

        if not cycles and self.model.rule == "causal":
            # Causal consistency adds dependencies, which can be computed only once the transactions are in order.
            causes = Causes(facts, search.sessions())
            order = [transaction for transaction, is_commit in search.order() if is_commit]
            try:
                causal_cycles = search.require(
                    causes.steps(order, self.limits.left_s, self.limits.memory_bytes)
                )
            except TooLargeError as error:
                self.outcome.unknown.append(str(error))
                return None
            cycles = list(map(causes.explained, causal_cycles))

        if cycles:
            return [
                Anomaly(
                    name_of(cycle, self.model.rule),
                    cycle_in_words(self.columns, cycle),
                    tuple(
                        op_of(self.columns, transaction) for transaction in self._involved_transactions(cycle)
                    ),
                    # A proof by cases has no single cycle to show.
                    cycle=() if cycle.cases else dependencies(self.columns, cycle.steps),
                )
                for cycle in cycles
            ]
        self._conclude(facts, search.order())
        return None

    def _is_decided_serially(self, facts: Facts, anomalies: list[Anomaly]) -> bool:
        """Search for a serial order without assuming which write each read saw. Return whether this gave a verdict.

        anomalies: the anomalies that were found by assuming that each read saw its most likely writer, if there is one
        """
        columns = self.columns
        # The search respects real time, so it needs the invocations. In a history without them, `invoked` is -1.
        lacks_real_time = min(columns.plain.invoked, default=0) < 0
        # The search gives only an order, and not the write that each read saw. For models weaker than snapshot
        # isolation, `verify` needs those writes, so it could not confirm the order.
        if not self.model.includes("snapshot-isolation") or lacks_real_time:
            return False

        limits = Limits.of(self.limits.left_s() / 2, self.limits.memory_bytes)
        decision = search_serial_order(columns, limits)
        if decision.order is not None:
            self._conclude(facts, _starts_and_commits(decision.order))
            return True

        # If no serial order respects real time, that refutes strict serializability, but no weaker model. The search
        # finds no cycle that could be shown, so the violation is reported only if `anomalies` can stand for it.
        if anomalies and decision.validity is Validity.NO and self.model == model_of("strict-serializable"):
            self.outcome.found += anomalies
            return True
        return False

    def _involved_transactions(self, cycle: Cycle) -> list[int]:
        """Return the transactions to report for a cycle.

        These are the transactions on the cycle, the readers that caused its VIEW dependencies, and the transactions on
        the causal paths to those readers.
        """
        readers = [self.columns.transaction_of(step.read) for step in cycle.steps if step.relation == VIEW]
        causes = [cause.source for step in cycle.steps for cause in step.via]
        return list(dict.fromkeys([*cycle.transactions(), *causes, *readers]))

    def _conclude(self, facts: Facts, order: list[tuple[int, bool]]) -> None:
        """Verify the order that was found and record it, unless the history is vacuous."""
        self.outcome.vacuous += self._vacuous()
        if self.outcome.vacuous:
            return
        if self.prove:
            writer_of = {read.op: read.writer for reads in facts.reads.values() for read in reads}
            try:
                verify(self.columns, self.model, order, writer_of)
            except WrongOrderError as error:
                self.outcome.unknown.append(f"an order was found, but its check failed: {error}")
                return
        self._certify(order)

    def _certify(self, order: list[tuple[int, bool]]) -> None:
        """Store the order of the transactions in the evidence as a certificate, unless the order is too long.

        order: pairs (transaction, is_commit), where False stands for the transaction's start
        """
        columns = self.columns
        certificate: dict[str, Any] = {"verified": self.prove}
        commits = [transaction for transaction, is_commit in order if is_commit]
        if len(commits) > _MAX_ORDER_SHOWN:
            certificate["order"] = "too long to be shown"
        elif self.model.rule == "snapshot-isolation":
            certificate["starts_and_commits"] = [
                ["commit" if is_commit else "start", op_of(columns, transaction)]
                for transaction, is_commit in order
            ]
        elif self.model.rule == "serializable":
            certificate["serial_order"] = [op_of(columns, transaction) for transaction in commits]
        else:
            certificate["version_order"] = self._versions(commits)
        self.outcome.evidence["certificate"] = certificate

    def _versions(self, commits: list[int]) -> list[list[Any]]:
        """Return [key, values] for each key. The values are those written to the key, in the order of `commits`."""
        columns = self.columns
        written: dict[int, list[Any]] = {}
        for transaction in commits:
            for op in columns.micro_ops(transaction):
                if columns.f[op] != READ:
                    key = int(columns.key[op])
                    written.setdefault(key, []).append(columns.value_name(int(columns.version[op]), key))
        return [[columns.key_name(key), values] for key, values in written.items()]

    def _vacuous(self) -> list[str]:
        """Return a list with the reason why the history could not have shown an anomaly, or an empty list."""
        plain = self.columns.plain
        written_keys: set[int] = set()
        read_keys: set[int] = set()
        for transaction, status in enumerate(plain.status):
            for op in self.columns.micro_ops(transaction):
                if plain.f[op] != READ and status != FAIL:
                    written_keys.add(plain.key[op])
                elif plain.f[op] == READ and status == OK:
                    read_keys.add(plain.key[op])
            # As soon as one key was both written and read, a wrong result was possible.
            if not read_keys.isdisjoint(written_keys):
                return []

        if not read_keys:
            return ["no read was answered, so nothing could have looked wrong"]
        # If the model also orders by time, then a transaction that returned before another was invoked is a constraint
        # that could have been violated.
        if self.model.time and min(plain.returned) < max(plain.invoked):
            return []
        return ["no committed transaction wrote a key that was read, so no order could be wrong"]
