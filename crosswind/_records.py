"""The types of the records that clusters return, and that faults, checkers and reports read.

They are here because `clusters` and `nemesis` may not import each other. Each record is a plain dict of JSON values,
and is stored with the run.

This module is not sent to other machines or into containers, so `clusters` imports it only under TYPE_CHECKING.
"""

from __future__ import annotations

from typing import NotRequired, TypedDict


class NodeExit(TypedDict):
    """An exit of a process that the run did not ask for."""

    node: str
    time_ns: int
    code: int
    why: NotRequired[str]  # usually the last line of its log


class NodeStatus(TypedDict):
    """What a node of the orchestrator's control plane reports about itself."""

    node: str
    boot: int
    term: int
    role: str
    leader: str | None
    commit_index: int
    applied_index: int
    last_log_index: int


class ProcessReport(TypedDict, total=False):
    """A node's process after a pause, a kill, a stop or a start.

    Each method of the protocols in nemesis/nemesis.py says which keys it returns.
    """

    pid: int | None
    was_pid: int | None  # before a start
    state: str | None  # "T", "frozen" or "stopped" if it is paused
    gone: bool
    exit_code: int | None
    # After a loss of power.
    lost_bytes: int
    lost_files: int  # the files that lost bytes
    lost_entries: int  # the directory entries whose creation, change or removal was lost


class LinkReport(TypedDict, total=False):
    """What a cluster has measured on one directed link since a fault began. Any fault may add `doubt` or `proof`."""

    doubt: str  # why the counts prove nothing, for example because nodes bypass the link
    proof: object  # present if the user's proof command has confirmed the fault


class CutReport(LinkReport, total=False):
    """The traffic on a link that is cut, or on its opposite direction."""

    held_bytes: int
    passed_bytes: int
    passed_messages: int
    quiet_ms: int  # since the last message passed, or since the cut if none has passed


class DelayReport(LinkReport, total=False):
    """The round-trip time of a link before and after its delay changed. A time is None if there was no answer."""

    rtt_before_ms: float | None
    rtt_ms: float | None
    delayed_bytes: int  # of the system's own traffic; only if the system might bypass the link


class PacketReport(LinkReport, total=False):
    """The number of packets on a link, and how many of them each packet fault has affected."""

    packets: int
    dropped: int
    duplicated: int
    reordered: int
    corrupted: int
    queued: int  # had to wait for the rate limit


class CallReport(LinkReport, total=False):
    """How many connections, requests or replies a fault has affected on a link. Each fault has one counter."""

    reset_connections: int
    lost_replies: int
    closed_connections: int
    delayed_requests: int


class DiskReport(TypedDict, total=False):
    """How many writes and syncs a fault of a node's disk has affected."""

    slow_syncs: int
    refused: int


# By node.
ProcessReports = dict[str, ProcessReport]
DiskReports = dict[str, DiskReport]
# By link, such as "a->b".
CutReports = dict[str, CutReport]
DelayReports = dict[str, DelayReport]
PacketReports = dict[str, PacketReport]
CallReports = dict[str, CallReport]
