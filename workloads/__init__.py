"""Workloads: each generates client operations from a seed, and interprets their results.

workload.py has the interface, and each workload has its own file. own.py adapts a user-defined workload.
"""

from __future__ import annotations

from crosswind.workloads.append import Lists
from crosswind.workloads.bank import Banks
from crosswind.workloads.counter import Counters
from crosswind.workloads.jobs import Jobs
from crosswind.workloads.lock import Locks
from crosswind.workloads.log import Logs
from crosswind.workloads.phantom import Phantoms
from crosswind.workloads.queue import Queues
from crosswind.workloads.register import Registers
from crosswind.workloads.rw_register import RegisterTransactions
from crosswind.workloads.set import Sets
from crosswind.workloads.storage import Objects
from crosswind.workloads.txn import Transactions
from crosswind.workloads.unique_ids import UniqueIds
from crosswind.workloads.watch import Watches
from crosswind.workloads.workload import Workload

_ALL: tuple[type[Workload], ...] = (
    Lists,
    Registers,
    Objects,
    Sets,
    Counters,
    Queues,
    Locks,
    Banks,
    Transactions,
    RegisterTransactions,
    Phantoms,
    UniqueIds,
    Watches,
    Logs,
    Jobs,
)

# Each run creates its own workload object, with WORKLOADS[name]().
WORKLOADS: dict[str, type[Workload]] = {workload.name: workload for workload in _ALL}
# The workloads with transactions over several keys. Those that can show the most anomalies come first.
MULTI_KEY = ("txn", "rw-register", "bank", "phantom")
# The workloads that take --consistency.
TRANSACTIONAL = frozenset(
    name for name, workload in WORKLOADS.items() if issubclass(workload, Transactions | Phantoms)
)
