"""Talks in MongoDB's protocol."""

import re
import struct
from datetime import datetime

import bson

VALUE = "swordfish"
OK = {"ok": 1.0}
TOPOLOGY = {"processId": bson.ObjectId(b"one process!"), "counter": bson.Int64(6)}
# A field of each type, which the parser must step over.
TYPES = {
    **{"a": 1.5, "b": VALUE, "c": {}, "d": [1], "e": b"x", "f": TOPOLOGY["processId"], "g": True, "h": None},
    **{"i": datetime(2020, 1, 1), "j": re.compile(VALUE), "k": bson.Code("x"), "l": bson.Code("x", {"y": 1})},
    **{
        "m": bson.Timestamp(1, 1),
        "n": 2**40,
        "o": bson.Decimal128("1"),
        "p": bson.MinKey(),
        "q": bson.MaxKey(),
    },
}


def frame(kind, body, number, answers):
    return struct.pack("<4i", 16 + len(body), number, answers, kind) + body


def message(document, number=1, answers=0, flags=0, **sequences):
    """Return an OP_MSG. Its sequences come first, as the specification allows."""
    body = flags.to_bytes(4, "little")
    for name, documents in sequences.items():
        section = name.encode() + b"\0" + b"".join(map(bson.encode, documents))
        body += b"\1" + (len(section) + 4).to_bytes(4, "little") + section
    return frame(2013, body + b"\0" + bson.encode(document) + b"sum!" * (flags & 1), number, answers)


def step(request, reply, *labels, number=1, **sequences):
    return message(request, number, **sequences), message(reply | OK, 100 + number, number), *labels


def hello(**reply):
    query = bytes(4) + b"admin.$cmd\0" + bytes(8) + bson.encode({"isMaster": 1, "client": VALUE})
    answer = bytes(20) + bson.encode(reply | {"topologyVersion": TOPOLOGY} | OK)
    return frame(2004, query, 1, 0), frame(1, answer, 2, 1), "isMaster -> ok"


def cursor(*documents, batch="firstBatch"):
    return {"cursor": {batch: list(documents), "id": bson.Int64(0), "ns": "shop.jobs"}}


def within(number, command, starts=False):
    session = {"lsid": {"id": b"a session"}, "txnNumber": bson.Int64(number), "autocommit": False}
    return command | session | ({"startTransaction": True} if starts else {})


HELLO = hello(setName="rs0")
COMMIT = {"commitTransaction": 1}
TAKE = {"findAndModify": "jobs", "query": {"name": VALUE}}
LARGE = {"text": "x" * 20_000}
TALKS = {
    "mongodb": [
        HELLO,
        step({"saslStart": 1, "payload": VALUE.encode()}, {}, "saslStart -> ok"),
        step({"createUser": VALUE, "pwd": VALUE}, {}, "createUser -> ok"),
        step({"insert": "jobs"}, {"n": 1}, "insert jobs -> ok", documents=[{"name": VALUE}]),
        step({"insert": "jobs_2031"}, {"n": 0, "writeErrors": [{"errmsg": VALUE}]}, "insert jobs_* -> error"),
        step({"insert": "jobs"}, {"n": 1, "writeConcernError": {"code": 64}}, "insert jobs -> error"),
        (message({"delete": "jobs"}, flags=2), b"", "delete jobs"),
        (message({"drop": "jobs"}, flags=1), message({"ok": 0.0}, 2, 1, flags=1), "drop jobs -> error"),
        step({"update": "jobs"}, {"n": 0}, "update jobs -> empty"),
        step({"find": "jobs", **TYPES}, cursor(), "find jobs -> empty"),
        step({"aggregate": "jobs", "pipeline": []}, cursor({"a": VALUE}), "aggregate jobs -> ok"),
        step({"getMore": 7, "collection": "jobs"}, cursor(batch="nextBatch"), "getMore jobs -> empty"),
        step(TAKE, {"lastErrorObject": {"n": 0}, "value": None}, "findAndModify jobs -> empty"),
        step(TAKE, {"lastErrorObject": {"n": 1}, "value": None}, "findAndModify jobs -> ok"),
        step({"bulkWrite": 1}, {"nInserted": 1}, "bulkWrite jobs -> ok", nsInfo=[{"ns": f"{VALUE}.jobs"}]),
    ],
    "mongodb-transactions": [
        HELLO,
        step(
            within(1, {"insert": "charges", "documents": [{"a": VALUE}]}, True),
            {"n": 1},
            "insert charges -> ok",
        ),
        step(within(1, {"find": "jobs"}), cursor({}), "find jobs -> ok"),
        step(within(1, COMMIT), {}, "commitTransaction of insert charges -> ok"),
        step(within(2, {"delete": "jobs"}, True), {"n": 0}, "delete jobs -> empty"),
        step(within(2, COMMIT), {}, "commitTransaction of nothing -> ok"),
        step(within(3, COMMIT), {}, "commitTransaction of unknown commands -> ok"),
    ],
    "mongodb-monitor": [
        HELLO,
        (message({"hello": 1}, 5), message(OK, 6, 5, flags=2), "hello -> ok"),
        (b"", message(OK, 7, 6, flags=2), "hello -> pushed"),
        (b"", message(OK, 8, 7), "hello -> pushed"),
        step({"ping": 1}, {}, "ping -> ok"),
    ],
}
_HUGE = {"text": "x" * 5_000_000}
HUGE = [
    [HELLO, (message({"insert": "jobs"}, documents=[_HUGE])[:1000], b"")],
    [HELLO, (message({"find": "jobs"}), message(cursor(_HUGE), 2, 1)[:1000])],
]
