"""Talks in AMQP 0-9-1."""

from pamqp.body import ContentBody
from pamqp.commands import Basic, Channel, Confirm, Connection, Queue, Tx
from pamqp.frame import marshal
from pamqp.header import ContentHeader

BODY = b"swordfish"
HEARTBEAT = b"\x08\0\0\0\0\0\0\xce"
GENERATED = "amq.gen-swordfish"


def on(channel, *methods):
    return b"".join(marshal(method, channel) for method in methods)


def content(size=2):
    return [
        ContentHeader(0, size * len(BODY), Basic.Properties(message_id="swordfish")),
        *[ContentBody(BODY)] * size,
    ]


def publish(queue="jobs", channel=1, size=2, exchange=""):
    return on(channel, Basic.Publish(exchange=exchange, routing_key=queue), *content(size))


OPEN = [
    (b"AMQP\0\0\x09\x01", on(0, Connection.Start()), "connect", "connection.start -> pushed"),
    (on(0, Connection.StartOk(response="\0guest\0swordfish")), b"", "connection.start-ok"),
    (on(1, Channel.Open()), on(1, Channel.OpenOk()), "channel.open -> ok"),
]
CONFIRMS = (on(1, Confirm.Select()), on(1, Confirm.SelectOk()), "confirm.select -> ok")
TALKS = {
    "amqp-publisher": [
        *OPEN,
        (publish(), b"", "publish jobs"),
        (publish("3f2b8c1e-abcd-4e5f-8a9b-0c1d2e3f4a5b", size=0), HEARTBEAT, "publish *"),
        (on(1, Basic.Publish(0, "events", "user.swordfish"), *content()), b"", "publish events"),
        (  # the frames of two channels alternate
            on(1, Basic.Publish(routing_key="a")) + publish("b", 2) + HEARTBEAT + on(1, *content()),
            b"",
            "publish b",
            "publish a",
        ),
        CONFIRMS,
        (
            publish("a") + publish("b") + publish("c") + publish("d"),
            on(1, Basic.Nack(2)),
            "publish b -> nack",
        ),
        (b"", on(1, Basic.Return(312, "NO_ROUTE", "", "c"), *content()), "return c -> pushed"),
        (b"", on(1, Basic.Ack(3, True)), "publish a -> ok", "publish c -> ok"),
        (b"", on(1, Channel.Close(404, "swordfish", 60, 40)), "publish d -> error"),
        (on(1, Channel.CloseOk()) + publish(), b"", "channel.close-ok", "publish jobs"),
        (on(2, Tx.Select()), on(2, Tx.SelectOk()), "tx.select -> ok"),
        (
            publish(channel=2) + on(2, Tx.Commit()),
            on(2, Tx.CommitOk()),
            "publish jobs",
            "commit of publish jobs -> ok",
        ),
    ],
    "amqp-consumer": [
        *OPEN,
        (on(1, Queue.Declare(queue="w@swordfish.pidbox", nowait=True)), b"", "queue.declare w@*.pidbox"),
        (on(1, Basic.Consume(queue="jobs")), on(1, Basic.ConsumeOk("swordfish")), "consume jobs -> ok"),
        (on(1, Basic.Consume(0, GENERATED, "own", nowait=True)), b"", "consume amq.gen-*"),
        (b"", on(1, Basic.Deliver("swordfish", 1, False, "", "a"), *content()), "deliver jobs -> pushed"),
        (b"", on(1, Basic.Deliver("own", 2, True, "", "a"), *content(0)), "deliver amq.gen-* -> pushed"),
        (on(1, Basic.Ack(1), Basic.Reject(2)), b"", "ack jobs", "reject amq.gen-*"),
        (on(1, Basic.Get(queue="mail_17")), on(1, Basic.GetEmpty()), "get mail_* -> empty"),
        (
            on(1, Basic.Get(queue="mail")),
            on(1, Basic.GetOk(3, False, "", "a", 0), *content()),
            "get mail -> ok",
        ),
        (on(1, Basic.Nack(3)), b"", "nack mail"),
        (
            on(1, Queue.Purge(queue="mail")),
            on(0, Connection.Close(320, "", 0, 0)),
            "queue.purge mail -> error",
        ),
    ],
}
HUGE = [
    [*OPEN, (on(1, Basic.Publish(), ContentHeader(0, 2**40)) + b"\3\0\1\x7f\0\0\0", b"")],
    [*OPEN, (b"", b"\1\0\1\x7f\0\0\0")],
]
