"""Exceptions for invalid user input. Each is shown as a one-line message."""

from __future__ import annotations

from collections.abc import Collection
from difflib import get_close_matches


class PlanError(ValueError):
    """Raised if the arguments ask for something that cannot run, such as a fault that the system does not support.

    The message says what is wrong and what was expected.

        with pytest.raises(crosswind.PlanError, match="did you mean partition"):
            crosswind.run("etcd", nemesis="partiton")
    """

    _reason: str | None = None

    @classmethod
    def about(cls, option: str, reason: str) -> PlanError:
        """Return an error whose message begins with the option to blame, such as "--nemesis=kill"."""
        error = cls(f"{option}: {reason}")
        error._reason = reason
        return error

    @property
    def reason(self) -> str:
        """Return the message without the option that it begins with."""
        return str(self) if self._reason is None else self._reason


class ExecutorError(Exception):
    """Raised if no process or worker can run the sweep. The message says why, and what to do."""


class RehearsalError(Exception):
    """Raised if an operation does not succeed even without faults, so that a run could show nothing.

    Each run tries every operation before its load begins. The cause is usually a mistake in the client.

        class Client:
            def write(self, key, value):
                self.http.put(f"/wrong/{key}", value).raise_for_status()  # always fails, so no run begins
    """


class SharedDataError(RehearsalError):
    """Raised if a client uses the same data for two workloads, so that they cannot be in the same run."""

    def __init__(self, message: str, workloads: tuple[str, ...] = ()) -> None:
        super().__init__(message)
        self.workloads = workloads


class MalformedStateError(RehearsalError):
    """Raised if the class's `state` returns something else than an index and data."""


class LeftoversError(RehearsalError):
    """Raised if the system holds data of a workload before any client of the run has written."""


def known(what: str, name: str, registry: Collection[str]) -> None:
    """Raise PlanError unless the registry has the name."""
    if name not in registry:
        similar = get_close_matches(name, registry, n=1)
        hint = f"; did you mean {similar[0]}?" if similar else ""
        raise PlanError(f"--{what}={name}: no such {what}; there are: {', '.join(registry)}{hint}")
