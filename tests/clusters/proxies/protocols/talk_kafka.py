"""Talks in Kafka's protocol, as kafka-python encodes them."""

from uuid import UUID

from kafka.protocol.consumer import (
    FetchRequest,
    FetchResponse,
    HeartbeatRequest,
    HeartbeatResponse,
    OffsetCommitRequest,
    OffsetCommitResponse,
)
from kafka.protocol.metadata import ApiVersionsRequest, ApiVersionsResponse, MetadataRequest, MetadataResponse
from kafka.protocol.producer import EndTxnRequest, EndTxnResponse, ProduceRequest, ProduceResponse
from kafka.protocol.sasl import SaslAuthenticateRequest, SaslAuthenticateResponse

VALUE = b"swordfish"
ORDERS = UUID(int=0x1234)


def wire(message, version, number=1):
    message.API_VERSION = version
    message.with_header(number, *["swordfish"] * message.is_request())
    return bytes(message.encode(header=True, framed=True))


def step(request, reply, version, *labels, number=1):
    return wire(request, version, number), wire(reply, version, number) if reply else b"", *labels


def produce(*topics, acks=-1, records=VALUE):
    topic = ProduceRequest.TopicProduceData
    partitions = [topic.PartitionProduceData(index=index, records=records) for index in (0, 7)]
    data = [topic(name=name, topic_id=ORDERS, partition_data=partitions) for name in topics]
    return ProduceRequest(acks=acks, transactional_id="swordfish", topic_data=data)


def produced(*codes):
    topic = ProduceResponse.TopicProduceResponse
    partitions = [topic.PartitionProduceResponse(error_code=code) for code in codes]
    return ProduceResponse(responses=[topic(name="orders", topic_id=ORDERS, partition_responses=partitions)])


def fetch(*topics, epoch=0):
    topic = FetchRequest.FetchTopic
    partitions = [topic.FetchPartition()]
    wanted = [topic(topic=name, topic_id=ORDERS, partitions=partitions) for name in topics]
    return FetchRequest(session_epoch=epoch, topics=wanted)


def fetched(records, code=0):
    topic = FetchResponse.FetchableTopicResponse
    partitions = [topic.PartitionData(records=records, error_code=code)]
    return FetchResponse(responses=[topic(topic="orders", topic_id=ORDERS, partitions=partitions)])


def commit():
    topic = OffsetCommitRequest.OffsetCommitRequestTopic
    partitions = [topic.OffsetCommitRequestPartition(partition_index=3, committed_metadata="swordfish")]
    topics = [topic(name="orders", topic_id=ORDERS, partitions=partitions)]
    return OffsetCommitRequest(group_id="swordfish", topics=topics)


def committed():
    topic = OffsetCommitResponse.OffsetCommitResponseTopic
    partitions = [topic.OffsetCommitResponsePartition(partition_index=3)]
    return OffsetCommitResponse(topics=[topic(name="orders", topic_id=ORDERS, partitions=partitions)])


def both(first, second):
    """Return two steps as one, whose requests are pipelined."""
    return first[0] + second[0], first[1] + second[1], *first[2:], *second[2:]


METADATA = step(
    MetadataRequest(),
    MetadataResponse(topics=[MetadataResponse.MetadataResponseTopic(name="orders", topic_id=ORDERS)]),
    12,
    "Metadata -> ok",
)
# A broker answers a version that it does not know in version 0.
TOO_NEW = (
    wire(ApiVersionsRequest(), 4),
    wire(ApiVersionsResponse(error_code=35), 0),
    "ApiVersions -> error",
)
TALKS = {
    "kafka-old": [
        METADATA,
        step(
            SaslAuthenticateRequest(auth_bytes=VALUE), SaslAuthenticateResponse(), 1, "SaslAuthenticate -> ok"
        ),
        step(produce("orders", "mails"), produced(0, 0), 7, "Produce mails, orders -> ok"),
        step(produce("replies.k0001ab", acks=0), None, 3, "Produce replies.*"),
        step(produce("orders"), produced(0, 6), 8, "Produce orders -> error"),
        step(fetch("orders"), fetched(b""), 4, "Fetch orders -> empty"),
        step(fetch("orders"), fetched(VALUE), 11, "Fetch orders -> ok"),
        step(commit(), committed(), 2, "OffsetCommit orders -> ok"),
        step(EndTxnRequest(committed=False), EndTxnResponse(error_code=47), 1, "EndTxn abort -> error"),
    ],
    "kafka-flexible": [
        TOO_NEW,
        step(ApiVersionsRequest(), ApiVersionsResponse(), 3, "ApiVersions -> ok"),
        METADATA,
        both(
            step(produce("orders"), produced(0), 9, "Produce orders -> ok", number=5),
            step(produce("by-id"), produced(0), 13, "Produce orders -> ok", number=6),
        ),
        step(produce("orders", acks=0), None, 12, "Produce orders"),
        step(fetch("by-id"), fetched(None), 18, "Fetch orders -> empty"),
        step(fetch(epoch=1), FetchResponse(), 18, "Fetch orders -> empty"),
        step(fetch(epoch=2), fetched(VALUE), 18, "Fetch orders -> ok"),
        step(fetch(epoch=3), fetched(b"", code=1), 18, "Fetch orders -> error"),
        step(HeartbeatRequest(), HeartbeatResponse(error_code=27), 4, "Heartbeat -> error"),
        step(commit(), committed(), 10, "OffsetCommit orders -> ok"),
        step(EndTxnRequest(committed=True), EndTxnResponse(), 5, "EndTxn commit -> ok"),
        # kafka-python does not describe this API.
        (b"\0\0\0\x0b\0\x4f\0\1\0\0\0\1\xff\xff\0", b"\0\0\0\5\0\0\0\1\0", "ShareAcknowledge -> reply"),
    ],
}
_LARGE = b"x" * 5_000_000
HUGE = [
    [(wire(produce("orders", records=_LARGE), 9)[:1000], b"")],
    [(wire(fetch("orders"), 12), wire(fetched(_LARGE), 12)[:1000])],
]
