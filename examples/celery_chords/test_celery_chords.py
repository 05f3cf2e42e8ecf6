"""Kills Celery's workers while they run chords. Needs Celery, RabbitMQ and Redis.

pytest -s -m long examples/celery_chords
"""

import pytest
from celery import Celery, chord
from redis import Redis

import crosswind

pytestmark = pytest.mark.long

WORKER = "{python} -m celery -A pipeline worker -n {name} -P threads -c 1 -l info --without-mingle --without-gossip"


def roles(acks_late):
    env = {"BROKER": "{broker}", "RESULTS": "{results}", "WORKER": "{name}", "ACKS_LATE": acks_late}
    return {
        "broker": crosswind.RabbitMQ(),
        "results": crosswind.Redis(),
        "worker": crosswind.Program(WORKER, count=2, env=env, ready="ready."),
    }


class EarlyAcks(crosswind.System):
    roles = roles(acks_late="no")
    clients = "results"
    timeout_s = 10

    class Client:
        def __init__(self, node, nodes):
            broker, results = nodes[:2]
            url = f"redis://{results.host}:{results.port}"
            self.celery = Celery(broker=f"amqp://{broker.host}:{broker.port}", backend=url)
            self.celery.conf.result_backend_thread_safe = True  # One backend, whichever thread calls.
            self.redis = Redis.from_url(url, decode_responses=True)

        def submit(self, job, records, bad_record=None):
            # Celery neither knows which jobs exist nor ignores a repeated one, so a set in Redis does both.
            if self.redis.sadd("jobs", job):
                copies = [
                    self.celery.signature("copy", (job, record, record == bad_record)) for record in records
                ]
                chord(copies, app=self.celery)(self.celery.signature("collect"), task_id=job)

        def submit_failing(self, job, records):
            self.submit(job, records, bad_record=records[-1])

        def state(self, job):
            status = self.celery.backend.get_task_meta(job, cache=False)["status"]
            if status in ("SUCCESS", "FAILURE"):
                return "succeeded" if status == "SUCCESS" else "failed"
            if self.redis.exists(f"attempts:{job}"):
                return "running"
            return "pending" if self.redis.sismember("jobs", job) else None

        def output(self, job):
            meta = self.celery.backend.get_task_meta(job, cache=False)
            return meta["result"] if meta["status"] == "SUCCESS" else None

        def attempts(self, job):
            for attempt, ended in self.redis.hgetall(f"attempts:{job}").items():
                task, worker, started = attempt.split()
                yield {
                    "task": task,
                    "worker": worker,
                    "started": float(started),
                    "ended": float(ended or 0) or None,
                }

        def close(self):
            # Otherwise each result would try to unsubscribe when it is freed, and wait for a Redis that is gone.
            self.celery.backend.result_consumer.subscribed_to.clear()
            self.celery.backend.result_consumer.stop()
            self.celery.close()
            self.redis.close()


class LateAcks(EarlyAcks):
    roles = roles(acks_late="yes")


def test_by_default_a_killed_worker_leaves_its_job_unfinished():
    with pytest.raises(AssertionError, match="An accepted job is kept, and ends") as failure:
        crosswind.run(EarlyAcks, workload="jobs", nemesis="kill:worker", time_limit_s=12)
    print(failure.value)


def test_with_late_acknowledgements_each_record_counts_once():
    crosswind.run(LateAcks, workload="jobs", nemesis="kill:worker", time_limit_s=12)
