"""MinIO (https://min.io) with boto3: four nodes with one drive each.

    pytest --system=minio --workload=register --nemesis=none                    # passes
    pytest --system=minio --workload=register --nemesis=partition,kill,pause    # objects are missing
    pytest --system=minio:IfMatch --workload=register --nemesis=none --keys=50  # a condition is ignored

Both failures are bugs of RELEASE.2025-01-20; docs/found/found.md shows them.
"""

from __future__ import annotations

import hashlib
import json
import threading
from collections.abc import Sequence
from contextlib import closing, suppress
from functools import cache
from typing import Any

from crosswind.system import servers
from crosswind.system.interface import Fail, Network, Node, Start, System
from crosswind.system.libraries import library

# Without MINIO_CI_CD, MinIO refuses drives that are on the root file system.
SERVER = servers.Minio(port=9000, MINIO_CI_CD="on")
BUCKET = "test"
_SESSION_LOCK = threading.Lock()  # a session of boto3 is not thread-safe


class Minio(System):
    """Erasure coding with two data and two parity shards: a read needs two nodes, a write three."""

    network: Network = "hosts"
    nodes = tuple(f"node-{number}" for number in range(1, 5))
    ports = SERVER.ports
    requires = SERVER.requires | {"boto3": "pip install boto3"}
    uncertain = ("botocore.exceptions.BotoCoreError", "botocore.exceptions.ClientError")
    failed = ("botocore.exceptions.EndpointConnectionError", "botocore.exceptions.ConnectTimeoutError")
    failover_s = 3.0  # for a dead peer. MinIO gives up on a silent peer only after 20 s
    timeout_s = 5.0
    start_s = 120

    def start(self, node: Node, nodes: Sequence[Node]) -> Start:
        drives = [f"http://{other.address['s3']}{other.directory}/data" for other in nodes]
        return SERVER.serving(node, drives)

    def ready(self, node: Node) -> bool:
        return SERVER.ready(node)

    def prepare(self, nodes: Sequence[Node]) -> None:
        with closing(connect(nodes[0])) as s3, suppress(s3.exceptions.BucketAlreadyOwnedByYou):
            s3.create_bucket(Bucket=BUCKET)

    class Client:
        """Each value is an object that holds JSON. Each element of the set is an empty object."""

        def __init__(self, node: Node, nodes: Sequence[Node]) -> None:
            self.s3 = connect(node)

        def close(self) -> None:
            self.s3.close()

        def read(self, key: str) -> Any:
            try:
                return json.load(self.s3.get_object(Bucket=BUCKET, Key=key)["Body"])
            except self.s3.exceptions.NoSuchKey:
                return None

        def write(self, key: str, value: int) -> None:
            self.s3.put_object(Bucket=BUCKET, Key=key, Body=json.dumps(value))

        def cas(self, key: str, expected: int | None, new: int) -> bool:
            """Compare and set a value. Read the object first, so that If-Match is sent only for an object that exists.

            This works only without `delete` operations, which could remove the object after the read.
            """
            return bool(self.read(key) == expected) and self.replace(key, expected, new)

        def append(self, key: str, element: int) -> None:
            old = self.read(key)
            if not self.replace(key, old, [*(old or ()), element]):
                raise Fail("another client changed the key first")

        def read_list(self, key: str) -> Any:
            return self.read(key) or []

        def add(self, element: int) -> None:
            self.s3.put_object(Bucket=BUCKET, Key=f"set/{element}")

        def remove(self, element: int) -> None:
            self.s3.delete_object(Bucket=BUCKET, Key=f"set/{element}")

        def members(self) -> list[str]:
            pages = self.s3.get_paginator("list_objects_v2").paginate(Bucket=BUCKET, Prefix="set/")
            return [entry["Key"].removeprefix("set/") for page in pages for entry in page.get("Contents", ())]

        def replace(self, key: str, old: object, new: object) -> bool:
            """Write `new` if the object's current value is `old`. Return whether the write happened.

            If `old` is None, the object must not exist. Otherwise its ETag must be the MD5 of `old`.
            """
            etag = hashlib.md5(json.dumps(old).encode(), usedforsecurity=False).hexdigest()
            condition = {"IfNoneMatch": "*"} if old is None else {"IfMatch": f'"{etag}"'}
            try:
                self.s3.put_object(Bucket=BUCKET, Key=key, Body=json.dumps(new), **condition)
            except self.s3.exceptions.ClientError as error:
                if error.response["Error"]["Code"] in ("PreconditionFailed", "NoSuchKey"):
                    return False
                raise
            return True


class IfMatch(Minio):
    """MinIO with a client that does a compare-and-set as one conditional write, without reading first."""

    class Client(Minio.Client):
        def cas(self, key: str, expected: int | None, new: int) -> bool:
            return self.replace(key, expected, new)

        def delete(self, key: str) -> None:
            self.s3.delete_object(Bucket=BUCKET, Key=key)


def connect(node: Node) -> Any:
    from botocore.config import Config

    config = Config(retries={"total_max_attempts": 1}, connect_timeout=2, read_timeout=10, proxies={})
    with _SESSION_LOCK:
        return _session().client("s3", endpoint_url=f"http://{node.address['s3']}", config=config)


@cache
def _session() -> Any:
    return library("boto3").Session(SERVER.user, SERVER.password, region_name="us-east-1")
