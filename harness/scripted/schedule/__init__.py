"""Runs the actors of `together` one step at a time, in a given order.

A step is a request that the proxies hold (clusters/proxies/gate.py). Only one actor runs at a time, so a new request
belongs to the actor that ran last, whichever connection it arrives on.

A reply is a separate step if it is slow. It is also a separate step if its request to Redis or PostgreSQL woke a
worker, because the worker may act before the reply arrives. A function's start and a pushed message are separate
steps only where the order has a mark for that, so an order without marks keeps its meaning.

After each step, the schedule waits until the databases have answered and all threads of the test and of the roles are
asleep. At that point, each actor has its next step ready, has ended, or is waiting in one of these ways:

- for a lock in PostgreSQL, if pg_blocking_pids names another connection through the proxies;
- for a lock in MySQL or MariaDB, if InnoDB's status or the process list says so. If a server refuses these queries,
  a lock wait is guessed after 0.5 s;
- in a blocking command of Redis, if no reply has come after two pings;
- by polling (polling.py);
- in time.sleep, for up to 10 s, if the kernel reports this for the thread of a sync function;
- for a lock that PostgreSQL says is held by a connection that passes no proxy. This is a guess, made after 0.5 s;
- for anything else, such as a lock in its process or a pool. This is guessed once the actor is silent for 0.25 s longer
  than it is known to pause at that place (pauses.py), or after 3 s for a slow statement.

`choosing.py` decides who goes next, `driver.py` releases requests and waits, and `ledger.py` knows whose request is
whose. `trace.py` has the record of a run, to which `remarks.py` adds what could not be tried.
"""

from crosswind.harness.scripted.schedule.choosing import MOST_POLLS, MOST_STEPS, POLLING_S, Schedule
from crosswind.harness.scripted.schedule.driver import BUSY_S, PATIENCE_S, RESTLESS_S, TIMER_S
from crosswind.harness.scripted.schedule.pauses import Pauses
from crosswind.harness.scripted.schedule.stage import Stage
from crosswind.harness.scripted.schedule.trace import NAMES, Choice, Sleeper, Trace

__all__ = [
    "BUSY_S",
    "MOST_POLLS",
    "MOST_STEPS",
    "NAMES",
    "PATIENCE_S",
    "POLLING_S",
    "RESTLESS_S",
    "TIMER_S",
    "Choice",
    "Pauses",
    "Schedule",
    "Sleeper",
    "Stage",
    "Trace",
]
