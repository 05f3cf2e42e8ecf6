"""Names the changes in an S3 server that are no rows: buckets, their settings, versions and unfinished uploads."""

from __future__ import annotations

import json
from collections.abc import Collection
from dataclasses import dataclass
from typing import Any

from crosswind.applications.stores.tracker import Remarks

# {what a message calls a setting of a bucket: the client's method that reads it}
_SETTINGS = {
    "versioning": "get_bucket_versioning",
    "policy": "get_bucket_policy",
    "tags": "get_bucket_tagging",
    "lifecycle": "get_bucket_lifecycle_configuration",
    "notifications": "get_bucket_notification_configuration",
    "encryption": "get_bucket_encryption",
    "object lock": "get_object_lock_configuration",
}


@dataclass(frozen=True)
class _Bucket:
    """A bucket at the start.

    versions: None if it keeps none
    """

    settings: dict[str, object]
    versions: set[tuple[str, str]] | None
    uploads: set[str]


class BucketGaps:
    """Compares the buckets with those at the start, and records a gap for each difference.

    client: a client of boto3, whose errors the methods pass on
    store: the name of the server
    """

    def __init__(self, client: Any, store: str, buckets: Collection[str], remarks: Remarks) -> None:
        self._client = client
        self._store = store
        self._remarks = remarks
        self._start = {name: self._read(name) for name in buckets}

    def check_names(self, buckets: Collection[str]) -> None:
        """Name the buckets that were created or deleted."""
        if set(buckets) - self._start.keys():
            # One gap stands for all, because each trial may create a bucket with a random name.
            self._remarks.gap(
                f"{self._store}: an action has created a bucket, which is neither judged nor removed;"
                " if the application creates it only once, create it in `prepare`"
            )
        for name in sorted(self._start.keys() - set(buckets)):
            self._remarks.gap(f"an action has deleted the bucket `{self._store}:{name}`, which is not judged")

    def check_leftovers(self, buckets: Collection[str]) -> None:
        """Name the versions and unfinished uploads that differ from those at the start."""
        for name in sorted(self._start.keys() & set(buckets)):
            start = self._start[name]
            if start.versions is not None and self._versions(name) != start.versions:
                self._remarks.gap(
                    f"`{self._store}:{name}` keeps versions, and only the latest are judged and reset;"
                    " turn its versioning off for tests, unless the application reads earlier versions"
                )
            if self._uploads(name) != start.uploads:
                # MinIO lists the uploads of all buckets for each of them, so the gap names none.
                self._remarks.gap(
                    f"{self._store}: an action has changed the unfinished multipart uploads,"
                    " which are neither judged nor reset"
                )

    def check_settings(self, buckets: Collection[str]) -> None:
        """Name the settings that have changed. This takes several calls for each bucket."""
        for name in sorted(self._start.keys() & set(buckets)):
            for setting, value in self._settings(name).items():
                if value != self._start[name].settings[setting]:
                    self._remarks.gap(
                        f"an action has changed the {setting} of the bucket `{self._store}:{name}`,"
                        " which is neither judged nor reset"
                    )

    def _read(self, bucket: str) -> _Bucket:
        settings = self._settings(bucket)
        versions = self._versions(bucket) if settings["versioning"] else None
        return _Bucket(settings, versions, self._uploads(bucket))

    def _settings(self, bucket: str) -> dict[str, object]:
        settings: dict[str, object] = {}
        for name, method in _SETTINGS.items():
            try:
                reply = getattr(self._client, method)(Bucket=bucket)
            except self._client.exceptions.ClientError:  # S3 reports a setting without a value as an error
                reply = {}
            reply.pop("ResponseMetadata", None)
            settings[name] = _in_any_order(json.loads(reply["Policy"])) if "Policy" in reply else reply
        return settings

    def _versions(self, bucket: str) -> set[tuple[str, str]]:
        versions = set()
        for page in self._client.get_paginator("list_object_versions").paginate(Bucket=bucket):
            for version in (*page.get("Versions", ()), *page.get("DeleteMarkers", ())):
                versions.add((version["Key"], version["VersionId"]))
        return versions

    def _uploads(self, bucket: str) -> set[str]:
        pages = self._client.get_paginator("list_multipart_uploads").paginate(Bucket=bucket)
        return {upload["UploadId"] for page in pages for upload in page.get("Uploads", ())}


def _in_any_order(policy: object) -> object:
    """Sort the lists of a policy, because MinIO returns its sets in a random order."""
    if isinstance(policy, dict):
        return {name: _in_any_order(value) for name, value in sorted(policy.items())}
    if isinstance(policy, list):
        return sorted(map(_in_any_order, policy), key=repr)
    return policy
