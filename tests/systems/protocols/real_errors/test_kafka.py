"""`error-reply` and two real brokers: one that does not lead, and a leader whose follower stands still.

A client would hide these errors behind its retries. So kafka-python only encodes the requests and decodes the replies.
"""

import socket
from contextlib import nullcontext
from functools import partial

import pytest
from kafka.protocol.consumer import OffsetCommitRequest, OffsetCommitResponse
from kafka.protocol.producer import ProduceRequest, ProduceResponse
from kafka.record.memory_records import MemoryRecordsBuilder

import crosswind
from crosswind.system.servers import kafka
from tests.clusters.proxies.protocols.talk_kafka import wire
from tests.systems.protocols.test_bugs_by_name import installed

confluent_kafka = pytest.importorskip("confluent_kafka")
pytestmark = [pytest.mark.long, pytest.mark.systems]
BROKERS = {"one": 1, "two": 2}


class Broker(crosswind.Kafka):
    def start(self, node, nodes):
        at = node.listen
        first = next(it for it in nodes if it.role == "one")
        settings = {
            "node.id": BROKERS[node.role],
            "controller.quorum.voters": f"1@{(at if node.role == 'one' else first.address)['controller']}",
            "inter.broker.listener.name": "DIRECT",
            "listener.security.protocol.map": "KAFKA:PLAINTEXT,DIRECT:PLAINTEXT,CONTROLLER:PLAINTEXT",
            "listeners": ",".join(f"{name.upper()}://{address}" for name, address in at.items()),
            "advertised.listeners": f"KAFKA://{node.address['kafka']},DIRECT://{at['direct']}",
            "default.replication.factor": 2,
            "offsets.topic.replication.factor": 2,
            "offsets.commit.timeout.ms": 2000,
            "broker.session.timeout.ms": 60_000,  # a paused follower stays in sync
        }
        if node.role == "two":
            listeners = f"KAFKA://{at['kafka']},DIRECT://{at['direct']}"
            settings |= {"process.roles": "broker", "listeners": listeners}
        return kafka.server(node, settings)

    def ready(self, node):
        return kafka.partitions(node, "none") == {}


class Pair:
    start_s = 180
    roles = {name: Broker() for name in BROKERS}


@pytest.fixture(scope="module")
def app():
    installed(crosswind.Kafka(), "kafka")
    with crosswind.start(Pair) as app:
        app.eventually(lambda: kafka.has_coordinator(app.node("one", direct=True)), within_s=60)
        leader_and_follower(app, "orders")
        yield app


def leader_and_follower(app, topic):
    def led():
        found = [kafka.partitions(app.node(it, direct=True), topic, create=True).get(0) for it in BROKERS]
        return all(it and it.in_sync == 2 for it in found) and found[0]

    leader = app.eventually(led, within_s=60).leader
    return sorted(BROKERS, key=lambda name: BROKERS[name] != leader)


def ask(app, broker, request, response, version):
    at = app.address(broker)
    with socket.create_connection((at.host, at.port), 60) as server, server.makefile("rb") as replies:
        server.sendall(wire(request, version))
        size = replies.read(4)
        return response.decode(size + replies.read(int.from_bytes(size)), version, header=True, framed=True)


def produce(app, broker):
    records = MemoryRecordsBuilder(2, 0, 1000)
    topic = ProduceRequest.TopicProduceData
    records.append(None, None, b"order")
    records.close()
    data = topic(
        name="orders", partition_data=[topic.PartitionProduceData(index=0, records=bytes(records.buffer()))]
    )
    request = ProduceRequest(acks=-1, timeout_ms=2000, transactional_id=None, topic_data=[data])
    return ask(app, broker, request, ProduceResponse, 9).responses[0].partition_responses[0]


def commit(app, broker, offset):
    topic = OffsetCommitRequest.OffsetCommitRequestTopic
    partition = topic.OffsetCommitRequestPartition(partition_index=0, committed_offset=offset)
    request = OffsetCommitRequest(group_id="shop", topics=[topic(name="orders", partitions=[partition])])
    return ask(app, broker, request, OffsetCommitResponse, 8).topics[0].partitions[0].error_code


def test_a_refused_produce_is_not_written_and_one_that_timed_out_is(app):
    leader, follower = leader_and_follower(app, "orders")

    def outcome(trouble, broker):
        before = app.eventually(lambda: (it := produce(app, leader)).error_code == 0 and it, within_s=30)
        with trouble:
            failed = produce(app, broker)
        return failed.error_code, produce(app, leader).base_offset - before.base_offset - 1

    fault = partial(app.fault, "error-reply", "client", leader, exact=True)
    assert outcome(nullcontext(), follower) == (6, 0)
    assert outcome(fault(at="Produce orders", before=True), leader) == (6, 0)
    assert outcome(app.paused(follower), leader) == (7, 1)
    assert outcome(fault(at="Produce orders -> ok"), leader) == (7, 1)


def test_a_commit_that_waits_for_a_follower_in_vain_is_kept(app):
    leader, follower = leader_and_follower(app, "__consumer_offsets")
    app.eventually(lambda: commit(app, leader, 0) == 0, within_s=30)
    consumer = confluent_kafka.Consumer(
        {"bootstrap.servers": app.address(leader, direct=True), "group.id": "shop"}
    )
    fault = app.fault("error-reply", "client", leader, at="OffsetCommit orders -> ok", exact=True)
    for offset, trouble in enumerate((app.paused(follower), fault), 1):
        with trouble:
            assert commit(app, leader, offset) == 15
        app.eventually(
            lambda offset=offset: (
                consumer.committed([confluent_kafka.TopicPartition("orders", 0)], 10)[0].offset == offset
            ),
            within_s=30,
        )
    consumer.close()
