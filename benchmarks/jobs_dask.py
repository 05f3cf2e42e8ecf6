"""The word count of benchmarks/jobs.py on Dask: `python -m benchmarks.jobs_dask SCHEDULER STYLE PREFIX OUTPUT_KEY`.

STYLE is `words`, the usual pipeline of a bag, or `batches`, which gives each partition to a Counter. The environment
names the store. The workers read the objects under PREFIX, and the counts go to OUTPUT_KEY as JSON.
"""

from __future__ import annotations

import json
import sys
from collections import Counter
from functools import cache
from typing import Any

BUCKET = "pipeline-data"


@cache
def store() -> Any:
    import boto3
    from botocore.config import Config

    return boto3.client("s3", config=Config(proxies={}, s3={"addressing_style": "path"}))


def warm_up() -> None:
    """Load in a worker what its first task would otherwise have to."""
    import dask.bag  # noqa: F401

    store().head_bucket(Bucket=BUCKET)


def read_lines(key: str) -> list[str]:
    text: str = store().get_object(Bucket=BUCKET, Key=key)["Body"].read().decode()
    return text.split("\n")


def count_words(lines: list[str]) -> Counter[str]:
    # Small batches stay in the processor's cache, which is faster than one call for the whole partition.
    counts: Counter[str] = Counter()
    for start in range(0, len(lines), 3000):
        counts.update(" ".join(lines[start : start + 3000]).split())
    return counts


def add_up(counters: list[Counter[str]]) -> Counter[str]:
    total: Counter[str] = Counter()
    for counter in counters:
        total.update(counter)
    return total


def main(scheduler: str, style: str, prefix: str, output_key: str) -> None:
    from dask import bag
    from dask.delayed import delayed
    from distributed import Client

    keys = [item["Key"] for item in store().list_objects_v2(Bucket=BUCKET, Prefix=prefix)["Contents"]]
    partitions = [delayed(read_lines)(key) for key in keys]
    with Client(scheduler):
        if style == "words":
            counts = dict(bag.from_delayed(partitions).map(str.split).flatten().frequencies().compute())
        else:
            counts = delayed(add_up)([delayed(count_words)(lines) for lines in partitions]).compute()
    store().put_object(Bucket=BUCKET, Key=output_key, Body=json.dumps(counts).encode())


if __name__ == "__main__":
    # Under its real name, the workers import this module once, and so keep their clients of the store.
    from benchmarks import jobs_dask

    jobs_dask.main(*sys.argv[1:])
