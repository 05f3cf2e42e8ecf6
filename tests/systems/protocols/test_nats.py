"""A real NATS with JetStream, and nats-py."""

import nats
import pytest

import crosswind
from tests.systems.protocols.test_bugs_by_name import failures, installed

pytestmark = [pytest.mark.long, pytest.mark.systems, pytest.mark.usefixtures("sampled_last_round")]


class Server:
    ports = {"nats": 4222}
    requires = {"nats-server": "apt install nats-server"}

    def start(self, node, nodes):
        return [
            "nats-server",
            "-js",
            "-sd",
            ".",
            "-a",
            node.listen["nats"].host,
            "-p",
            node.listen["nats"].port,
        ]


class Mailer:
    def __init__(self, acks):
        self.roles = {
            "nats": installed(Server(), "nats"),
            "mailer": crosswind.Program(
                f"{{python}} -m nats_mailer {{nats}} {acks}", ready="consuming", restart=True
            ),
        }


async def order(app, key):
    server = await nats.connect(str(app.address("nats", direct=True)))
    mail = app.directory / key
    await server.jetstream().publish(f"orders.{key}", bytes(mail))
    await server.close()
    app.eventually(mail.exists, within_s=6)


def test_a_consumer_that_acknowledges_before_it_works_loses_an_order():
    found = failures(Mailer("early"), order, "lose-reply")
    assert "lose-reply mailer -> nats: ack ORDERS -> ok" in found


def test_a_consumer_that_works_before_it_acknowledges_needs_no_allow_gaps():
    result = crosswind.explore(Mailer("late"), order, "lose-request,lose-reply,crash")
    assert {"deliver ORDERS -> pushed", "ack ORDERS -> ok"} <= {
        trial.point.label for trial in result.trials if trial.hit
    }
