"""The errors of clusters."""

from __future__ import annotations


class ClusterError(Exception):
    """Raised if the nodes do not start, or if this machine does not allow what a fault needs.

    It says nothing about the system's guarantees. The message says what went wrong and what to do.

        with pytest.raises(crosswind.ClusterError), crosswind.start(api=crosswind.Program("false", port=8000)):
            pass
    """


class HelperFailed(ClusterError):
    """Raised if a Crosswind helper process, such as the supervisor, fails with an unexpected error."""


class RequestTimedOut(ClusterError):
    """Raised if a Crosswind helper process does not answer a request in time."""


class ClusterFailed(ClusterError):
    """Raised if a running cluster fails, and the cause appears to be neither a fault nor the system under test."""
