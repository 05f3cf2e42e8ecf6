"""Finds the job that Celery loses on Redis, in spite of late acknowledgements. Needs Redis and Celery 5.7.

pytest -s examples/celery_jobs
"""

import pytest
from celery import Celery

import crosswind

# Workers that do not talk to each other start sooner and have fewer exchanges.
NO_WORKER_CHATTER = "--without-mingle --without-gossip --without-heartbeat"


class Shop(crosswind.System):
    roles = {
        "redis": crosswind.Redis(),
        "worker": crosswind.Program(
            "celery -b redis://{redis} -A tasks worker -c1 -linfo " + NO_WORKER_CHATTER, ready="ready."
        ),
    }


def order(app, key):
    invoice = app.directory / key
    with Celery(broker=f"redis://{app.address('redis')}") as celery:
        celery.send_task("tasks.invoice", [str(invoice)])
    app.eventually(invoice.exists, within_s=10)


def test_one_lost_reply_loses_a_job():
    with pytest.raises(AssertionError, match=r"FAIL +lose-reply +worker -> redis: BRPOP -> ok") as failure:
        crosswind.explore(Shop, order, "lose-reply", fail_fast=True)
    print(failure.value)
