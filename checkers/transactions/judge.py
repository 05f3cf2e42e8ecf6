"""Computes the verdict for a history of transactions."""

from __future__ import annotations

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
from crosswind.checkers.transactions.search import Search
from crosswind.checkers.transactions.serial import serial_order
from crosswind.checkers.transactions.verify import WrongOrderError, verify
from crosswind.checkers.transactions.words import cycle_in_words, dependencies, op_of
from crosswind.checkers.verdict import Anomaly, Dependency, Validity

# The most that judging needs besides the columns: that of plain Python, and that of compiled code for lists.
_BYTES_A_TRANSACTION = 1500
_COMPILED_BYTES_A_TRANSACTION = 200
# The longest order that a verdict shows.
_ORDER_SHOWN = 10_000
# From this many transactions on, an order of lists is first looked for with compiled code.
_MANY = 5_000
# Where values repeat, there may be several ways to tell who wrote what was read. Of more than _WAYS, only the
# likeliest are tried.
_WAYS = 10_000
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
        _Judge(columns, model, limits, outcome, prove).run()
    return outcome


@dataclass
class _Judge:
    columns: TransactionColumns
    model: Model
    limits: Limits
    outcome: Outcome
    prove: bool

    def run(self) -> None:
        c = self.columns
        many = c.kind == "list-append" and c.transactions >= _MANY and len(c.elements) > 0
        if many and self._fits(_COMPILED_BYTES_A_TRANSACTION):
            serial = serial_order(c, self.prove)
            if serial is not None:
                shown_order = serial[: _ORDER_SHOWN + 1].tolist()
                self._certify([(t, committed) for t in shown_order for committed in (False, True)])
                return
        if not self._fits(_BYTES_A_TRANSACTION):
            return
        facts = observe(self.columns, self.model)
        if facts.unknown:
            self.outcome.found += [each for each in facts.anomalies if each.kind in ("garbage-read", "G1a")]
            if self.outcome.found or not self._is_decided_serially(facts, []):
                self.outcome.unknown.append(facts.unknown)
            return
        # Only an intermediate read depends on who wrote what was read.
        certain = [each for each in facts.anomalies if each.kind != "G1b"]
        if certain:
            self.outcome.found += facts.anomalies if not facts.unclear else certain
            return
        ways = prod(len(may) for may in facts.unclear.values())
        first: list[Anomaly] = []
        for writers in islice(product(*facts.unclear.values()), _WAYS if ways <= _WAYS else _GUESSES):
            if first:
                facts = observe(c, self.model, dict(zip(facts.unclear, writers, strict=True)))
            found = self._judge(facts)
            if found is None or (not first and ways > 1 and self._is_decided_serially(facts, found)):
                return
            first = first or found
            if self.limits.left_s() <= 0:
                break
        else:
            if ways <= _WAYS:
                self.outcome.found += first
                return
        self.outcome.unknown.append(
            "values were written more than once, and there are too many ways to tell who wrote what was read;"
            " give every write a value of its own"
        )

    def _fits(self, bytes_a_transaction: int) -> bool:
        """Return whether the history fits into the memory limit. If not, record a reason for an unknown verdict."""
        c = self.columns
        limit = self.limits.memory_bytes
        needed = c.nbytes + c.transactions * bytes_a_transaction
        if needed > limit:
            self.outcome.unknown = [
                f"{c.transactions} transactions need up to {needed:,} bytes; the limit is {limit:,}"
            ]
        return needed <= limit

    def _judge(self, facts: Facts) -> list[Anomaly] | None:
        """Search for an order that the model allows, and return the anomalies that rule one out.

        If an order is found, or the search cannot decide, record that in `self.outcome` and return None.
        """
        if facts.anomalies:
            return facts.anomalies
        if self.model.rule == "consistent-view":
            # An order of starts and commits is faster to find, and mostly there is one.
            stronger = replace(facts, model=Model("snapshot-isolation"))
            search = Search(stronger, Limits.of(self.limits.left_s() / 2).left_s)
            if search.run() == []:
                self._conclude(facts, search.order())
                return None
        search = Search(facts, self.limits.left_s)
        cycles = search.run()
        if cycles is None:
            self.outcome.unknown.append(
                "the time ran out while the order of some writes was still open; a larger budget may help"
            )
            return None
        if not cycles and self.model.rule == "causal":
            causes = Causes(facts, search.sessions())
            order = [t for t, committed in search.order() if committed]
            try:
                closed = search.require(causes.steps(order, self.limits.left_s, self.limits.memory_bytes))
            except TooLargeError as error:
                self.outcome.unknown.append(str(error))
                return None
            cycles = list(map(causes.explained, closed))
        if cycles:
            return [
                Anomaly(
                    name_of(cycle, self.model.rule),
                    cycle_in_words(self.columns, cycle),
                    tuple(op_of(self.columns, t) for t in self._concerned(cycle)),
                    cycle=() if cycle.cases else dependencies(self.columns, cycle.steps),
                )
                for cycle in cycles
            ]
        self._conclude(facts, search.order())
        return None

    def _is_decided_serially(self, facts: Facts, found: list[Anomaly]) -> bool:
        """Search for a serial order without assuming which write each read saw. Return whether this gave a verdict.

        found: the anomalies that were found by assuming that each read saw its most likely writer, if there is one
        """
        c = self.columns
        if not self.model.includes("snapshot-isolation") or min(c.plain.invoked) < 0:
            return False
        limits = Limits.of(self.limits.left_s() / 2, self.limits.memory_bytes)
        decision = search_serial_order(c, limits)
        if decision.order is not None:
            self._conclude(facts, [(t, committed) for t in decision.order for committed in (False, True)])
            return True
        if found and decision.validity is Validity.NO and self.model == model_of("strict-serializable"):
            self.outcome.found += found
            return True
        return False

    def _concerned(self, cycle: Cycle) -> list[int]:
        """Return the transactions to report for a cycle.

        These are the transactions on the cycle, the readers that caused its VIEW dependencies, and the transactions on
        the causal paths to those readers.
        """
        readers = [self.columns.transaction_of(step.read) for step in cycle.steps if step.relation == VIEW]
        causes = [cause.source for step in cycle.steps for cause in step.via]
        return list(dict.fromkeys([*cycle.transactions(), *causes, *readers]))

    def _conclude(self, facts: Facts, order: list[tuple[int, bool]]) -> None:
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
        c = self.columns
        certificate: dict[str, Any] = {"verified": self.prove}
        commits = [t for t, committed in order if committed]
        if len(commits) > _ORDER_SHOWN:
            certificate["order"] = "too long to be shown"
        elif self.model.rule == "snapshot-isolation":
            certificate["starts_and_commits"] = [
                ["commit" if committed else "start", op_of(c, t)] for t, committed in order
            ]
        elif self.model.rule == "serializable":
            certificate["serial_order"] = [op_of(c, t) for t in commits]
        else:
            certificate["version_order"] = self._versions(commits)
        self.outcome.evidence["certificate"] = certificate

    def _versions(self, commits: list[int]) -> list[list[Any]]:
        """Return [key, values] for each key. The values are those written to the key, in the order of `commits`."""
        c = self.columns
        written: dict[int, list[Any]] = {}
        for t in commits:
            for j in c.micro_ops(t):
                if c.f[j] != READ:
                    written.setdefault(int(c.key[j]), []).append(
                        c.value_name(int(c.version[j]), int(c.key[j]))
                    )
        return [[c.key_name(key), values] for key, values in written.items()]

    def _vacuous(self) -> list[str]:
        c = self.columns.plain
        written = {
            c.key[j]
            for t, status in enumerate(c.status)
            for j in (self.columns.micro_ops(t) if status != FAIL else ())
            if c.f[j] != READ
        }
        answered = False
        for t, status in enumerate(c.status):
            for j in self.columns.micro_ops(t) if status == OK else ():
                if c.f[j] == READ:
                    answered = True
                    if c.key[j] in written:
                        return []
        if not answered:
            return ["no read was answered, so nothing could have looked wrong"]
        if self.model.time and min(c.returned) < max(c.invoked):
            return []
        return ["no committed transaction wrote a key that was read, so no order could be wrong"]
