"""Kafka's polls and passing errors. kafka-python decodes what the caller gets."""

import pytest
from kafka.protocol.consumer import OffsetCommitResponse
from kafka.protocol.metadata import ApiVersionsRequest, ApiVersionsResponse
from kafka.protocol.producer import EndTxnRequest, EndTxnResponse, ProduceResponse

from crosswind.clusters.proxies.exchanges import Watcher
from tests.clusters.proxies.protocols.talk_kafka import (
    METADATA,
    commit,
    committed,
    fetch,
    fetched,
    produce,
    produced,
    step,
    wire,
)
from tests.clusters.proxies.protocols.talks import replies, watch


def exchanges(*talk):
    return [it.exchange for it in watch([METADATA, *talk]) if it.names and it.side == "request"][1:]


def refuse(request, version):
    """Return the reply that a caller gets instead. Check that the broker gets no more than an ApiVersions."""
    watcher = Watcher()
    (piece,) = watcher.sent(wire(request, version, 9))
    watcher.give_error(piece)
    stand_in, _ = watcher.forward(piece)
    assert ApiVersionsRequest.decode(stand_in, 0, header=True, framed=True).header.request_api_key == 18
    reply = wire(ApiVersionsResponse(), 0, 9)
    given = b"".join(
        watcher.forward(it)[0] for part in (reply[:3], reply[3:]) for it in watcher.replied(part)
    )
    assert replies(watch([METADATA], watcher=watcher)) == ["Metadata -> ok"]
    assert given[:8] == (len(given) - 4).to_bytes(4) + (9).to_bytes(4)
    return given


def test_empty_fetches_are_equal_until_records_come():
    first, second, full = exchanges(
        step(fetch("orders", epoch=1), fetched(b""), 16, number=1),
        step(fetch("orders", epoch=2), fetched(b""), 16, number=2),
        step(fetch("orders", epoch=3), fetched(b"record"), 16, number=3),
    )
    assert first.harmless
    assert (first.request, first.reply) == (second.request, second.reply)
    assert not full.harmless


def test_writes_are_never_harmless_or_routine():
    talk = step(produce("orders"), produced(6), 9), step(commit(), committed(), 8)
    assert [(it.harmless, it.routine) for it in exchanges(*talk)] == [(False, False)] * 2


@pytest.mark.parametrize("version", range(3, 14))
def test_a_refused_produce_fails_in_each_partition(version):
    name = "o" * 200  # its length takes two bytes
    given = refuse(produce(name), version)
    (topic,) = ProduceResponse.decode(given, version, header=True, framed=True).responses
    assert topic.name == name if version < 13 else topic.topic_id.int == 0x1234
    assert [
        (partition_response.index, partition_response.error_code, partition_response.base_offset)
        for partition_response in topic.partition_responses
    ] == [
        (0, 6, -1),
        (7, 6, -1),
    ]


@pytest.mark.parametrize("version", range(2, 11))
def test_a_refused_commit_fails_in_each_partition(version):
    (topic,) = OffsetCommitResponse.decode(
        refuse(commit(), version), version, header=True, framed=True
    ).topics
    assert [(partition.partition_index, partition.error_code) for partition in topic.partitions] == [(3, 14)]


@pytest.mark.parametrize("version", range(6))
def test_a_refused_end_of_a_transaction_fails(version):
    given = refuse(EndTxnRequest(committed=True), version)
    assert EndTxnResponse.decode(given, version, header=True, framed=True).error_code == 14


def test_only_a_write_that_waited_for_replicas_can_time_out():
    waited, did_not_wait, failed = exchanges(
        step(produce("orders"), produced(0), 9),
        step(produce("orders", acks=1), produced(0), 9),
        step(produce("orders"), produced(6), 9),
    )
    (topic,) = ProduceResponse.decode(waited.failure.reply, 9, header=True, framed=True).responses
    assert [partition_response.error_code for partition_response in topic.partition_responses] == [7, 7]
    assert (did_not_wait.failure, failed.failure) == (None, None)


def test_a_version_that_the_library_does_not_know_names_the_remedy():
    request = wire(fetch("orders"), 18)
    (piece,) = Watcher().sent(request[:7] + b"\x3f" + request[8:])
    assert piece.exchange.problem.endswith("pip install --upgrade kafka-python")


@pytest.mark.parametrize("cursor", [b"\xff", b"\1\7orders\0\0\0\5\0"])
def test_a_struct_may_be_null(cursor):
    request = b"\0\x4b\0\0\0\0\0\1\xff\xff\0" + b"\2\7orders\0" + b"\0\0\0\x09" + cursor + b"\0"
    reply = b"\0\0\0\1\0" + b"\0\0\0\0\1" + cursor + b"\0"
    talk = [[len(it).to_bytes(4) + it for it in (request, reply)]]
    assert replies(watch(talk)) == ["DescribeTopicPartitions orders -> ok"]
