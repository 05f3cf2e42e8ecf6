"""An S3 client for asyncio: boto3, with blocking calls in threads."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING

from crosswind.system.orchestrator.worker.storage.errors import StoreError, translated

if TYPE_CHECKING:
    from botocore.response import StreamingBody
    from mypy_boto3_s3 import S3Client
    from mypy_boto3_s3.type_defs import PutObjectRequestTypeDef

# With these a call to a dead store ends after about seven seconds.
CONNECT_TIMEOUT_S = 2
READ_TIMEOUT_S = 5
CHUNK_BYTES = 1024 * 1024


@dataclass(frozen=True, slots=True)
class Object:
    """An object that was read from the store. `etag` keeps its quotes, so it can be passed directly as `if_match`."""

    data: bytes
    etag: str


class ObjectStream:
    """An object that is being read."""

    def __init__(self, body: StreamingBody, size_bytes: int, etag: str, name: str) -> None:
        self.size_bytes = size_bytes
        self.etag = etag
        self._body = body
        self._name = name

    async def chunks(self) -> AsyncIterator[bytes]:
        """Yield chunks of at most CHUNK_BYTES. Raises StoreUnavailable if the stream ends early."""
        while chunk := await asyncio.to_thread(self._read):
            yield chunk

    def close(self) -> None:
        self._body.close()

    def _read(self) -> bytes:
        with translated(f"read {self._name}"):
            return self._body.read(CHUNK_BYTES)


class ObjectStore:
    """Gets and puts objects. Every method raises the exceptions in errors.py.

    endpoint: the store's URL; None: AWS itself. boto3 finds credentials and the region.
    """

    def __init__(self, endpoint: str | None) -> None:
        self._endpoint = endpoint
        self._cached_client: S3Client | None = None
        self._client_lock = asyncio.Lock()

    async def get(self, bucket: str, key: str) -> Object:
        async with self.open(bucket, key) as stream:
            return Object(b"".join([chunk async for chunk in stream.chunks()]), stream.etag)

    @asynccontextmanager
    async def open(self, bucket: str, key: str) -> AsyncIterator[ObjectStream]:
        """Open an object to read it in chunks."""
        client = await self._client()
        name = f"s3://{bucket}/{key}"

        def get() -> ObjectStream:
            with translated(f"get {name}"):
                answer = client.get_object(Bucket=bucket, Key=key)
            return ObjectStream(answer["Body"], answer["ContentLength"], answer["ETag"], name)

        stream = await asyncio.to_thread(get)
        try:
            yield stream
        finally:
            stream.close()

    async def put(
        self, bucket: str, key: str, data: bytes, *, if_absent: bool = False, if_match: str | None = None
    ) -> str:
        """Write an object and return its ETag.

        if_absent: write only if the object does not exist
        if_match:  write only if the object's ETag is this one

        Raises PreconditionFailed if the condition does not hold.
        Raises NoSuchObject if `if_match` is given and the object does not exist.
        """
        client = await self._client()
        request: PutObjectRequestTypeDef = {"Bucket": bucket, "Key": key, "Body": data}
        if if_absent:
            request["IfNoneMatch"] = "*"
        if if_match is not None:
            request["IfMatch"] = if_match

        def put() -> str:
            with translated(f"put s3://{bucket}/{key}"):
                return client.put_object(**request)["ETag"]

        return await asyncio.to_thread(put)

    async def warm_up(self) -> None:
        """Create the boto3 client in advance, since that takes about a second.

        Errors are ignored, since the first request raises them again.
        """
        with contextlib.suppress(StoreError):
            await self._client()

    async def _client(self) -> S3Client:
        async with self._client_lock:
            if self._cached_client is None:
                self._cached_client = await asyncio.to_thread(self._create_client)
            return self._cached_client

    def _create_client(self) -> S3Client:
        import boto3
        from botocore.config import Config

        with translated(f"reach the object store at {self._endpoint or 'AWS'}"):
            session = boto3.session.Session()
            return session.client(
                "s3",
                endpoint_url=self._endpoint,
                # Signatures need a region, even if the store has none.
                region_name=session.region_name or "us-east-1",
                config=Config(
                    connect_timeout=CONNECT_TIMEOUT_S,
                    read_timeout=READ_TIMEOUT_S,
                    # No retries: a put that timed out may still take effect later, after its retry and after
                    # other writes. The caller decides whether to try again.
                    retries={"mode": "standard", "total_max_attempts": 1},
                    # A wrong body must reach the checker instead of raising an error here.
                    response_checksum_validation="when_required",
                    # Buckets in host names would need a wildcard DNS entry.
                    s3={"addressing_style": "path"},
                ),
            )
