"""The declaration with which a system's class has its Raft messages recorded and checked."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field
from pathlib import Path
from types import ModuleType
from typing import Any, Protocol

Schema = str | Path | ModuleType
Translate = Callable[[str, dict[str, Any]], Mapping[str, Any] | Sequence[Mapping[str, Any]] | None]


class Readable(Protocol):
    """One direction of a connection. If bytes are still missing, the function that reads is called again later."""

    is_reply: bool

    def read(self, size: int) -> bytes: ...

    def readline(self) -> bytes: ...


@dataclass(frozen=True)
class Raft:
    """Says that the nodes speak Raft, so that Crosswind checks their messages against Raft's rules.

        class MyStore(crosswind.System):
            raft = crosswind.Raft("raft.proto")

    proto:         for gRPC: a .proto file beside the class's file, a module that protoc has generated, or a list
    fields:        corrects the mapping: {your field: the paper's field, or None to ignore it}
    calls:         corrects the mapping: {your call: the paper's call, or None to ignore it}. `*` matches any text
    translate:     gets a call's name and its fields, and returns the paper's fields: a dict, a list of these, or None.
                   Several functions in a list apply in turn
    operation:     gets an entry's fields, and returns the Client's method and its arguments, or None
    decode:        for another format: reads one message, and returns its fields, or None if it is not Raft's.
                   The field "call" may name the paper's call, and "request_id" pairs a reply with its request
    in_order:      whether each request on a stream gets one reply, in the order of the requests.
                   A violation that depends on this claim is undecided
    duplex:        whether both ends of a connection send requests, so that a reply is known only by its fields
    port:          the name of the only port that carries Raft. By default all traffic between nodes is read
    voters:        the nodes that vote, if there are others, such as learners
    fixed_members: False if the system changes its voters by itself, for example because nodes join one by one
    pre_vote:      promises that a node which was cut off leaves the leader alone when it returns
    check_quorum:  promises that a leader which hears no majority steps down
    group:         the id of the Raft group to judge, if the nodes run several
    """

    proto: Schema | Sequence[Schema] = ()
    _: KW_ONLY
    fields: Mapping[str, str | None] = field(default_factory=dict)
    calls: Mapping[str, str | None] = field(default_factory=dict)
    operation: Callable[[dict[str, Any]], Sequence[object] | None] | None = None
    decode: Callable[[Readable], Mapping[str, Any] | None] | None = None
    in_order: bool = False
    port: str | None = None
    voters: Sequence[str] | None = None
    fixed_members: bool = True
    duplex: bool = False
    translate: Translate | Sequence[Translate] | None = None
    group: int | str | bytes | None = None
    pre_vote: bool = False
    check_quorum: bool = False


class OptionalRaft(Raft):
    """The `raft` of an included system that has other uses too. It applies only to the runs that suit a recording.

    A user's subclass does not inherit it, since that may, for example, turn TLS on.
    """
