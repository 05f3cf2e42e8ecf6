"""The process that forks a child for each attempt of a worker: `python -m …launcher STORE_URL`.

A new Python process needs more than half a second to load the store's client, and a worker cannot fork, because gRPC
has threads. So this process loads the client once, and each child inherits it.

Both directions carry lines of JSON. On stdin come {"run": Assignment} and {"discard": Assignment}. On stdout go
{"result": Result} or {"failure": Failure}, and then {"exit": the child's exit code}. When stdin is closed, the launcher
kills its child and exits. That is how a worker ends an attempt, and it also happens when the worker dies.
"""

from __future__ import annotations

import contextlib
import gc
import json
import multiprocessing
import os
import signal
import sys
from collections.abc import Callable
from functools import cache, partial
from multiprocessing.connection import wait
from typing import IO

from google.protobuf.json_format import MessageToDict, ParseDict

from crosswind.system.orchestrator.mapreduce import processes
from crosswind.system.orchestrator.mapreduce.attempt import Attempt, Outcome, failure_of
from crosswind.system.orchestrator.mapreduce.bucket import Bucket, S3Bucket
from crosswind.system.orchestrator.mapreduce.program import user_error
from crosswind.system.orchestrator.pb import jobs_pb2 as pb
from crosswind.system.orchestrator.worker.storage.errors import StoreError

# How soon the launcher notices the death of a child that has forked.
POLL_S = 0.1
# A task keeps many small lists. With Python's default of 700, its garbage collector would look at them again and again.
ALLOCATIONS_PER_COLLECTION = 20_000


def serve(endpoint: str, attempt_class: type[Attempt] = Attempt) -> None:
    """Serve requests until stdin is closed."""
    # Ctrl-C reaches the whole process group. The launcher ignores it, and ends when the worker closes its stdin.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    # Keep the original stdout for the replies, and redirect stdout to the worker's stderr. Otherwise, whatever a job's
    # program prints would be mixed into the replies.
    replies = os.fdopen(os.dup(sys.stdout.fileno()), "w")
    os.dup2(sys.stderr.fileno(), sys.stdout.fileno())
    # The children can share a cached client. The launcher itself sends no request to the store, so the client has no
    # open connection that they would inherit.
    open_bucket = cache(partial(S3Bucket, endpoint))

    processes.adopt_orphans()
    with contextlib.suppress(BrokenPipeError), replies:
        for line in sys.stdin:
            [(verb, fields)] = json.loads(line).items()
            assignment = ParseDict(fields, pb.Assignment())
            bucket = open_bucket(assignment.bucket)
            if verb == "run":
                work = attempt_class(assignment, bucket, partial(_send_outcome, replies)).run
            else:
                work = partial(_discard, assignment, bucket)

            _send(replies, {"exit": _run_in_child(work, replies)})


def _run_in_child(work: Callable[[], None], replies: IO[str]) -> int | None:
    """Run a child until it ends or stdin is closed. End all processes that it has started, and return its exit code."""
    gc.freeze()  # Otherwise the child's garbage collector would touch, and so copy, all inherited pages.
    child = multiprocessing.get_context("fork").Process(target=_be_child, args=(work, replies))
    child.start()
    assert child.pid is not None
    # The sentinel alone is not enough, because a process that the child has forked keeps it open.
    while child.is_alive():
        processes.reap_orphans(child.pid)
        # The worker sends nothing while a child runs, so stdin is ready only if it was closed.
        if wait([sys.stdin.fileno(), child.sentinel], POLL_S):
            child.kill()
            child.join()
    processes.end_leftovers(child.pid)
    return child.exitcode


def _be_child(work: Callable[[], None], replies: IO[str]) -> None:
    processes.become_task()
    # A process that the program forks must neither report, nor hide the launcher's end from the worker.
    os.register_at_fork(after_in_child=replies.close)
    gc.set_threshold(ALLOCATIONS_PER_COLLECTION)
    try:
        work()
    except BaseException as error:
        if replies.closed:
            raise
        _send_outcome(replies, failure_of(user_error("the task", error)))
    # A usual exit would wait for the threads and processes that the program has left running.
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(0)


def _discard(assignment: pb.Assignment, bucket: Bucket) -> None:
    """Remove what a lost attempt wrote. It may have done so after its job was published and cleaned up."""
    with contextlib.suppress(StoreError):
        bucket.remove(info.key for info in bucket.objects(assignment.attempt_prefix))


def _send_outcome(replies: IO[str], outcome: Outcome) -> None:
    kind = "result" if isinstance(outcome, pb.Result) else "failure"
    _send(replies, {kind: MessageToDict(outcome)})


def _send(replies: IO[str], reply: object) -> None:
    # A killed child may have left an unfinished line. The leading newline keeps this reply apart from that line.
    replies.write(f"\n{json.dumps(reply)}\n")
    replies.flush()


if __name__ == "__main__":
    serve(sys.argv[1])
