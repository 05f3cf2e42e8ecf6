"""The record of one message in the log of exchanges, which taps.py writes and traps.py reads."""

from __future__ import annotations

from typing import NotRequired, TypedDict


class LogEntry(TypedDict):
    """A request or a reply in the log of exchanges. The fields without a comment are those of its Exchange."""

    index: int  # its position in the log
    time_s: float  # CLOCK_MONOTONIC
    source: str  # the caller
    target: str  # the server
    side: str  # "request", "reply", or "sent" for the moment after a message that gets no reply
    label: str | None
    number: int
    protocol: str
    routine: bool
    fault: str | None  # the kind of the trap that has fired here
    harmless: bool
    content: int  # a hash of the server and the request, and of the reply if the exchange is harmless
    answer: int  # a hash of the reply
    one_way: bool  # also true for a pushed message
    error: str  # the name of the transient error that a fault could inject here
    problem: str
    note: str
    statement: str
    server_error: str
    mail: str
    stack: str
    then_idle: NotRequired[bool]  # whether the connection has no request in flight after this reply
