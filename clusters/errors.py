"""The errors of clusters."""

from __future__ import annotations


class ClusterError(Exception):
    """Raised if the nodes do not start, or if this machine does not allow what a fault needs.

    It says nothing about the system's guarantees. The message says what went wrong and what to do.

        with pytest.raises(crosswind.ClusterError), crosswind.start(api=crosswind.Program("false", port=8000)):
            pass
    """


class HelperFailed(ClusterError):
    """A process of Crosswind's own, such as the supervisor, has met an error that it did not expect."""


class ClusterFailed(ClusterError):
    """A cluster that served has failed, and neither a fault nor, as far as is known, the system is to blame."""
