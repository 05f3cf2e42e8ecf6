"""The optional attributes of a system's class, checked and with their defaults."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.user.layout import has_leaders, parts_of

AT_LEAST_ONCE = "at-least-once"
DELIVERIES = ("at-most-once", AT_LEAST_ONCE)
CATCH_UP_S = 15.0
TIMEOUT_S = 2.0


@dataclass(frozen=True, slots=True)
class Options:
    """What docs/your-system.md describes under these names. None: the system does not say."""

    failover_s: float | None
    start_s: float | None
    timeout_s: float
    catch_up_s: float
    delivery: str | None
    consistency: str | None
    uncertain: tuple[type[Exception], ...]
    failed: tuple[type[Exception], ...]

    @classmethod
    def of(cls, system: Any) -> Options:
        """Read them from a class or an object. Raises ClusterError."""
        failover_s = _seconds(system, "failover_s", most=600)
        parts = parts_of(system).values()
        failover_s = failover_s or max(
            filter(None, (_seconds(part, "failover_s", 600) for part in parts)), default=None
        )
        if failover_s is None and has_leaders(system):
            raise ClusterError(
                "failover_s is None; a system with `leads` needs the seconds from a leader's failure to the next"
                " leader, such as failover_s = 2.0"
            )
        delivery = getattr(system, "delivery", None)
        if delivery not in (None, *DELIVERIES):
            raise ClusterError(f"delivery is {delivery!r}; expected {' or '.join(map(repr, DELIVERIES))}")
        return cls(
            failover_s=failover_s,
            start_s=_seconds(system, "start_s"),
            timeout_s=_seconds(system, "timeout_s") or TIMEOUT_S,
            catch_up_s=_seconds(system, "catch_up_s") or max(CATCH_UP_S, 5 * (failover_s or 0)),
            delivery=delivery,
            consistency=getattr(system, "consistency", None),
            uncertain=_exceptions(system, "uncertain"),
            failed=_exceptions(system, "failed"),
        )

    def timeout_of(self, method: str) -> float:
        """Return how long to wait for a client's method.

        A dequeue that the harness gave up on could still acknowledge an element, which would then look lost. So
        where no loss is excused, a dequeue outlasts the longest fault.
        """
        if method == "dequeue" and self.delivery == AT_LEAST_ONCE:
            return self.timeout_s + max(30.0, 20 * (self.failover_s or 0))
        return self.timeout_s


def _seconds(system: Any, name: str, most: float = 3600) -> float | None:
    value = getattr(system, name, None)
    if value is None:
        return None
    if isinstance(value, bool) or not isinstance(value, (int, float)) or not 0 < value <= most:
        raise ClusterError(f"{name} is {value!r}; expected seconds, more than 0 and up to {most}")
    return float(value)


def _exceptions(system: Any, name: str) -> tuple[type[Exception], ...]:
    value = getattr(system, name, ())
    kinds = tuple(value) if isinstance(value, (tuple, list, set, frozenset)) else (value,)
    if not all(isinstance(kind, type) and issubclass(kind, BaseException) for kind in kinds):
        raise ClusterError(
            f"{name} is {value!r}; expected classes of exceptions, such as {name} = (MyDbError,)"
        )
    return kinds
