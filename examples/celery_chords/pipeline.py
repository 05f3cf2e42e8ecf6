"""A job as a Celery chord: one task for each record, and a last task that collects their results."""

import os
import time

from celery import Celery
from redis import Redis

app = Celery(broker=f"amqp://{os.environ['BROKER']}", backend=f"redis://{os.environ['RESULTS']}")
app.conf.broker_transport_options = {"confirm_publish": True}
app.conf.worker_prefetch_multiplier = 1
# By default a worker acknowledges a task before it runs it. If the worker then dies, nobody runs the task again.
app.conf.task_acks_late = os.environ["ACKS_LATE"] == "yes"
notes = Redis.from_url(f"redis://{os.environ['RESULTS']}")


@app.task(name="copy")
def copy(job: str, record: int, fails: bool) -> int:
    # Celery keeps no list of attempts, so each task notes its own.
    attempt = f"{record} {os.environ['WORKER']} {time.time()}"
    notes.hset(f"attempts:{job}", attempt, "")
    time.sleep(0.2)  # A fault must have time to meet the task.
    notes.hset(f"attempts:{job}", attempt, time.time())
    if fails:
        raise ValueError(f"bad record {record}")
    return record


@app.task(name="collect")
def collect(records: list[int]) -> list[int]:
    return records
