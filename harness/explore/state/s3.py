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

from crosswind.harness.explore.state.s3_buckets import BucketGaps
from crosswind.harness.explore.state.tracker import (
    ANSWER_S,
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
_MOST_TEXT_BYTES = 64 * 1024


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
        with self._translated():
            self._client = boto3.Session(store.user, store.password, region_name="us-east-1").client(
                "s3",
                endpoint_url="http://{}:{}".format(*store.address),
                config=self._botocore.config.Config(
                    proxies={},
                    read_timeout=ANSWER_S,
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
        self._listed: dict[tuple[Any, ...], _Object] = {}
        self._buckets: set[str] = set()
        try:
            self._start = self._objects()
            with self._translated():
                self._gaps = BucketGaps(self._client, store.name, self._buckets, remarks)
        except BaseException:
            self.close()
            raise
        self._required = self._buckets

    def delta(self) -> Delta:
        objects = self._objects()
        self._gaps.check_names(self._buckets)
        return minus(objects, self._start)

    def verify(self) -> list[str]:
        """Name what no row shows. Return the buckets whose tags have changed unseen, as on an older server."""
        self.delta()
        with self._translated():
            self._gaps.check_leftovers(self._buckets)
            self._gaps.check_settings(self._buckets)
            if self._lists_tags:
                return []
            unseen = set()
            for (bucket, *_), known in self._listed.items():
                with suppress(self._client.exceptions.NoSuchKey):  # it has just been deleted
                    if self._tags(bucket, known.key) != json.loads(known.headers).get("Tagging", ""):
                        unseen.add(bucket)
        self._unlisted_tags |= unseen
        return sorted(f"{self._name}:{bucket}" for bucket in unseen)

    def _objects(self) -> Delta:
        listed = {}
        with self._translated():
            self._buckets = {it["Name"] for it in self._client.list_buckets()["Buckets"]}
            for bucket in self._buckets:
                for page in self._client.get_paginator("list_objects_v2").paginate(Bucket=bucket):
                    self._lists_tags |= bool(page["TagsByKey"])
                    for it in page.get("Contents", ()):
                        with suppress(self._client.exceptions.NoSuchKey):  # it has just been deleted
                            tags = page["TagsByKey"].get(it["Key"], "")
                            if bucket in self._unlisted_tags:
                                tags = self._tags(bucket, it["Key"])
                            version = bucket, it["Key"], it["ETag"], it["LastModified"], tags
                            listed[version] = self._listed.get(version) or self._download(bucket, it["Key"])
        self._listed = listed
        return {(bucket, it): 1 for (bucket, *_), it in listed.items()}

    def _download(self, bucket: str, key: str) -> _Object:
        reply = self._client.get_object(Bucket=bucket, Key=key)
        content = reply["Body"].read()
        headers = {it: reply[it] for it in _HEADERS if reply.get(it)}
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

    def restore(self, wanted: Delta) -> None:
        needed = minus(wanted, self.delta())
        with self._translated():
            self._gaps.check_leftovers(self._buckets)
            for bucket in (self._required | {it for it, _ in needed}) - self._buckets:
                self._client.create_bucket(Bucket=bucket)
            for (bucket, it), count in sorted(needed.items(), key=lambda it: it[1]):
                if count < 0:
                    self._client.delete_object(Bucket=bucket, Key=it.key)
                else:
                    self._client.put_object(
                        Bucket=bucket, Key=it.key, Body=self._content(it.digest), **json.loads(it.headers)
                    )

    def changes(self, delta: Delta) -> Iterator[Change]:
        for bucket, rows in by_table(delta).items():
            yield from paired(
                f"{self._name}:{bucket}", ["name"], ((self._row(it), n) for it, n in rows.items()), "s3"
            )

    def _row(self, it: _Object) -> dict[str, object]:
        size = self._contents[it.digest][0]
        text = readable(self._content(it.digest)) if size <= _MOST_TEXT_BYTES else "\\x"
        content = f"{size} bytes, {it.digest}" if text.startswith("\\x") else text
        return {"name": it.key, "content": content, **json.loads(it.headers)}

    @contextmanager
    def _translated(self) -> Iterator[None]:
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
