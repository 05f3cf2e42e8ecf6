"""Reproduces the races of races.py without Crosswind, by repeating each. It needs the same libraries.

pytest -n 0 -s tests/findings/races_by_stress.py -k oauth
"""

import importlib.metadata
import random
import sys
import time
from functools import partial

import pytest
from race_cases import CASES, RQ_WORKER, redis_at

from benchmarks.stress import failures, plain_app

# How far apart the requests may start, so that some runs fail and some pass. A checkout takes long.
SPREAD_S = {"oscar_stock": 0.5, "oscar_offer": 0.5, "oauth": 0.2, "hierarkey": 0.02, "lock": 0.005}


def slow_down_queries():
    """Let a thread stand still after some of Django's queries. Without that, a reader never is late enough."""
    from django.db.backends.signals import connection_created

    draws = random.Random(0)

    def query(execute, *arguments):
        result = execute(*arguments)
        time.sleep(0.1 * (draws.random() < 0.1))
        return result

    def watch(connection, **_):
        connection.execute_wrappers[:] = [query]

    connection_created.connect(watch, weak=False)
    return partial(connection_created.disconnect, watch)


@pytest.mark.parametrize("name", CASES)
def test_the_race_happens(name, request):
    scenario, said = CASES[name]
    if name == "rq" and importlib.metadata.version("rq") != "1.10.1":
        pytest.skip("this race needs rq==1.10.1")
    if name == "hierarkey":
        request.addfinalizer(slow_down_queries())
    with plain_app() as app:
        if name == "rq":
            app.start([sys.executable, *RQ_WORKER, f"redis://{app.address('redis')}"])
            app.eventually(lambda: redis_at(app).scard("rq:workers"))
        app.spread_s = SPREAD_S.get(name, 0.05)
        runs = []
        for has_failed in failures(app, partial(scenario, twin=False), said, for_s=120):
            runs.append(has_failed)
            if len(set(runs)) == 2:
                break
    assert any(runs), f"none of {len(runs)} runs failed"
    assert not all(runs), f"all {len(runs)} runs failed, so the cause may be no race"
    print(f"{name}: {sum(runs)} of {len(runs)} runs failed: {said}")
