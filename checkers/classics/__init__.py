"""The simple checkers of Jepsen's standard workloads. Each is a pure function of the clients' history."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from crosswind.checkers.classics.bank import bank
from crosswind.checkers.classics.counter_bounds import counter_bounds
from crosswind.checkers.classics.counter_final import counter_final
from crosswind.checkers.classics.log import log
from crosswind.checkers.classics.long_fork import long_fork
from crosswind.checkers.classics.set_final import set_final
from crosswind.checkers.classics.set_full import set_full
from crosswind.checkers.classics.total_queue import total_queue
from crosswind.checkers.classics.unique_ids import unique_ids
from crosswind.checkers.classics.watch import watch
from crosswind.checkers.jobs.verdict import jobs
from crosswind.checkers.prepare.returns import (
    Returns,
    answer,
    field_of,
    micro_operations,
    nothing,
    query,
    unless_false,
)
from crosswind.checkers.verdict import Verdict


@dataclass(frozen=True, slots=True)
class Classic:
    """A checker for one of Jepsen's standard workloads, and the operations that it accepts.

    judge:    (history, **options) -> Verdict; raises HistoryError for a history of another workload
    commands: the operations whose value is an argument. Some clients record this argument only in the completion
    answers:  the names of all other operations. If this is empty, the checker ignores names and uses only values
    options:  the options from judging.OPTIONS that the checker accepts; each has a default
    returns:  maps each operation that has a result to a function that interprets the result of a client's method
    others:   the function that interprets the result of an operation that is not in `returns`
    """

    name: str
    summary: str
    judge: Callable[..., Verdict]
    commands: frozenset[str] = frozenset()
    answers: frozenset[str] = frozenset()
    options: tuple[str, ...] = ()
    returns: Mapping[str, Returns] = field(default_factory=dict, compare=False)
    others: Returns = nothing

    @property
    def functions(self) -> frozenset[str]:
        """Return the names of the operations that the checker accepts; an empty set if it ignores the names."""
        return self.commands | self.answers if self.answers else frozenset()


CLASSICS: dict[str, Classic] = {
    classic.name: classic
    for classic in (
        Classic(
            "set-final",
            "adds, then final reads that show all of them",
            set_final,
            commands=frozenset({"add", "broadcast", "remove"}),
            answers=frozenset({"read"}),
            options=("initial", "keyed"),
            returns={"read": query},
        ),
        Classic(
            "set-full",
            "every element of a set, over all reads",
            set_full,
            commands=frozenset({"add", "broadcast", "remove"}),
            answers=frozenset({"read"}),
            options=("initial", "keyed", "linearizable"),
            returns={"read": query},
        ),
        Classic(
            "counter-bounds",
            "reads between the sum that is certain and that is possible",
            counter_bounds,
            commands=frozenset({"add"}),
            answers=frozenset({"increment", "decrement", "read"}),
            options=("initial", "keyed"),
            returns={"read": query},
        ),
        Classic(
            "counter-final",
            "additions, then final reads that count all of them",
            counter_final,
            commands=frozenset({"add"}),
            answers=frozenset({"increment", "decrement", "read"}),
            options=("initial", "keyed"),
            returns={"read": query},
        ),
        Classic(
            "total-queue",
            "what goes in comes out, once",
            total_queue,
            commands=frozenset({"enqueue"}),
            answers=frozenset({"dequeue", "drain"}),
            options=("initial", "keyed", "at_least_once", "auto_ack"),
            returns={"dequeue": query, "drain": query},
        ),
        Classic(
            "log",
            "records sent to logs with offsets, and polled from them, as in Kafka",
            log,
            commands=frozenset({"send", "poll", "txn"}),
            options=("at_least_once", "competing_consumers"),
            returns=dict.fromkeys(("send", "poll", "txn"), micro_operations),
        ),
        Classic(
            "watch",
            "subscriptions deliver all published events, once and in order",
            watch,
            answers=frozenset({"publish", "poll"}),
            returns={"publish": answer, "poll": answer},
        ),
        Classic(
            "jobs",
            "accepted jobs end, with each record in their output once",
            jobs,
            answers=frozenset({"submit", "state", "output", "attempts", "list", "cancel", "submit-invalid"}),
            returns={
                "state": field_of("state"),
                "output": field_of("records"),
                "attempts": field_of("attempts"),
            },
        ),
        Classic(
            "unique-ids",
            "generated ids are all different",
            unique_ids,
            answers=frozenset({"generate"}),
            options=("keyed",),
            returns={"generate": query},
        ),
        Classic(
            "bank",
            "transfers keep the sum of all balances",
            bank,
            commands=frozenset({"transfer"}),
            answers=frozenset({"read"}),
            options=("initial", "keyed", "negative_balances"),
            returns={"read": query, "transfer": unless_false(nothing)},
        ),
        Classic(
            "long-fork",
            "no two reads see two writes in opposite orders",
            long_fork,
            commands=frozenset({"txn", "write", "read"}),
            others=micro_operations,
        ),
    )
}
