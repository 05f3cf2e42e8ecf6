"""AMQP's rarer traffic."""

import pytest
from pamqp.commands import Basic, Channel, Queue, Tx

from crosswind.clusters.proxies.exchanges import Watcher
from tests.clusters.proxies.protocols.talk_amqp import CONFIRMS, OPEN, content, on, publish
from tests.clusters.proxies.protocols.talks import replies, watch


def test_an_empty_name_stands_for_the_declared_queue():
    declare = (on(1, Queue.Declare(queue="jobs")), on(1, Queue.DeclareOk("jobs", 0, 0)))
    deliver = on(1, Basic.ConsumeOk("a"), Basic.Deliver("a", 1, False, "", "jobs"), *content())
    piece = watch([*OPEN, declare, (on(1, Basic.Consume()), deliver)])[-1]
    assert (piece.label, piece.exchange.routine) == ("deliver jobs -> pushed", False)


def test_a_reply_may_overtake_that_of_a_cancel():
    asked = on(1, Basic.Cancel("a"), Basic.Get(queue="jobs"))
    answered = on(1, Basic.GetOk(1, False, "", "a", 0), *content(), Basic.CancelOk("a"))
    assert replies(watch([*OPEN, (asked, answered)]))[-2:] == ["get jobs -> ok", "cancel -> ok"]


def test_a_channel_that_closes_with_a_method_in_flight_starts_anew():
    close = (publish("a") + on(1, Basic.Cancel("a"), Channel.Close(200, "", 0, 0)), on(1, Channel.CloseOk()))
    talk = [*OPEN, CONFIRMS, close, OPEN[-1], CONFIRMS, (publish("b"), on(1, Basic.Ack(1)))]
    assert replies(watch(talk))[-1] == "publish b -> ok"


def test_a_second_select_keeps_the_transaction():
    asked = on(1, Tx.Select()) + publish() + on(1, Tx.Select(), Tx.Commit())
    assert watch([*OPEN, (asked, b"")])[-1].label == "commit of publish jobs"


def test_a_recover_without_a_reply_is_work():
    assert not watch([*OPEN, (b"\1\0\1\0\0\0\5\0\x3c\0\x64\1\xce", b"")])[-1].exchange.routine


@pytest.mark.parametrize("tag", [3, 0])
def test_a_nack_names_only_publishes_that_wait(tag):
    piece = watch(
        [*OPEN, CONFIRMS, (publish(exchange="news") * 3, on(1, Basic.Ack(2), Basic.Ack(tag, True)))]
    )[-1]
    assert piece.error.reply == on(1, Basic.Ack(1, True), Basic.Nack(3, False, False))


def test_the_one_queue_of_the_default_exchange_never_keeps_a_message_that_it_rejects():
    assert not watch([*OPEN, CONFIRMS, (publish(), on(1, Basic.Ack(1)))])[-1].error


@pytest.mark.parametrize("refused", range(3))
@pytest.mark.parametrize("size", [1, 100])
def test_a_refused_publish_gets_its_nack_within_a_shared_confirm(refused, size):
    watcher = Watcher()
    watch([*OPEN, CONFIRMS], watcher=watcher)
    asked = watcher.sent(publish() * 3)
    watcher.give_error([it for it in asked if it.error][refused])
    assert b"".join(watcher.forward(it)[0] for it in asked).count(b"jobs") == 2
    later = on(1, Basic.Cancel("a"))
    reply = on(1, Basic.Ack(3, True)) + later
    pieces = [it for at in range(0, len(reply), size) for it in watcher.replied(reply[at : at + size])]
    confirms = [Basic.Nack(at + 1, False, True) if at == refused else Basic.Ack(at + 1) for at in range(3)]
    assert b"".join(watcher.forward(it)[0] for it in pieces) == on(1, *confirms) + later


def test_heartbeats_pass_while_a_refused_publish_waits():
    watcher = Watcher()
    heartbeat = b"\x08" + bytes(6) + b"\xce"
    watch([*OPEN, CONFIRMS], watcher=watcher)
    first, *_ = watcher.sent(publish())
    watcher.give_error(first)
    watcher.forward(first)
    assert [watcher.forward(it) for it in watcher.replied(heartbeat)] == [(heartbeat, b"")]


def test_a_returned_message_gets_no_nack():
    returned = (
        publish(exchange="news"),
        on(1, Basic.Return(312, "NO_ROUTE", "", "jobs"), *content(), Basic.Ack(1)),
    )
    assert not watch([*OPEN, CONFIRMS, returned])[-1].error
    assert watch([*OPEN, CONFIRMS, returned, (publish(exchange="news"), on(1, Basic.Ack(2)))])[-1].error
