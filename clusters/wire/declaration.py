"""Checks a class's `raft`, and prepares its decoder."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from types import ModuleType

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.wire.decoders.call import Decoder
from crosswind.clusters.wire.decoders.detect import AnyFormat
from crosswind.clusters.wire.decoders.function import ByFunction
from crosswind.clusters.wire.vocabulary import CALLS, FIELDS
from crosswind.system.raft import Raft, Translate


@dataclass(frozen=True)
class Declaration:
    """A `Raft` that has been checked against a cluster.

    ports: {node that speaks Raft: the port on which it does, or None for any}
    roles: {node: its role}
    translations: the functions of `translate`, in their order
    port_names: {(node, a port's number): its name}
    """

    raft: Raft
    voters: tuple[str, ...]
    ports: Mapping[str, int | None]
    new_decoder: Callable[[], Decoder]
    roles: Mapping[str, str] = field(default_factory=dict)
    translations: Sequence[Translate] = ()
    port_names: Mapping[tuple[str, int], str] = field(default_factory=dict)

    @classmethod
    def of(
        cls,
        raft: Raft,
        ports: Mapping[str, Mapping[str, int]],
        owner: type,
        roles: Mapping[str, str] | None = None,
    ) -> Declaration:
        """Check the arguments. Raises ClusterError.

        ports: {node: {port's name: number}}
        owner: the class, beside whose file a .proto file is
        """
        _check_corrections("fields", raft.fields, sorted({name for kind in FIELDS.values() for name in kind}))
        _check_corrections("calls", raft.calls, CALLS)
        _check_function("operation", raft.operation, "an entry")
        _check_function("decode", raft.decode, "a stream")
        translations = _translations_of(raft)
        for argument, promise in (("pre_vote", raft.pre_vote), ("check_quorum", raft.check_quorum)):
            if not isinstance(promise, bool):
                raise ClusterError(f"Raft: {argument} is {promise!r:.60}; expected True or False")
        if not isinstance(raft.group, int | str | bytes | None):
            raise ClusterError(
                f"Raft: group is {raft.group!r:.60}; expected one id: a number, a text or bytes"
            )
        if raft.duplex and raft.in_order:
            raise ClusterError("Raft: `duplex` pairs no reply with a request; give either it or `in_order`")

        raft_ports: dict[str, int | None] = dict.fromkeys(ports)
        if raft.port is not None:
            names = sorted({name for by_name in ports.values() for name in by_name})
            if raft.port not in names:
                raise ClusterError(f"Raft: port is {raft.port!r}; expected one of {', '.join(names)}")
            raft_ports = {node: by_name[raft.port] for node, by_name in ports.items() if raft.port in by_name}

        nodes = list(raft_ports)
        voters = nodes if raft.voters is None else raft.voters
        if not (isinstance(voters, list | tuple) and voters and all(node in nodes for node in voters)):
            raise ClusterError(f"Raft: voters is {voters!r}; expected a tuple of some of {', '.join(nodes)}")
        return cls(
            raft,
            tuple(dict.fromkeys(voters)),
            raft_ports,
            _decoder_factory(raft, owner),
            roles or {},
            translations,
            {(node, number): name for node, by_name in ports.items() for name, number in by_name.items()},
        )


def _check_corrections(argument: str, corrections: object, known: Collection[str]) -> None:
    if not isinstance(corrections, Mapping) or not all(isinstance(name, str) for name in corrections):
        raise ClusterError(
            f"Raft: {argument} is {corrections!r:.60}; expected {{your name: the paper's name}}"
        )
    for theirs, ours in corrections.items():
        if ours is not None and ours not in known:
            raise ClusterError(
                f"Raft: {argument} maps your {theirs!r} to {ours!r}; expected None or one of {', '.join(known)}"
            )


def _check_function(argument: str, function: object, takes: str) -> None:
    if function is not None and not callable(function):
        raise ClusterError(f"Raft: {argument} is {function!r:.60}; expected a function that takes {takes}")


def _translations_of(raft: Raft) -> list[Translate]:
    given = raft.translate if isinstance(raft.translate, Sequence) else [raft.translate]
    functions = [function for function in given if function is not None]
    if isinstance(raft.translate, str) or not all(map(callable, functions)):
        raise ClusterError(
            f"Raft: translate is {raft.translate!r:.60}; expected a function that takes a call's name and its fields"
        )
    return functions


def _decoder_factory(raft: Raft, owner: type) -> Callable[[], Decoder]:
    if raft.decode and raft.proto:
        raise ClusterError(
            "Raft: `decode` replaces the decoder of gRPC; to convert the fields of a .proto, use `translate`"
        )
    if raft.decode:
        return partial(ByFunction, raft.decode)
    if not raft.proto:
        return partial(AnyFormat, {})

    from crosswind.clusters.wire.decoders import protos

    methods: dict[str, protos.Method] = {}
    for schema in raft.proto if isinstance(raft.proto, list | tuple) else [raft.proto]:
        if isinstance(schema, ModuleType):
            methods |= protos.load(schema)
        elif isinstance(schema, str | Path):
            methods |= protos.load(Path(inspect.getfile(owner)).parent / schema)
        else:
            raise ClusterError(f"Raft: got {schema!r:.60}; expected a .proto file or a generated module")
    return partial(AnyFormat, methods)
