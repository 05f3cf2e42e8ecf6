"""Apache Kafka as a role."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import socket
import struct
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from crosswind.system.interface import Node, Start
from crosswind.system.servers.programs import ANSWER_S, installed_at

_VERSION = "4.1.0"  # as in kafka.xml
_CLUSTER_ID = "Y3Jvc3N3aW5kLWthZmthMQ"
# The numbers of two requests in Kafka's protocol.
_METADATA = 3
_FIND_COORDINATOR = 10
# A partition in a Metadata reply begins with an error code, its number, its leader, and the number of its replicas.
_PARTITION_HEADER = struct.Struct("!hiii")
_INT32 = struct.Struct("!i")
# The JVM is set to start quickly, not to run fast.
_JAVA = (
    "java",
    "-Xms128m",
    "-Xmx512m",
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-XX:-UsePerfData",
    "-Dorg.slf4j.simpleLogger.showDateTime=true",
    "-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS",
    "-XX:+UnlockDiagnosticVMOptions",
    "-XX:-BytecodeVerificationRemote",
)
_SINGLE_BROKER_SETTINGS = {
    "node.id": 1,
    "inter.broker.listener.name": "DIRECT",
    "listener.security.protocol.map": "KAFKA:PLAINTEXT,DIRECT:PLAINTEXT,CONTROLLER:PLAINTEXT",
    # Kafka's own topics, for one broker.
    "offsets.topic.replication.factor": 1,
    "transaction.state.log.replication.factor": 1,
    "transaction.state.log.min.isr": 1,
    "share.coordinator.state.topic.replication.factor": 1,
    "share.coordinator.state.topic.min.isr": 1,
}
_SETTINGS = {
    "process.roles": "broker,controller",
    "log.dirs": "data",
    "controller.listener.names": "CONTROLLER",
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
    "share.coordinator.state.topic.num.partitions": 1,
    # A group waits for a crashed member until its session ends. By default that takes 6 to 45 s.
    "group.initial.rebalance.delay.ms": 0,
    "group.min.session.timeout.ms": 500,
    "group.consumer.min.session.timeout.ms": 500,
    "group.consumer.session.timeout.ms": 4000,
    "group.consumer.min.heartbeat.interval.ms": 100,
    "group.consumer.heartbeat.interval.ms": 500,
    # The same holds for a broker that was killed.
    "broker.session.timeout.ms": 4000,
    "broker.heartbeat.interval.ms": 500,
    "log.cleaner.dedupe.buffer.size": 4_000_000,
}


class Kafka:
    """A role that starts a Kafka broker without a password, which is also its own controller.

    Other roles use the placeholder of its name, here {bus}, as their bootstrap server.

        class Shop(crosswind.System):
            roles = {"bus": crosswind.Kafka("orders", num_partitions=3)}

    topics:   are created before the next role starts. Others are created when a producer first uses them
    port:     it also takes the next two
    home:     the folder of an unpacked Kafka 4, if Maven has not fetched one
    settings: of server.properties, with _ for each dot, such as num_partitions=3
    """

    ports = {"kafka": 9092, "controller": 9093, "direct": 9094}
    # A Kafka client connects to the address that the listener advertises, and that address leads through the links
    # that faults cut. So a caller that must bypass these links needs a second listener, which advertises itself.
    direct_ports = {"kafka": "direct"}

    def __init__(self, *topics: str, port: int = 9092, home: str | Path = "", **settings: object) -> None:
        for topic in topics:
            # This is Kafka's rule: up to 249 letters, digits, dots, dashes and underscores, but not "." or "..".
            if not isinstance(topic, str) or not re.fullmatch(r"(?!\.\.?$)[\w.-]{1,249}", topic, re.ASCII):
                raise ValueError(
                    f'Kafka got the topic {topic!r}; expected names, such as Kafka("orders", "mails")'
                )
        if not isinstance(port, int):
            raise ValueError(f"Kafka got port={port!r}; expected a number, such as port=9092")
        if home and not isinstance(home, (str, os.PathLike)):
            raise ValueError(f"Kafka got home={home!r}; expected the folder of an unpacked Kafka")
        self.topics = topics
        self.settings = settings
        self.ports = {"kafka": port, "controller": port + 1, "direct": port + 2}
        self._home = home
        self.requires = requirements(home)

    def start(self, node: Node, nodes: Sequence[Node]) -> Start:
        listen = node.listen
        settings = {
            **_SINGLE_BROKER_SETTINGS,
            "listeners": ",".join(f"{name.upper()}://{address}" for name, address in listen.items()),
            "advertised.listeners": f"KAFKA://{node.address['kafka']},DIRECT://{listen['direct']}",
            "controller.quorum.voters": f"1@{listen['controller']}",
            **{name.replace("_", "."): value for name, value in self.settings.items()},
        }
        return server(node, settings, self._home)

    def ready(self, node: Node) -> bool:
        """Return whether each topic has a leader, and consumer groups have a coordinator.

        These requests also make the broker create any missing topics.
        """
        has_group_coordinator = has_coordinator(node)
        partitions_by_topic = [partitions(node, topic, create=True) for topic in self.topics]
        return has_group_coordinator and all(partitions_by_topic)


class Partition(NamedTuple):
    """The id of a partition's leader, and how many of its replicas are in sync."""

    leader: int
    in_sync: int


def requirements(home: str | Path = "") -> dict[str, str]:
    """Return a mapping from each program or file that a broker needs to its install command. Use it as `requires`."""
    libs = _libs(home)
    jar = max(libs.glob("kafka_2*.jar"), default=libs / f"kafka_2.13-{_VERSION}.jar")
    install_maven = "" if shutil.which("mvn") else "apt install maven && "
    fetch_command = ["mvn", "-q", "-f", str(Path(__file__).with_suffix(".xml")), f"-Dlibs={libs}"]
    return {"java": "apt install default-jre-headless", str(jar): install_maven + shlex.join(fetch_command)}


def server(node: Node, settings: Mapping[str, object], home: str | Path = "") -> Start:
    """Return how to start a node that is both broker and controller. It uses short timeouts and `settings`."""
    java = [*_JAVA, f"-Djava.io.tmpdir={node.directory}", "-cp", _libs(home) / "*"]
    lines = [f"{name}={value}\n" for name, value in {**_SETTINGS, **settings}.items()]
    return Start(
        [*java, "kafka.Kafka", "server.properties"],
        files={"server.properties": "".join(lines)},
        setup=[*java, "kafka.tools.StorageTool", "format", "-t", _CLUSTER_ID, "-c", "server.properties"],
    )


def has_coordinator(node: Node, *, of_transactions: bool = False) -> bool:
    """Return whether consumer groups have a coordinator. With `of_transactions`, ask about transactions instead.

    This sends a FindCoordinator v1 request, which also makes the broker create the coordinator's internal topic.
    """
    body = _string("crosswind") + bytes([of_transactions])  # any key, and its type
    reply = _request(node, _FIND_COORDINATOR, version=1, body=body)
    error_code = reply[4:6]  # it follows the throttle time
    return error_code == b"\0\0"


def partitions(node: Node, topic: str, *, create: bool = False) -> dict[int, Partition]:
    """Return the topic's partitions that have a leader, according to this broker's answer to a Metadata v4 request."""
    topic_list = _INT32.pack(1) + _string(topic)
    reply = _request(node, _METADATA, version=4, body=topic_list + bytes([create]))

    # Skip the list of brokers by searching for the topic, which comes last. Its header is: the error code 0 in two
    # bytes, its name, one byte for whether it is internal, and four bytes for the number of its partitions.
    topic_header = re.match(rb".*\0\0" + re.escape(_string(topic)) + rb"[\0\1].{4}", reply, re.DOTALL)
    if topic_header is None:
        return {}

    # After its header, each partition has the ids of its replicas, and then the count and ids of those in sync.
    led_partitions = {}
    offset = topic_header.end()
    while offset < len(reply):
        error, number, leader, replica_count = _PARTITION_HEADER.unpack_from(reply, offset)
        offset += _PARTITION_HEADER.size + replica_count * _INT32.size
        (in_sync_count,) = _INT32.unpack_from(reply, offset)
        offset += _INT32.size + in_sync_count * _INT32.size
        if not error:
            led_partitions[number] = Partition(leader, in_sync_count)
    return led_partitions


def _libs(home: str | Path) -> Path:
    return Path(home or installed_at("kafka")).expanduser().absolute() / "libs"


def _request(node: Node, api_key: int, version: int, body: bytes) -> bytes:
    """Send one request in Kafka's protocol, and return the body of the reply."""
    correlation_id = 0
    client_id = _string("crosswind")
    request = struct.pack("!hhi", api_key, version, correlation_id) + client_id + body
    with (
        socket.create_connection((node.host, node.port), ANSWER_S) as broker,
        broker.makefile("rb") as replies,
    ):
        broker.sendall(len(request).to_bytes(4) + request)
        size = int.from_bytes(replies.read(4))
        return replies.read(size)[4:]  # without the correlation id


def _string(text: str) -> bytes:
    return len(text).to_bytes(2) + text.encode()
