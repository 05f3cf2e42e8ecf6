"""What a schedule needs from the cluster and from the test."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, field

from crosswind.clusters.proxies.gate import AdvanceReport
from crosswind.harness.scripted.schedule.pauses import Pauses


@dataclass(frozen=True, slots=True)
class Stage:
    """The callbacks and the cluster data that a `Schedule` needs.

    advance: see Tapping.advance. steer: see Gate.steer
    start, is_in_sleep: callbacks that take the position of a function among the arguments of `together`
    roles: {node: role}
    alike: for each function, the position of the first identical function
    workers: the nodes without a port
    pause_s: how long a function, or a service that it calls, may pause between two requests
    pauses: where functions have paused in earlier orders. The schedule adds to these
    background: (role, statement) for what services send by themselves. These pass at once, and are no steps
    """

    advance: Callable[[list[int], bool, float], AdvanceReport]
    start: Callable[[int], Future[object]]
    is_in_sleep: Callable[[int], bool]
    alike: Sequence[int]
    roles: Mapping[str, str]
    workers: Sequence[str]
    hide: Callable[[str], str]
    pause_s: float = 0.0
    background: Collection[tuple[str, str]] = ()
    steer: Callable[[str, str], None] = lambda *_: None
    pauses: Pauses = field(default_factory=Pauses)
