"""Clients' threads share one core only while the GIL limits them."""

import os
import threading
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from crosswind.clusters.user.clients import affinity
from tests.clusters.user.test_client_threads import Rig

ALL = os.sched_getaffinity(0) if hasattr(os, "sched_getaffinity") else set()
pytestmark = pytest.mark.skipif(len(ALL) < 2, reason="needs Linux and two cores")


def test_the_use_of_the_cpu_decides(monkeypatch):
    used = []
    clock = SimpleNamespace(monotonic=lambda: len(used), process_time=lambda: sum(used))
    monkeypatch.setattr(affinity, "time", clock)
    cores = affinity.Affinity()
    with ThreadPoolExecutor(1) as pool:
        thread = pool.submit(threading.get_native_id).result()
        for busy, pinned in [(0.1, 0), (0.8, 0), (1.8, 0), (1.0, 1), (0.8, 1), (0.5, 0), (1.1, 1), (1.8, 0)]:
            used.append(busy)
            cores.adjust([thread])
            assert len(os.sched_getaffinity(thread)) == (1 if pinned else len(ALL)), used
            assert os.sched_getaffinity(0) == ALL


def test_no_thread_stays_pinned_after_the_load(monkeypatch):
    for name, value in {"SAMPLE_S": 0.01, "GIL_BOUND": (0, 1000), "STAYS_PINNED": 0}.items():
        monkeypatch.setattr(affinity, name, value)
    with ThreadPoolExecutor(1) as of_a_driver:

        def new_id(client):
            for _ in range(3000):
                if len(os.sched_getaffinity(0)) > 1:
                    threading.Event().wait(0.005)
            return len(of_a_driver.submit(os.sched_getaffinity, 0).result())

        assert Rig(concurrency=1, new_id=new_id).run(1)[0].completion.value == 1
        assert of_a_driver.submit(os.sched_getaffinity, 0).result() == ALL
