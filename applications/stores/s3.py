"""Tracks changes to the objects in an S3 server, such as MinIO.

Each read lists all buckets. An object is downloaded when it is first seen, into a temporary file.
A change of tags changes neither an object's ETag nor its time, so the listing asks MinIO for the tags too.
"""

from __future__ import annotations

import hashlib
import json
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from tempfile import TemporaryFile
from typing import Any, NamedTuple
from urllib.parse import unquote_plus, urlencode
from xml.etree import ElementTree

from crosswind.applications.stores.s3_buckets import BucketGaps
from crosswind.applications.stores.tracker import (
    REPLY_TIMEOUT_S,
    Change,
    Delta,
    Remarks,
    Store,
    StoreError,
    by_table,
    minus,
    paired,
    readable,
)
from crosswind.system.libraries import library

_HEADERS = (
    "ContentType",
    "ContentEncoding",
    "ContentDisposition",
    "ContentLanguage",
    "CacheControl",
    "Metadata",
)
# A shorter text is compared as such, so that masks can cover its ids and times.
_MAX_TEXT_BYTES = 64 * 1024


class _Object(NamedTuple):
    key: str
    digest: str
    headers: str  # as JSON


class Objects:
    """Tracks each bucket as a table, and the latest version of each object as a row."""

    def __init__(self, store: Store, remarks: Remarks) -> None:
        boto3 = library("boto3")
        self._botocore = library("botocore")
        self._name = store.name
        with self._as_store_errors():
            self._client = boto3.Session(store.user, store.password, region_name="us-east-1").client(
                "s3",
                endpoint_url="http://{}:{}".format(*store.address),
                config=self._botocore.config.Config(
                    proxies={},
                    read_timeout=REPLY_TIMEOUT_S,
                    s3={"addressing_style": "path"},
                    request_checksum_calculation="when_required",
                ),
            )
        self._client.meta.events.register("before-call.s3.ListObjectsV2", _ask_for_tags)
        self._client.meta.events.register("before-parse.s3.ListObjectsV2", _parse_tags)
        self._lists_tags = False  # whether a listing has ever shown a tag
        self._unlisted_tags: set[str] = set()  # the buckets in which a tag has changed unseen
        self._file = TemporaryFile()  # noqa: SIM115
        self._contents: dict[str, tuple[int, int]] = {}  # {digest: its size and its offset in the file}
        # {(bucket, key, ETag, time, tags): the object}, as of the last listing
        self._objects_by_version: dict[tuple[Any, ...], _Object] = {}
        self._buckets: set[str] = set()
        try:
            self._start = self._objects()
            with self._as_store_errors():
                self._gaps = BucketGaps(self._client, store.name, self._buckets, remarks)
        except BaseException:
            self.close()
            raise
        self._required = self._buckets  # the buckets that a reset creates again if they are gone

    def delta(self) -> Delta:
        objects = self._objects()
        self._gaps.check_names(self._buckets)
        return minus(objects, self._start)

    def verify(self) -> list[str]:
        """Record gaps for changes that are no rows. Return the buckets whose tags have changed unseen.

        That happens on an older server, whose listings have no tags.
        """
        self.delta()
        with self._as_store_errors():
            self._gaps.check_leftovers(self._buckets)
            self._gaps.check_settings(self._buckets)
            if self._lists_tags:
                return []
            missed_buckets = set()
            for (bucket, *_), stored_object in self._objects_by_version.items():
                with suppress(self._client.exceptions.NoSuchKey):  # it has just been deleted
                    current_tags = self._tags(bucket, stored_object.key)
                    known_tags = json.loads(stored_object.headers).get("Tagging", "")
                    if current_tags != known_tags:
                        missed_buckets.add(bucket)
        self._unlisted_tags |= missed_buckets
        return sorted(f"{self._name}:{bucket}" for bucket in missed_buckets)

    def _objects(self) -> Delta:
        """List all buckets, download the objects that are new, and return all objects."""
        objects = {}
        with self._as_store_errors():
            self._buckets = {entry["Name"] for entry in self._client.list_buckets()["Buckets"]}
            for bucket in self._buckets:
                for page in self._client.get_paginator("list_objects_v2").paginate(Bucket=bucket):
                    self._lists_tags |= bool(page["TagsByKey"])
                    for entry in page.get("Contents", ()):
                        with suppress(self._client.exceptions.NoSuchKey):  # it has just been deleted
                            tags = page["TagsByKey"].get(entry["Key"], "")
                            if bucket in self._unlisted_tags:
                                tags = self._tags(bucket, entry["Key"])
                            version = bucket, entry["Key"], entry["ETag"], entry["LastModified"], tags
                            known_object = self._objects_by_version.get(version)
                            objects[version] = known_object or self._download(bucket, entry["Key"])
        self._objects_by_version = objects
        return {(bucket, stored_object): 1 for (bucket, *_), stored_object in objects.items()}

    def _download(self, bucket: str, key: str) -> _Object:
        reply = self._client.get_object(Bucket=bucket, Key=key)
        content = reply["Body"].read()
        headers = {name: reply[name] for name in _HEADERS if reply.get(name)}
        if reply.get("TagCount"):
            headers["Tagging"] = self._tags(bucket, key)
        digest = hashlib.sha256(content).hexdigest()
        if digest not in self._contents:
            self._contents[digest] = len(content), self._file.tell()
            self._file.write(content)
            self._file.flush()
        return _Object(key, digest, json.dumps(headers, sort_keys=True))

    def _tags(self, bucket: str, key: str) -> str:
        tags = self._client.get_object_tagging(Bucket=bucket, Key=key)["TagSet"]
        return urlencode(sorted((tag["Key"], tag["Value"]) for tag in tags))

    def _content(self, digest: str) -> bytes:
        return os.pread(self._file.fileno(), *self._contents[digest])

    def restore(self, target: Delta) -> None:
        """Create the missing buckets, and delete and upload objects until they match the target."""
        needed = minus(target, self.delta())
        with self._as_store_errors():
            self._gaps.check_leftovers(self._buckets)
            for bucket in (self._required | {bucket for bucket, _ in needed}) - self._buckets:
                self._client.create_bucket(Bucket=bucket)
            # The objects to delete have a negative count, so they come before those that replace them.
            for (bucket, stored_object), count in sorted(needed.items(), key=lambda entry: entry[1]):
                key, digest, headers = stored_object
                if count < 0:
                    self._client.delete_object(Bucket=bucket, Key=key)
                else:
                    self._client.put_object(
                        Bucket=bucket, Key=key, Body=self._content(digest), **json.loads(headers)
                    )

    def changes(self, delta: Delta) -> Iterator[Change]:
        for bucket, rows in by_table(delta).items():
            yield from paired(
                f"{self._name}:{bucket}",
                ["name"],
                ((self._row(stored_object), count) for stored_object, count in rows.items()),
                "s3",
            )

    def _row(self, stored_object: _Object) -> dict[str, object]:
        size, _ = self._contents[stored_object.digest]
        text = readable(self._content(stored_object.digest)) if size <= _MAX_TEXT_BYTES else "\\x"
        content = f"{size} bytes, {stored_object.digest}" if text.startswith("\\x") else text
        return {"name": stored_object.key, "content": content, **json.loads(stored_object.headers)}

    @contextmanager
    def _as_store_errors(self) -> Iterator[None]:
        try:
            yield
        except (self._botocore.exceptions.BotoCoreError, self._botocore.exceptions.ClientError) as error:
            raise StoreError(str(error)) from None

    def close(self) -> None:
        self._client.close()
        self._file.close()


def _ask_for_tags(params: dict[str, Any], **_: object) -> None:
    """Add MinIO's parameter `metadata` to the request for a listing. This is a hook of botocore."""
    params["url"] += "&metadata=true"


def _parse_tags(response_dict: dict[str, Any], customized_response_dict: dict[str, Any], **_: object) -> None:
    """Add `TagsByKey` to a page of a listing, since botocore drops MinIO's `UserTags`. This is a hook of botocore."""
    tags_by_key = {}
    if response_dict["status_code"] == 200:
        for entry in ElementTree.fromstring(response_dict["body"]).iterfind("{*}Contents"):
            if tags := entry.findtext("{*}UserTags"):
                tags_by_key[unquote_plus(entry.findtext("{*}Key", ""))] = tags
    customized_response_dict["TagsByKey"] = tags_by_key
