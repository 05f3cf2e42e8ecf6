"""The errors of clusters."""

from __future__ import annotations


class ClusterError(Exception):
    """Raised if the nodes do not start, or if this machine does not allow what a fault needs.

    It says nothing about the system's guarantees. The message says what went wrong and what to do.

        with pytest.raises(crosswind.ClusterError), crosswind.start(api=crosswind.Program("false", port=8000)):
            pass
    """

    # The node whose exit the message reports, if it reports one.
    ended_node: str | None = None
    # The message without the name of the remote machine in front, if it is about such a machine.
    machine_problem: str | None = None


def node_ended(node: str, message: str) -> ClusterError:
    """Return an error whose message reports the exit of `node`."""
    error = ClusterError(message)
    error.ended_node = node
    return error


def machine_failed(machine: str, problem: str) -> ClusterError:
    """Return an error about a remote machine."""
    error = ClusterError(f"{machine}: {problem}")
    error.machine_problem = problem
    return error


class HelperFailed(ClusterError):
    """Raised if a Crosswind helper process, such as the supervisor, fails with an unexpected error."""


class RequestTimedOut(ClusterError):
    """Raised if a Crosswind helper process does not answer a request in time."""


class ClusterFailed(ClusterError):
    """Raised if a running cluster fails, and the cause appears to be neither a fault nor the system under test."""
