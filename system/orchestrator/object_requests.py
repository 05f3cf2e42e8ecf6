"""Request and answer types for stored objects. Workloads can create them without importing gRPC."""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar

from crosswind.system.orchestrator.object_content import content, md5


@dataclass(frozen=True, slots=True)
class PutObject:
    """A request to write an object unconditionally. The body is `content(number, size_bytes)`."""

    key: str
    number: int
    size_bytes: int


@dataclass(frozen=True, slots=True)
class ReplaceObject:
    """A request to write an object only if its ETag is `expected`. None means that the object must not exist.

    The body is `content(number, size_bytes)`.
    """

    key: str
    expected: str | None
    number: int
    size_bytes: int


@dataclass(frozen=True, slots=True)
class GetObject:
    key: str


ObjectRequest = PutObject | ReplaceObject | GetObject


@dataclass(frozen=True, slots=True)
class ObjectAnswer:
    """The answer to a request.

    etag:  the object's ETag from the store, without quotes; None if there is no such object.
           It is also None if a conditional put wrote nothing because the object had an unexpected ETag
    md5:   the checksum of the body that the worker read, for a GetObject
    index: always None, since no log orders operations on objects
    """

    node: str
    etag: str | None = None
    md5: str | None = None
    index: ClassVar[None] = None


def expected_etag(request: PutObject | ReplaceObject) -> str:
    """Return the ETag that the object should have after this request has written it."""
    return md5(content(request.number, request.size_bytes))
