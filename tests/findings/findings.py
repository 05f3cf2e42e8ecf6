"""Reproduces the findings on applications in docs/found/found.md.

A test that is expected to fail is a finding, and the others show remedies. `--runxfail` prints the failures.

pip install -r tests/findings/requirements.txt
pytest -n 0 -s --runxfail tests/findings/findings.py -k dramatiq
"""

import asyncio
import json
from contextlib import suppress

import pytest
import redis
import redis.asyncio
from redis.backoff import NoBackoff
from redis.retry import Retry

import crosswind

pytestmark = pytest.mark.usefixtures("sampled_last_round")

FINDING = pytest.mark.xfail(raises=crosswind.ExplorationFailed, strict=True, reason="a known finding")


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


@FINDING
def test_dramatiq():
    crosswind.explore(Worker("dramatiq dramatiq_worker -p1 -t1", "ready for action"), dramatiq_job)


def rq_job(app, key):
    import rq

    done = app.directory / key
    queue = rq.Queue(connection=redis.from_url(url(app)))
    queue.enqueue("os.makedirs", str(done), exist_ok=True, job_id=key, retry=rq.Retry(2))
    app.eventually(done.exists, within_s=90)  # RQ waits a minute before it gives up on a fetched job


@pytest.mark.parametrize(
    "queues", [pytest.param("default low", marks=FINDING), "default"], ids=["two_queues", "one_queue"]
)
def test_rq(queues):
    worker = Worker(
        "rq worker -u redis://{db} --maintenance-interval 1 --worker-ttl 17 " + queues, "Listening on"
    )
    crosswind.explore(worker, rq_job, "lose-reply", only="(POP|MOVE) -> ok", timeout_s=120)


def dbos_job(app, key):
    from dbos import DBOSClient

    done = app.directory / key
    client = DBOSClient(system_database_url=url(app))
    client.enqueue({"workflow_name": "job", "queue_name": "default"}, str(done))
    client.destroy()
    app.eventually(done.exists, within_s=20)


@FINDING
def test_dbos():
    address = "postgresql://postgres@{db}/postgres"
    worker = Worker("{python} -m dbos_worker", "worker is ready", crosswind.Postgres, address)
    crosswind.explore(worker, dbos_job, "lose-reply")


def taskiq_job(app, key):
    done = app.directory / key
    job = {"task_id": key, "task_name": "job", "labels": {}, "args": [str(done)], "kwargs": {}}
    redis.from_url(url(app)).xadd("taskiq", {"data": json.dumps(job)})
    app.eventually(done.exists, within_s=10)


@FINDING
def test_taskiq():
    worker = Worker("{python} -m taskiq worker taskiq_worker:broker --workers 1", "Listening started")
    crosswind.explore(worker, taskiq_job, "crash", repeats=1)


@FINDING
@pytest.mark.skipif(redis.__version__ != "4.5.1", reason="this bug needs redis==4.5.1")
def test_redis_py_late_reply():
    async def two_users(app, key):
        users = [f"{key}-ann", f"{key}-bob"]
        redis.Redis(app.address("db", direct=True).host).mset({user: user for user in users})
        async with redis.asyncio.Redis(host=app.address("db").host) as db:
            for user in users:
                with suppress(TimeoutError):
                    assert await asyncio.wait_for(db.get(user), 1) == user.encode(), "another user's data"

    crosswind.explore(Store, two_users, "late-reply")


@pytest.mark.parametrize(
    "options",
    [pytest.param({}, marks=FINDING), {"retry": Retry(NoBackoff(), 0)}],
    ids=["default", "no_retries"],
)
def test_redis_py_counter(options):
    def count(app, key):
        possible_values = [b"1"]
        try:
            redis.Redis(app.address("db").host, **options).incr(key)
        except redis.ConnectionError:
            # If a reply of the handshake was lost, the client has not sent its command.
            possible_values.append(None)
        assert redis.Redis(app.address("db", direct=True).host).get(key) in possible_values

    crosswind.explore(Store, count, "lose-reply")


@pytest.mark.parametrize("timeout", [pytest.param(None, marks=FINDING), 1])
def test_redis_py_lock(timeout):
    def acquire(app, key):
        assert redis.Redis(app.address("db").host).lock(key, timeout).acquire(blocking_timeout=5)

    crosswind.explore(Store, acquire, "lose-reply")


@pytest.mark.parametrize("begin", [pytest.param(False, marks=FINDING), True], ids=["default", "begin"])
def test_dbutils(begin):
    import pymysql
    from dbutils.pooled_db import PooledDB

    from tests.systems.protocols.test_bugs_by_name import Ledger, connect

    def write_both_or_neither(app, key):
        at = app.address("db")
        db = PooledDB(pymysql, host=at.host, port=at.port, user="root", database="test").connection()
        with suppress(pymysql.Error):
            if begin:
                db.begin()
            db.cursor().execute("INSERT INTO charges VALUES (%s)", [key])
            db.cursor().execute("INSERT INTO keyed_charges VALUES (%s)", [key])
            db.commit()
        db.close()
        with connect(app.address("db", direct=True)) as db:
            tables = ("charges", "keyed_charges")
            rows = [db.cursor().execute(f"SELECT id FROM {it} WHERE id = %s", [key]) for it in tables]
        assert rows in ([0, 0], [1, 1])

    crosswind.explore(Ledger, write_both_or_neither, "lose-reply,error-reply")


@pytest.mark.parametrize("confirms", [pytest.param(False, marks=FINDING), True], ids=["default", "confirms"])
def test_celery_publisher(confirms):
    from celery import Celery

    from tests.systems.protocols.test_bugs_by_name import Shop

    def order(app, key):
        invoice = app.directory / key
        broker = f"amqp://guest:guest@{app.address('mq')}"
        with Celery(broker=broker, broker_transport_options={"confirm_publish": confirms}) as celery:
            celery.send_task("invoice", [str(invoice)])
        app.eventually(invoice.exists, within_s=10)

    crosswind.explore(Shop(late=True), order, "lose-request", only="client -> mq")


@FINDING
def test_kombu():
    from celery import Celery
    from kombu import pools

    def send(app, key):
        pools.reset()  # A pooled connection would not declare the queue again.
        with Celery(broker=f"redis://{app.address('db')}") as celery:
            celery.send_task("invoice", queue=key)

    crosswind.explore(Store, send, "lose-reply", only="EXEC of (LLEN|SADD)")
