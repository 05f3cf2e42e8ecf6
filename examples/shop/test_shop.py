"""Tests shop.py with roles, and with a workload, a check and a fault of our own. Needs redis-server.

pytest examples/shop
"""

import http.client
import json
from collections import Counter

import pytest
import redis

import crosswind


def api(idempotent):
    env = {"DB": "{db}", "IDEMPOTENT": idempotent}
    return crosswind.Program("{python} -m shop {listen.host}", port=8000, count=2, env=env)


class Shop(crosswind.System):
    requires = {"redis-server": "apt-get install redis-server"}
    roles = {
        "db": crosswind.Program("redis-server --bind {listen.host} --protected-mode no", port=6379),
        "api": api(idempotent="no"),
    }

    class Client:
        def __init__(self, node, nodes):
            self.http = http.client.HTTPConnection(node.host, node.port, timeout=2)

        def pay(self, order):
            self.ask("POST", f"/pay/{order}")

        def charges(self):
            return self.ask("GET", "/charges")

        def ask(self, method, path):
            self.http.request(method, path)
            answer = self.http.getresponse()
            body = answer.read() if answer.status == 200 else b""
            if not body:  # a kill may cut the answer short
                raise ConnectionError(answer.reason)  # the payment may have been made
            return json.loads(body)


class RepairedShop(Shop):
    roles = Shop.roles | {"api": api(idempotent="yes")}


class Payments:
    def draw(self, rng):
        return "pay", rng.randrange(10**12)

    def final_reads(self):
        return [("charges", None)]

    def check(self, history):
        """Check that no order is charged twice, and that each paid order is charged."""
        for read in history.final("charges"):
            charged = Counter(read.result)
            for pay in history.all("pay"):
                assert charged[pay.value] <= 1, f"order {pay.value} was charged {charged[pay.value]} times"
                assert charged[pay.value] or pay.type != "ok", f"order {pay.value} was paid but not charged"


class HoldWrites:
    """Makes Redis hold writes back for a moment, as it does in a planned failover."""

    aim = "db"

    def inject(self, node, rng):
        with redis.Redis(node.host, node.port) as db:
            is_paused = db.client_pause(rng.randint(50, 200), all=False)
        # The text is the evidence that the fault had an effect.
        return "Redis confirmed the pause" if is_paused else False


FAULTS = ["kill:api", "partition", "lose-reply", HoldWrites()]


def test_the_retry_charges_twice():
    with pytest.raises(AssertionError, match=r"order \d+ was charged \d+ times"):
        crosswind.run(Shop(), workload=Payments(), nemesis=FAULTS, seed=1, time_limit_s=8)


def test_an_idempotent_retry_charges_once():
    crosswind.run(RepairedShop(), workload=Payments(), nemesis=FAULTS, seed=1, time_limit_s=8)
