"""Loads the definitions of gRPC's methods, and parses their messages."""

from __future__ import annotations

import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Mapping, Sized
from functools import cache
from importlib.util import find_spec
from operator import attrgetter
from pathlib import Path
from types import ModuleType
from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.message import DecodeError, Message

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.wire.decoders.call import Unreadable


class Method:
    """A method of a gRPC service."""

    def __init__(self, descriptor: Any) -> None:
        self.has_many_replies: bool = descriptor.server_streaming
        self._name = descriptor.name
        self._request = message_factory.GetMessageClass(descriptor.input_type)
        self._reply = message_factory.GetMessageClass(descriptor.output_type)

    def parse(self, is_reply: bool, data: bytes) -> dict[str, Any]:
        try:
            return _fields((self._reply if is_reply else self._request).FromString(data))
        except (DecodeError, UnicodeDecodeError):
            raise Unreadable(f"a message of {self._name} does not fit its definition") from None


# {"/package.Service/Method": the method}
Methods = Mapping[str, Method]


def load(schema: Path | ModuleType) -> Methods:
    """Return the methods of a .proto file, or of a module that protoc has generated. Raises ClusterError."""
    if isinstance(schema, ModuleType):
        name = schema.__name__
        files = [schema.DESCRIPTOR] if "DESCRIPTOR" in vars(schema) else []
    elif schema.is_file():
        name = str(schema)
        files = _compile(schema.resolve(), schema.stat().st_mtime_ns)
    else:
        raise ClusterError(
            f"Raft: there is no file {schema}; give a path from the folder of the class's file"
        )

    methods = {
        f"/{service.full_name}/{method.name}": Method(method)
        for file in files
        for service in file.services_by_name.values()
        for method in service.methods
    }
    if not methods:
        raise ClusterError(
            f"Raft: {name} defines no gRPC service; give the .proto or the _pb2 module that does"
        )
    return methods


@cache
def _compile(path: Path, modified_ns: int) -> list[Any]:
    """Return the descriptors of a file and its imports. `modified_ns` keeps the cache fresh."""
    if find_spec("grpc_tools"):
        protoc = [sys.executable, "-P", "-m", "grpc_tools.protoc"]
    elif shutil.which("protoc"):
        protoc = ["protoc"]
    else:
        raise ClusterError(f"Raft: reading {path.name} needs protoc: pip install grpcio-tools")

    with tempfile.NamedTemporaryFile() as output:
        # Imports are relative to some folder above the file.
        includes = [f"-I{folder}" for folder in path.parents]
        command = [*protoc, *includes, "--include_imports", f"--descriptor_set_out={output.name}", str(path)]
        result = subprocess.run(command, capture_output=True, text=True, errors="replace", check=False)
        if result.returncode:
            first_error = result.stderr.strip().partition("\n")[0]
            raise ClusterError(f"Raft: protoc cannot read {path}: {first_error}")
        files = descriptor_pb2.FileDescriptorSet.FromString(output.read()).file
    pool = descriptor_pool.DescriptorPool()
    return [pool.AddSerializedFile(file.SerializeToString()) for file in files]


def _fields(message: Any) -> dict[str, Any]:
    """Return all fields as plain values. protobuf's MessageToDict is slower, and turns numbers and bytes into text."""
    return {name: read(message) for name, read in _readers(message.DESCRIPTOR)}


@cache
def _readers(descriptor: Any) -> list[tuple[str, Callable[[Any], Any]]]:
    empty_message = message_factory.GetMessageClass(descriptor)()
    return [(field.name, _reader(field, empty_message)) for field in descriptor.fields]


def _reader(field: Any, empty_message: Any) -> Callable[[Any], Any]:
    """Return a function that reads this field. An enum becomes its name, and a message that is not set None."""
    get = attrgetter(field.name)
    default = get(empty_message)
    if field.message_type and field.message_type.GetOptions().map_entry:
        convert_value = _converter(field.message_type.fields_by_name["value"])
        return lambda message: {str(key): convert_value(value) for key, value in get(message).items()}
    convert = _converter(field)
    if isinstance(default, Sized) and not isinstance(default, str | bytes | Message):
        return lambda message: list(map(convert, get(message)))
    if field.message_type:
        return lambda message: _fields(get(message)) if message.HasField(field.name) else None
    if field.enum_type:
        return lambda message: convert(get(message))
    return get


def _converter(field: Any) -> Callable[[Any], Any]:
    if field.message_type:
        return _fields
    names = {value.number: value.name for value in field.enum_type.values} if field.enum_type else {}
    return lambda value: names.get(value, value)
