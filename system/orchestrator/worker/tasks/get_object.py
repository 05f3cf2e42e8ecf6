"""Gets an object and returns its checksum instead of its body."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

from crosswind.system.orchestrator.object_content import md5
from crosswind.system.orchestrator.worker.storage import NoSuchObject, ObjectStore
from crosswind.system.orchestrator.worker.tasks.task import Task


async def _get(store: ObjectStore, arguments: Mapping[str, str]) -> dict[str, str]:
    """Return the store's etag and the md5 (hex) of the body; an empty result if there is no such object."""
    try:
        stored_object = await store.get(arguments["bucket"], arguments["key"])
    except NoSuchObject:
        return {}
    return {"etag": stored_object.etag, "md5": await asyncio.to_thread(md5, stored_object.data)}


GET_OBJECT = Task("get-object", ("bucket", "key"), _get)
