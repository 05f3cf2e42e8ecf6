"""`error-reply` and a queue of RabbitMQ that is really full."""

from contextlib import nullcontext

import pika
import pytest

import crosswind
from tests.systems.protocols.test_bugs_by_name import installed

pytestmark = [pytest.mark.long, pytest.mark.systems]
FULL = {"x-max-length": 0, "x-overflow": "reject-publish"}


class Broker:
    start_s = 240
    roles = {"mq": crosswind.RabbitMQ()}


@pytest.fixture(scope="module")
def app():
    installed(Broker.roles["mq"], "amqp")
    with crosswind.start(Broker) as app:
        yield app


def outcome(app, trouble, exchange, *queues):
    """Publish to new queues with these arguments. Return what each holds, and the fate of the next publish."""
    at = app.address("mq")
    with pika.BlockingConnection(pika.ConnectionParameters(at.host, at.port)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        other, *names = (
            channel.queue_declare("", exclusive=True, arguments=it).method.queue for it in ({}, *queues)
        )
        for name in names:
            channel.queue_bind(name, "amq.fanout")
        with trouble, pytest.raises(pika.exceptions.NackError) as raised:
            channel.basic_publish(exchange, names[0], b"x" * 300_000, mandatory=True)
        channel.basic_publish("", other, b"next")
        held = [channel.basic_get(name)[2] is not None for name in names]
        return raised.value.messages, held, channel.basic_get(other)[2]


@pytest.mark.parametrize("exchange", ["", "amq.fanout"])
def test_a_full_queue_does_not_take_the_message(app, exchange):
    real = outcome(app, nullcontext(), exchange, FULL)
    assert real == ([], [False], b"next")
    assert outcome(app, app.fault("error-reply", "client", "mq", at="publish"), exchange, {}) == real


def test_the_other_queues_of_an_exchange_take_the_message(app):
    messages, held, later = outcome(app, nullcontext(), "amq.fanout", {}, FULL)
    assert held == [True, False]
    fault = app.fault("error-reply", "client", "mq", at="publish amq.fanout -> ok", exact=True)
    assert outcome(app, fault, "amq.fanout", {}) == (messages, [True], later)
