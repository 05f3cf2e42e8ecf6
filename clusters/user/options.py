"""Reads the options of a system class, validates them, and fills in the defaults."""

from __future__ import annotations

from dataclasses import dataclass
from functools import cache
from pkgutil import resolve_name
from typing import Any

from crosswind.clusters.errors import ClusterError
from crosswind.system.description import Description

AT_LEAST_ONCE = "at-least-once"
EXACTLY_ONCE = "exactly-once"
DELIVERIES = ("at-most-once", AT_LEAST_ONCE, EXACTLY_ONCE)
CATCH_UP_S = 15.0
TIMEOUT_S = 2.0


@dataclass(frozen=True, slots=True)
class Options:
    """The options of a system, as listed in docs/reference/system-class.md. None means that an option is not set."""

    failover_s: float | None
    start_s: float | None
    timeout_s: float
    catch_up_s: float
    delivery: str | None
    consistency: str | None
    _uncertain: tuple[type[Exception] | str, ...]
    _failed: tuple[type[Exception] | str, ...]
    not_promised: tuple[str, ...] = ()
    competing_consumers: bool = False
    stale_reads: bool = False

    @classmethod
    def of(cls, system: Any) -> Options:
        """Read and check the options of a system's class, object or description. Raises ClusterError."""
        description = Description.of(system)
        failover_s = _seconds("failover_s", description.failover_s, max_s=600)
        if failover_s is None:  # Take the longest failover of the roles.
            of_roles = [
                _seconds("failover_s", part.failover_s, max_s=600) for part in description.parts.values()
            ]
            failover_s = max((seconds for seconds in of_roles if seconds is not None), default=None)
        if failover_s is None and description.has_leaders:
            raise ClusterError(
                f"failover_s is None; a system with `{'raft' if description.raft else 'leads'}` needs the seconds from"
                " a leader's failure to the next leader, such as failover_s = 2.0"
            )

        delivery = description.delivery
        consistency = description.consistency
        if delivery not in (None, *DELIVERIES):
            raise ClusterError(f"delivery is {delivery!r}; expected {' or '.join(map(repr, DELIVERIES))}")
        if isinstance(consistency, list | tuple):
            consistency = ",".join(map(str, consistency))
        # Unless the user says otherwise, a node gets the time of five failovers to catch up, and at least CATCH_UP_S.
        default_catch_up_s = max(CATCH_UP_S, 5 * (failover_s or 0))

        return cls(
            failover_s=failover_s,
            start_s=_seconds("start_s", description.start_s),
            timeout_s=_seconds("timeout_s", description.timeout_s) or TIMEOUT_S,
            catch_up_s=_seconds("catch_up_s", description.catch_up_s) or default_catch_up_s,
            delivery=delivery,
            consistency=None if consistency is None else str(consistency),
            _uncertain=_exceptions("uncertain", description.uncertain),
            _failed=_exceptions("failed", description.failed),
            not_promised=_not_promised(description.not_promised),
            competing_consumers=_switch("competing_consumers", description.competing_consumers),
            stale_reads=_switch("stale_reads", description.stale_reads),
        )

    @property
    def uncertain(self) -> tuple[type[Exception], ...]:
        return _imported("uncertain", self._uncertain)

    @property
    def failed(self) -> tuple[type[Exception], ...]:
        return _imported("failed", self._failed)

    def check_exceptions(self) -> None:
        """Import the exceptions that are given by name. Raises ClusterError."""
        _ = self.uncertain, self.failed

    @property
    def settle_s(self) -> float:
        """Return how long the system's `settled` may take to become true."""
        return 4 * self.catch_up_s

    def timeout_of(self, method: str) -> float:
        """Return the timeout for a method of the client.

        A dequeue that has timed out could still acknowledge an element, which would then look lost. So if the queue
        promises to lose nothing, the timeout of a dequeue is longer than the longest fault.
        """
        if method == "dequeue" and self.delivery in (AT_LEAST_ONCE, EXACTLY_ONCE):
            return self.timeout_s + max(30.0, 20 * (self.failover_s or 0))
        return self.timeout_s


def _seconds(name: str, value: object, max_s: float = 3600) -> float | None:
    if value is None:
        return None
    if isinstance(value, bool) or not isinstance(value, (int, float)) or not 0 < value <= max_s:
        raise ClusterError(f"{name} is {value!r}; expected seconds, more than 0 and at most {max_s}")
    return float(value)


def _switch(name: str, value: object) -> bool:
    if not isinstance(value, bool):
        raise ClusterError(f"{name} is {value!r:.60}; expected True or False")
    return value


def _not_promised(value: Any) -> tuple[str, ...]:
    names = tuple(value) if isinstance(value, (tuple, list, set, frozenset)) else (value,)
    if not all(isinstance(name, str) for name in names):
        raise ClusterError(
            f'not_promised is {value!r}; expected faults, workloads or node counts, such as ("kill", "nodes=1")'
        )
    return names


def _exceptions(name: str, value: Any) -> tuple[type[Exception] | str, ...]:
    kinds = tuple(value) if isinstance(value, (tuple, list, set, frozenset)) else (value,)
    if not all(_is_exception(kind) or (isinstance(kind, str) and "." in kind) for kind in kinds):
        raise ClusterError(
            f"{name} is {value!r}; expected classes of exceptions, such as {name} = (MyDbError,)"
        )
    return kinds


@cache
def _imported(name: str, kinds: tuple[type[Exception] | str, ...]) -> tuple[type[Exception], ...]:
    """Return the exception classes, after importing those that are given by a name such as "mydb.Error".

    Names allow the user's file to load even if the library is not installed.
    name: the option that lists these classes, for error messages
    """
    classes = []
    for kind in kinds:
        try:
            classes.append(resolve_name(kind) if isinstance(kind, str) else kind)
        except (ImportError, AttributeError, ValueError) as error:
            reason = " ".join(str(error).split())
            raise ClusterError(f"{name} has {kind!r}: {reason}; correct the name, or install it") from None
        if not _is_exception(classes[-1]):
            raise ClusterError(f"{name} has {kind!r}; expected the name of a class of exceptions")
    return tuple(classes)


def _is_exception(kind: object) -> bool:
    return isinstance(kind, type) and issubclass(kind, BaseException)
