"""Finds the Celery job that runs before its transaction commits. Needs PostgreSQL, psycopg, Redis and Celery.

pytest -s examples/races/test_job.py
"""

import pytest
from celery import Celery
from common import Database, connect, sql

import crosswind

# In the pool `solo`, a worker sends one request at a time.
WORKER = "celery -b redis://{redis} -A mails worker -Psolo -linfo --without-mingle --without-gossip --without-heartbeat"


class Site(crosswind.System):
    roles = {
        "db": Database(),
        "redis": crosswind.Redis(),
        "worker": crosswind.Program(WORKER, ready="ready.", env={"DATABASE": "postgresql://postgres@{db}"}),
    }


def enqueue(app, name):
    with Celery(broker=f"redis://{app.address('redis')}") as celery, celery.connection_for_write() as broker:
        celery.send_task("mails.welcome", [name], connection=broker)


def sign_up(app, key, after_commit=False):
    def request():
        with connect(app.address("db")) as db, db.transaction():
            db.execute("INSERT INTO users VALUES (%s)", [key])
            if not after_commit:
                enqueue(app, key)
        if after_commit:
            enqueue(app, key)

    app.together(request)  # the worker is the other actor
    [[outcome]] = app.eventually(lambda: sql(app, "SELECT outcome FROM mails WHERE name = %s", key))
    assert outcome == "sent", f"the job ended with: {outcome}"


def sign_up_and_then_enqueue(app, key):
    sign_up(app, key, after_commit=True)


def test_the_job_runs_before_the_commit():
    with pytest.raises(AssertionError, match="the job ended with: no such user") as failure:
        crosswind.explore(Site, sign_up, "race")
    print(failure.value)


def test_a_job_after_the_commit_finds_its_user():
    assert crosswind.explore(Site, sign_up_and_then_enqueue, "race", switches=1).complete
