"""Reproduces the findings on applications in docs/found.md. A test that fails is a finding.

pip install dramatiq rq dbos
pytest -n 0 -s tests/findings/findings.py -k dramatiq
"""

from contextlib import suppress

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import crosswind


class Store:
    roles = {"db": crosswind.Redis()}


class Worker:
    def __init__(self, command, ready, db=crosswind.Redis, url="redis://{db}"):
        self.url = url
        self.roles = {
            "db": db(),
            "worker": crosswind.Program(command, ready=ready, env={"URL": url}, restart=True),
        }


def url(app):
    return app.system.url.format(db=app.address("db", direct=True))


def dramatiq_job(app, key):
    from dramatiq import Message
    from dramatiq.brokers.redis import RedisBroker

    done = app.directory / key
    RedisBroker(url=url(app)).enqueue(Message("default", "job", (str(done),), {}, {}))
    app.eventually(done.exists, within_s=20)


def test_dramatiq():
    crosswind.explore(Worker("dramatiq dramatiq_worker -p1 -t1", "ready for action"), dramatiq_job)


def rq_job(app, key):
    import rq

    done = app.directory / key
    queue = rq.Queue(connection=redis.from_url(url(app)))
    queue.enqueue("os.makedirs", str(done), exist_ok=True, job_id=key, retry=rq.Retry(2))
    app.eventually(done.exists, within_s=90)  # RQ waits a minute before it gives up on a fetched job


@pytest.mark.parametrize("queues", ["default low", "default"], ids=["two_queues", "one_queue"])
def test_rq(queues):
    worker = Worker(
        "rq worker -u redis://{db} --maintenance-interval 1 --worker-ttl 17 " + queues, "Listening on"
    )
    crosswind.explore(worker, rq_job, "lose-reply", only="(POP|MOVE) -> ok", timeout_s=120)


def dbos_job(app, key):
    from dbos import DBOSClient

    done, client = app.directory / key, DBOSClient(system_database_url=url(app))
    client.enqueue({"workflow_name": "job", "queue_name": "default"}, str(done))
    client.destroy()
    app.eventually(done.exists, within_s=20)


def test_dbos():
    address = "postgresql://postgres@{db}/postgres"
    worker = Worker("{python} -m dbos_worker", "worker is ready", crosswind.Postgres, address)
    crosswind.explore(worker, dbos_job, "lose-reply")


@pytest.mark.parametrize("options", [{}, {"retry": Retry(NoBackoff(), 0)}], ids=["default", "no_retries"])
def test_redis_py_counter(options):
    def count(app, key):
        with suppress(redis.ConnectionError):
            redis.Redis(app.address("db").host, **options).incr(key)
        assert redis.Redis(app.address("db", direct=True).host).get(key) == b"1"

    crosswind.explore(Store, count, "lose-reply")


@pytest.mark.parametrize("timeout", [None, 1])
def test_redis_py_lock(timeout):
    def acquire(app, key):
        assert redis.Redis(app.address("db").host).lock(key, timeout).acquire(blocking_timeout=5)

    crosswind.explore(Store, acquire, "lose-reply")
