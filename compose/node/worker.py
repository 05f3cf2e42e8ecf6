"""Starts a worker's container: creates the bucket that BUCKET names, if any, then runs the worker."""

from __future__ import annotations

import logging
import os
import sys

from crosswind.system.orchestrator import logs

# Under `system`, whose lines are logged from INFO up.
log = logging.getLogger("crosswind.system.orchestrator.worker.bucket")


def main() -> None:
    bucket = os.environ.get("BUCKET")
    if bucket:
        logs.configure(os.environ["WORKER_ID"], "INFO")
        ensure_bucket(bucket)
    os.execvp(sys.executable, [sys.executable, "-m", "crosswind.system.orchestrator.worker"])


def ensure_bucket(bucket: str) -> None:
    """Create the bucket. If the store is down, only log it, since a worker also has other work."""
    import boto3
    from botocore.config import Config
    from botocore.exceptions import BotoCoreError, ClientError

    timeouts = Config(
        connect_timeout=2, read_timeout=5, retries={"total_max_attempts": 3, "mode": "standard"}
    )
    store = boto3.client("s3", config=timeouts)
    try:
        store.create_bucket(Bucket=bucket)
        log.info("Bucket made", extra={"bucket": bucket})
    except (store.exceptions.BucketAlreadyOwnedByYou, store.exceptions.BucketAlreadyExists):
        log.info("Bucket is there", extra={"bucket": bucket})
    except (BotoCoreError, ClientError) as error:
        log.warning("Bucket could not be made: %s", error, extra={"bucket": bucket})


if __name__ == "__main__":
    main()
