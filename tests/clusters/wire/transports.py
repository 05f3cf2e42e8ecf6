"""Encodes a call in each format that Crosswind reads. Each call has a connection of its own."""

import gzip
import json
from types import ModuleType

import hpack
import msgpack
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from hyperframe.frame import DataFrame, HeadersFrame

from crosswind import _raft_messages as wire
from crosswind.clusters.proxies.http2 import CLIENT_PREFACE
from tests.clusters.wire.traffic import json_line


class Transport:
    """`arguments` are those that `crosswind.Raft` needs for this format."""

    arguments = {}

    def __init__(self, dialect):
        self.dialect = dialect


class Http(Transport):
    def request(self, name, fields):
        return f"POST /{name} HTTP/1.1\r\nHost: b\r\n".encode() + self._body(fields)

    def reply(self, name, fields):
        return b"HTTP/1.1 200 OK\r\n" + self._body(fields)

    def _body(self, fields):
        body = json.dumps(fields).encode()
        return b"Content-Length: %d\r\n\r\n%s" % (len(body), body)


class Gzip(Http):
    def _body(self, fields):
        body = gzip.compress(json.dumps(fields).encode(), mtime=0)
        chunks = b"".join(b"%x\r\n%s\r\n" % (len(chunk), chunk) for chunk in (body[:20], body[20:], b""))
        return b"Content-Encoding: gzip\r\nTransfer-Encoding: chunked\r\n\r\n" + chunks


class Lines(Transport):
    arguments = {"decode": json_line, "in_order": True}

    def request(self, name, fields):
        return self.reply(name, {"rpc": name, **fields})

    def reply(self, name, fields):
        return json.dumps(fields).encode() + b"\n"


class Hashicorp(Transport):
    """It needs flat fields with capital letters."""

    def request(self, name, fields):
        number = ("Append", "Vote", "Snapshot").index(name.removesuffix("Reply"))
        return msgpack.packb(number) + msgpack.packb(fields)

    def reply(self, name, fields):
        return msgpack.packb("") + msgpack.packb(fields)


class Grpc(Transport):
    """It derives a service's definition from an example of each message."""

    EXAMPLES = (
        wire.RequestVote(1, 1, 1),
        wire.RequestVoteReply(1, True),
        wire.AppendEntries(1, 1, 1, 1, (wire.Entry(1, "x"),)),
        wire.AppendEntriesReply(1, True, 1),
        wire.InstallSnapshot(1, 1, 1),
        wire.InstallSnapshotReply(1),
    )
    SCALARS = {bool: "TYPE_BOOL", int: "TYPE_INT64", str: "TYPE_STRING"}

    def __init__(self, dialect):
        super().__init__(dialect)
        file = descriptor_pb2.FileDescriptorProto(name="raft.proto", syntax="proto3")
        service = file.service.add(name="Raft")
        for body in self.EXAMPLES:
            name = dialect.call(body)
            self._define(file, name, dialect.fields(wire.Message("a", "b", 0, body)))
            service.method.add(
                name=name, input_type=f".{name}", output_type=f".{name.removesuffix('Reply')}Reply"
            )
        module = ModuleType("raft_pb2")
        module.DESCRIPTOR = descriptor_pool.DescriptorPool().AddSerializedFile(file.SerializeToString())
        self._types = module.DESCRIPTOR.message_types_by_name
        self.arguments = {"proto": module}

    def _define(self, file, type_name, example):
        message = file.message_type.add(name=type_name)
        for number, (name, value) in enumerate(example.items(), 1):
            if type(value) in self.SCALARS:
                message.field.add(name=name, number=number, type=self.SCALARS[type(value)])
                continue
            is_list = isinstance(value, list)
            self._define(file, type_name + name, value[0] if is_list else value)
            label = "LABEL_REPEATED" if is_list else "LABEL_OPTIONAL"
            message.field.add(
                name=name, number=number, label=label, type="TYPE_MESSAGE", type_name=f".{type_name}{name}"
            )

    def request(self, name, fields):
        headers = HeadersFrame(1, hpack.Encoder().encode({":path": f"/Raft/{name}"}), flags=["END_HEADERS"])
        return CLIENT_PREFACE + headers.serialize() + self._data(name, fields)

    def reply(self, name, fields):
        return self._data(f"{name}Reply", fields)

    def _data(self, type_name, fields):
        body = message_factory.GetMessageClass(self._types[type_name])(**fields).SerializeToString()
        return DataFrame(1, b"\0" + len(body).to_bytes(4) + body).serialize()


class NetRpc(Transport):
    """test_decoders.py checks the decoder against what Go itself writes."""

    SCALARS = {bool: 1, int: 2, str: 6}

    def request(self, name, fields):
        frames = []
        for value in ({"ServiceMethod": f"Raft.{name}", "Seq": 0}, fields):
            type_id = self._define(value, frames)
            frames.append(self._encode(type_id) + self._encode(value))
        return b"".join(self._unsigned(len(frame)) + frame for frame in frames)

    reply = request

    def _define(self, value, frames):
        """Append the definitions that a value needs, and return the id of its type."""
        if type(value) in self.SCALARS:
            return self.SCALARS[type(value)]
        if isinstance(value, list):
            kind = b"\x02"
            parts = self._define(value[0] if value else 0, frames)
        else:
            kind = b"\x03"
            parts = [{"name": name, "id": self._define(inner, frames)} for name, inner in value.items()]
        type_id = 65 + len(frames)
        definition = {"common": {"name": "Request", "id": type_id}, "parts": parts}
        frames.append(self._encode(-type_id) + kind + self._encode(definition) + b"\0")
        return type_id

    def _encode(self, value):
        match value:
            case bool():
                return self._unsigned(value)
            case int():
                return self._unsigned(value << 1 if value >= 0 else ~value << 1 | 1)
            case str():
                return self._unsigned(len(value)) + value.encode()
            case list():
                return self._unsigned(len(value)) + b"".join(map(self._encode, value))
        return b"".join(b"\x01" + self._encode(inner) for inner in value.values()) + b"\0"

    def _unsigned(self, number):
        if number < 128:
            return bytes([number])
        data = number.to_bytes((number.bit_length() + 7) // 8)
        return bytes([256 - len(data)]) + data


def send(target, transport, lines):
    """Pass messages through a Wire. A reply without a `call` is a call of its own, and a gap is bad bytes."""
    refused_calls = {
        line.call
        for line in lines
        if isinstance(line, wire.Message)
        and isinstance(line.body, wire.AppendEntriesReply)
        and not line.body.success
    }
    calls = {}
    for line in lines:
        if isinstance(line, wire.Gap):
            target.now_ns = line.time_ns
            target.carry([(False, b"bad bytes\n")], line.sender, line.receiver)
            continue
        target.now_ns = line.seen_ns
        fields = transport.dialect.fields(
            line, is_refused=line.call is not None and line.call in refused_calls
        )
        if line.call in calls:
            name, connection = calls.pop(line.call)
            connection.see(True, transport.reply(name, fields))
            connection.close()
            continue
        name = transport.dialect.call(line.body)
        connection = target.capture.open(line.sender, line.receiver, 1, reports_passing=False)
        connection.see(False, transport.request(name, fields))
        if line.call is not None:
            calls[line.call] = (name, connection)
    target.now_ns += 1
    return target.flush()
