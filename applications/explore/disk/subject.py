"""The interface for the target of disk faults: servers (servers.py) or a short-lived program (command.py)."""

from __future__ import annotations

import sys
from collections.abc import Collection
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from random import Random
from typing import Protocol

from crosswind.applications.results.result import THE_END
from crosswind.clusters.disks import control
from crosswind.clusters.disks.disk import Disk
from crosswind.clusters.disks.states import NOTHING, State

# How long a program runs on while its disk stands still: it may acknowledge what it has not written.
RUNS_ON_S = 0.05
_DRAWN_FROM = 20
_REFUSAL = "operation not supported"


@dataclass(slots=True)
class Crash:
    """A fault that is injected before the `nth` occurrence of disk call `call` on `node`, or at THE_END.

    state:       for a power failure, the unsynced changes that reached the disk
    keeps_names: whether to use a state in which the journal reached the disk completely
    torn:        a random seed. If it is set, a crash state is generated from it and used instead of `state`

    These fields are set after the run:
    hit:         whether the fault was triggered
    lost:        whether there were unsynced changes
    lost_power:  whether the disk was put into the crash state
    words:       a description of the crash state
    overtakers:  the positions of the changes that reached the disk although an earlier change did not
    unsynced:    the first word of the description of each unsynced change
    """

    fault: str
    node: str
    call: str
    nth: int
    keeps_names: bool = False
    torn: int | None = None
    hit: bool = False
    lost: bool = False
    state: State = NOTHING
    lost_power: bool = field(default=False, init=False)
    words: str = field(default="", init=False)
    overtakers: list[int] = field(default_factory=list, init=False)
    unsynced: list[str] = field(default_factory=list, init=False)

    def prepare(self, disk: Disk) -> None:
        """Before a power failure, have the disk record the changes from which its crash states are built."""
        if self.fault == "power-off":
            control.ask(disk.path, "follow")

    def enter(self, disk: Disk) -> None:
        """Put a disk into the crash state that this object describes, after a power failure."""
        if self.torn is not None:
            # `torn` is not a flag but a random seed. List the possible crash states, and draw one with that seed.
            seed = str(self.torn)
            raw_states, _, _ = control.ask(
                disk.path, "crash_states", most=_DRAWN_FROM, seed=seed, displace=False
            )
            states = [State(*raw_state) for raw_state in raw_states]
            # A seed must draw the same state in every release, and early releases had no states with zeroed blocks.
            # With `displace=False`, the disk adds such states to its sample and drops no other state for them.
            # Removing them here therefore leaves the list that the early releases drew from.
            original_states = [state for state in states if not state.zeros]
            self.state = Random(self.torn).choice(original_states)
        if self.keeps_names:
            # All changes to the journal, which holds the files' names, have reached the disk.
            self.state = self.state._replace(journal=sys.maxsize)
        control.ask(disk.path, "enter", state=self.state)
        # `words` is the description of the crash state. The class's docstring explains the other two fields.
        self.words, self.overtakers, self.unsynced = control.ask(disk.path, "describe", state=self.state)
        self.lost_power = True
        self.lost = bool(self.unsynced)

    @property
    def points(self) -> list[str]:
        return [] if self.call == THE_END else [self.call]


def limit_notes(lacked: Collection[str], said: str) -> list[str]:
    """Return a note for a failure if the program used an operation that Crosswind's disk does not support.

    said: the error and the program's output. This text is also searched for unsupported operations, since the
        kernel rejects some calls before they reach the disk
    """
    if not lacked and _REFUSAL not in said.lower():
        return []
    unsupported = ", ".join(sorted(lacked)) or f'every call, and the program got "{_REFUSAL}"'
    return [f"this may be a limit of Crosswind and no bug: its disk does not support {unsupported}"]


class Refused(Exception):
    """A server did not start again after the fault."""


class Subject(Protocol):
    """The program or servers under test, running on fresh disks. A scenario uses them as its `app`."""

    @property
    def disks(self) -> dict[str, Disk]: ...

    def output(self, name: str) -> str: ...

    def calls(self, wait_s: float) -> dict[str, list[str]]:
        """Return the disk calls that each node made before the fault.

        wait_s: how long to wait for late calls
        """

    def crashing(self, crash: Crash | None, wait_s: float) -> AbstractContextManager[None]:
        """Return a context manager that injects the crash while the scenario runs inside it.

        The check can run once the block has ended. Raises Refused if a server does not restart.
        """
