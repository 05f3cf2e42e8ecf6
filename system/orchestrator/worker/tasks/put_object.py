"""Puts an object with calculated content, unconditionally or on a condition."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

from crosswind.system.orchestrator.object_content import content
from crosswind.system.orchestrator.worker.storage import NoSuchObject, ObjectStore, PreconditionFailed
from crosswind.system.orchestrator.worker.tasks.task import Task


async def _put(store: ObjectStore, arguments: Mapping[str, str]) -> dict[str, str]:
    """Write an object, and return {"etag": its ETag}. Return {} if the write's condition did not hold.

    Besides `bucket` and `key`, the arguments are:

    number, size_bytes: two decimal numbers, from which the object's content is generated
    if_match:           write only if the object has this ETag, given with its quotes
    if_none_match:      "*": write only if there is no such object
    """
    number = int(arguments["number"])
    size_bytes = int(arguments["size_bytes"])
    data = await asyncio.to_thread(content, number, size_bytes)
    if_match = arguments.get("if_match")
    try:
        etag = await store.put(
            arguments["bucket"],
            arguments["key"],
            data,
            if_absent="if_none_match" in arguments,
            if_match=if_match,
        )
    except PreconditionFailed:
        return {}
    except NoSuchObject:
        # With `if_match`, a missing object just means that the condition did not hold. A put without it needs no
        # existing object, so the bucket must be missing, which is a real error.
        if if_match is None:
            raise
        return {}
    return {"etag": etag}


PUT_OBJECT = Task(
    "put-object",
    ("bucket", "key", "number", "size_bytes"),
    _put,
    optional=("if_match", "if_none_match"),
)
