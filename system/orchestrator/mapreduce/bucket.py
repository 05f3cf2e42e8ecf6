"""A blocking client of one bucket of the object store."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from typing import IO, TYPE_CHECKING, Protocol

from crosswind.system.orchestrator.worker.storage.errors import translated

if TYPE_CHECKING:
    from mypy_boto3_s3 import S3Client
    from mypy_boto3_s3.type_defs import CompletedPartTypeDef, GetObjectRequestTypeDef

CHUNK_BYTES = 256 * 1024
CONNECT_TIMEOUT_S = 2
READ_TIMEOUT_S = 20
# A job never writes different bytes under one name, so a request can safely be sent again.
TRIES = 3
# How many requests are sent at once where the round trips would add up.
PARALLEL_REQUESTS = 8


@dataclass(frozen=True, slots=True)
class ObjectInfo:
    key: str
    size_bytes: int
    etag: str


class Bucket(Protocol):
    """The operations that jobs need. Each raises StoreError."""

    def read(self, key: str, start: int = 0, end: int | None = None, *, etag: str = "") -> Iterator[bytes]:
        """Yield the bytes from `start` to before `end`, in chunks. The object may end sooner.

        Raises PreconditionFailed if an ETag is given and the object has another one.
        """

    def write(self, key: str, content: IO[bytes]) -> None:
        """Store a file's content from its current position on."""

    def objects(self, prefix: str) -> list[ObjectInfo]:
        """Return the objects whose keys begin with `prefix`."""

    def remove(self, keys: Iterable[str]) -> None: ...


@dataclass(frozen=True, slots=True)
class Credentials:
    access_key: str
    secret_key: str


class S3Bucket:
    """A bucket in S3 or a compatible store. Threads may share it.

    endpoint:    the store's URL; None: AWS itself
    credentials: None: boto3 finds them
    """

    def __init__(self, endpoint: str | None, name: str, credentials: Credentials | None = None) -> None:
        self.name = name
        with translated(f"reach the object store at {endpoint or 'AWS'}"):
            self._client = _create_client(endpoint, credentials)

    def read(self, key: str, start: int = 0, end: int | None = None, *, etag: str = "") -> Iterator[bytes]:
        if start == end:
            return
        request: GetObjectRequestTypeDef = {"Bucket": self.name, "Key": key}
        if end is not None:
            request["Range"] = f"bytes={start}-{end - 1}"
        elif start > 0:
            request["Range"] = f"bytes={start}-"
        if etag:
            request["IfMatch"] = etag
        with translated(f"read s3://{self.name}/{key}"):
            response = self._client.get_object(**request)
            with closing(response["Body"]) as body:
                yield from body.iter_chunks(CHUNK_BYTES)

    def write(self, key: str, content: IO[bytes]) -> None:
        with translated(f"write s3://{self.name}/{key}"):
            self._client.put_object(Bucket=self.name, Key=key, Body=content)

    def objects(self, prefix: str) -> list[ObjectInfo]:
        with translated(f"list s3://{self.name}/{prefix}"):
            pages = self._client.get_paginator("list_objects_v2").paginate(Bucket=self.name, Prefix=prefix)
            return [
                ObjectInfo(item["Key"], item["Size"], item["ETag"])
                for page in pages
                for item in page.get("Contents", [])
            ]

    def remove(self, keys: Iterable[str]) -> None:
        def remove_one(key: str) -> None:
            with translated(f"remove s3://{self.name}/{key}"):
                self._client.delete_object(Bucket=self.name, Key=key)

        # Stores disagree about the checksum that a request for many objects needs, so each gets its own request.
        with ThreadPoolExecutor(PARALLEL_REQUESTS) as pool:
            list(pool.map(remove_one, keys))

    def find(self, key: str) -> ObjectInfo | None:
        """Return the object with exactly this key, or None. Some stores have objects that they do not list."""
        with translated(f"read s3://{self.name}/{key}"):
            try:
                response = self._client.head_object(Bucket=self.name, Key=key)
            except self._client.exceptions.ClientError as error:
                if error.response["Error"]["Code"] == "404":
                    return None
                raise
        return ObjectInfo(key, response.get("ContentLength", 0), response.get("ETag", ""))

    def begin_parts(self, key: str) -> str:
        """Begin a multipart upload, and return its id."""
        with translated(f"write s3://{self.name}/{key}"):
            return self._client.create_multipart_upload(Bucket=self.name, Key=key)["UploadId"]

    def write_part(self, key: str, upload_id: str, number: int, data: bytes) -> str:
        """Upload a part, and return its ETag. The first one has the number 1."""
        with translated(f"write s3://{self.name}/{key}"):
            response = self._client.upload_part(
                Bucket=self.name, Key=key, UploadId=upload_id, PartNumber=number, Body=data
            )
        return response["ETag"]

    def join_parts(self, key: str, upload_id: str, etags: Sequence[str]) -> None:
        parts: list[CompletedPartTypeDef] = [
            {"PartNumber": number, "ETag": etag} for number, etag in enumerate(etags, start=1)
        ]
        with translated(f"write s3://{self.name}/{key}"):
            self._client.complete_multipart_upload(
                Bucket=self.name, Key=key, UploadId=upload_id, MultipartUpload={"Parts": parts}
            )

    def drop_parts(self, key: str, upload_id: str) -> None:
        with translated(f"remove the parts of s3://{self.name}/{key}"):
            self._client.abort_multipart_upload(Bucket=self.name, Key=key, UploadId=upload_id)


def _create_client(endpoint: str | None, credentials: Credentials | None) -> S3Client:
    import boto3
    from botocore.config import Config

    session = boto3.session.Session()
    return session.client(
        "s3",
        endpoint_url=endpoint,
        region_name=session.region_name or "us-east-1",
        aws_access_key_id=credentials.access_key if credentials else None,
        aws_secret_access_key=credentials.secret_key if credentials else None,
        config=Config(
            connect_timeout=CONNECT_TIMEOUT_S,
            read_timeout=READ_TIMEOUT_S,
            retries={"mode": "standard", "total_max_attempts": TRIES},
            request_checksum_calculation="when_required",
            response_checksum_validation="when_required",
            s3={"addressing_style": "path"},
            proxies={} if endpoint else None,
        ),
    )
