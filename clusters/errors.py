"""The errors of clusters."""

from __future__ import annotations


class ClusterError(Exception):
    """The cluster cannot do what was asked. The message says what went wrong and what to do."""


class HelperFailed(ClusterError):
    """A process of Crosswind's own, such as the supervisor, has met an error that it did not expect."""


class ClusterFailed(ClusterError):
    """A cluster that served has failed, and neither a fault nor, as far as is known, the system is to blame."""
