"""Apache Kafka 4 (https://kafka.apache.org) with confluent-kafka. Each node is a broker and a KRaft controller.

    pytest --system=kafka --workload=log --nemesis=partition,pause          # passes
    pytest --system=kafka:AcksOne --workload=log --nemesis=partition        # loses records
    pytest --system=kafka:Transactions --workload=log --nemesis=partition

Kafka acknowledges a record before it is on a disk, so it does not promise to survive a power failure of all replicas.
"""

from __future__ import annotations

import uuid
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

from crosswind.system.interface import Delivery, Network, Node, Start, System
from crosswind.system.libraries import library
from crosswind.system.servers import kafka

TOPIC = "log"
PARTITIONS = 4
WAIT_S = 4.0  # for one request
LEAVE_S = 0.3  # for a member to give up its partitions


class Kafka(System):
    """A Kafka cluster with idempotent producers and acks=all. Group members commit the offsets of polled records."""

    network: Network = "hosts"
    ports = {"kafka": 9092}
    requires = {**kafka.requirements(), "confluent_kafka": "pip install 'confluent-kafka>=2.12'"}
    uncertain = ("confluent_kafka.KafkaException",)
    not_promised = ("power-off", "crash-point-power")
    failover_s = 10.0  # a new controller is elected, and then waits for the session of the broker to end
    timeout_s = 6.0
    start_s = 300
    catch_up_s = 60
    ready = "Kafka Server started"

    def start(self, node: Node, nodes: Sequence[Node]) -> Start:
        """Return how to start a node that is both broker and controller. A write needs a majority of the replicas."""
        replicas = min(3, len(nodes))
        settings = {
            "node.id": broker_id(node),
            "listeners": "PLAINTEXT://:9092,CONTROLLER://:9093",
            "advertised.listeners": f"PLAINTEXT://{node.name}:9092",
            "controller.quorum.voters": ",".join(f"{broker_id(other)}@{other.name}:9093" for other in nodes),
            "num.partitions": PARTITIONS,
            "default.replication.factor": replicas,
            "offsets.topic.replication.factor": replicas,
            "transaction.state.log.replication.factor": replicas,
            "min.insync.replicas": replicas // 2 + 1,
            "transaction.state.log.min.isr": replicas // 2 + 1,
            "controller.quorum.election.timeout.ms": 2000,
            "controller.quorum.fetch.timeout.ms": 3000,
            # After this time, a broker that has found no controller exits.
            "initial.broker.registration.timeout.ms": 300_000,
            # The defaults of the following settings are between 10 and 30 s.
            "replica.lag.time.max.ms": 3000,
            "replica.socket.timeout.ms": 3000,
            "request.timeout.ms": 3000,
            "socket.connection.setup.timeout.ms": 2000,
            "socket.connection.setup.timeout.max.ms": 2000,
            "transaction.abort.timed.out.transaction.cleanup.interval.ms": 1000,
        }
        return kafka.server(node, settings)

    def prepare(self, nodes: Sequence[Node]) -> None:
        """Make the brokers create the topics, and wait until all replicas are in sync."""
        for node in nodes:
            partitions = kafka.partitions(node, TOPIC, create=True)
            has_group_coordinator = kafka.has_coordinator(node, of_transactions=False)
            has_transaction_coordinator = kafka.has_coordinator(node, of_transactions=True)
            in_sync_counts = [partition.in_sync for partition in partitions.values()]
            are_in_sync = in_sync_counts == [min(3, len(nodes))] * PARTITIONS
            if not (has_group_coordinator and has_transaction_coordinator and are_in_sync):
                raise ConnectionError(
                    f"{node.name} is not ready yet: its partitions are {partitions};"
                    f" group coordinator found: {has_group_coordinator};"
                    f" transaction coordinator found: {has_transaction_coordinator}"
                )

    def leads(self, node: Node) -> bool:
        """Return whether the node leads partition 0. The other partitions have different leaders."""
        first = kafka.partitions(node, TOPIC).get(0)
        return first is not None and first.leader == broker_id(node)

    class Client:
        producing: Mapping[str, object] = {"acks": "all", "enable.idempotence": True}

        def __init__(self, node: Node, nodes: Sequence[Node]) -> None:
            """Create a producer with short timeouts. The consumer is created when it is first needed."""
            self.library = library("confluent_kafka")
            self.settings = {
                "bootstrap.servers": ",".join(other.address["kafka"] for other in nodes),
                "log_level": 0,
                "enable.metrics.push": False,
                "socket.timeout.ms": 3000,
                "socket.connection.setup.timeout.ms": 2000,
                "reconnect.backoff.max.ms": 500,
                "topic.metadata.refresh.interval.ms": 1000,
            }
            timeouts = {"linger.ms": 0, "message.timeout.ms": 1000 * WAIT_S}
            self.producer = self.library.Producer({**self.settings, **timeouts, **self.producing})
            self.consumer: Any = None
            self.is_member = False
            self.polled: dict[int, int] = {}  # {partition: the next offset to read}

        def close(self) -> None:
            self.producer.purge()
            if self.is_member:
                # The consumer's `close` can hang in a rebalance (librdkafka's issue 4041). It then holds the GIL,
                # which stops all threads. So a consumer that is a member of a group only leaves the group.
                with suppress(self.library.KafkaException):
                    self.consumer.unsubscribe()
                    self.consumer.consume(500, LEAVE_S)
            elif self.consumer is not None:
                self.consumer.close()
            self.consumer = None

        def send(self, partition: int, value: int) -> int | None:
            reports: list[tuple[Any, Any]] = []

            def on_delivery(error: Any, record: Any) -> None:
                reports.append((error, record))

            self.producer.produce(TOPIC, str(value), partition=partition, on_delivery=on_delivery)
            self.producer.flush(WAIT_S + 1)
            if not reports:
                raise TimeoutError("no delivery report")
            ((error, record),) = reports
            if error:
                raise self.library.KafkaException(error)
            return record.offset()  # type: ignore[no-any-return]

        def assign(self, offsets: Mapping[int, int]) -> None:
            self.consumer = self.consumer or self._consumer("none", {"auto.offset.reset": "error"})
            self.consumer.assign(self._topic_partitions(offsets))

        def subscribe(self, group: str, partitions: Sequence[int]) -> None:
            self.consumer = self._consumer(
                group, {"auto.offset.reset": "earliest", "group.protocol": "consumer"}
            )
            self.consumer.subscribe([TOPIC])
            self.is_member = True

        def _consumer(self, group: str, settings: Mapping[str, object]) -> Any:
            defaults = {"group.id": group, "enable.auto.commit": False, "fetch.wait.max.ms": 200}
            return self.library.Consumer({**self.settings, **defaults, **settings})

        def poll(self) -> list[tuple[int, int, bytes]]:
            records = self.consumer.consume(500, 0.05)
            for record in records:
                if record.error():
                    raise self.library.KafkaException(record.error())
            self.polled |= {record.partition(): record.offset() + 1 for record in records}
            return [(record.partition(), record.offset(), record.value()) for record in records]

        def commit(self) -> None:
            for partition in self.consumer.commit(offsets=self._positions(), asynchronous=False):
                if partition.error:
                    raise self.library.KafkaException(partition.error)

        def _positions(self) -> list[Any]:
            """Return the next offset to read in each partition that has delivered records since the previous call."""
            polled = self.polled
            self.polled = {}
            return self._topic_partitions(polled)

        def _topic_partitions(self, offsets: Mapping[int, int]) -> list[Any]:
            return [
                self.library.TopicPartition(TOPIC, partition, offset) for partition, offset in offsets.items()
            ]


class AcksOne(Kafka):
    """Kafka with acks=1: a record is acknowledged as soon as the partition's leader has received it."""

    class Client(Kafka.Client):
        producing = {"acks": 1, "enable.idempotence": False, "retries": 0}


class Transactions(Kafka):
    """Kafka with one transaction per operation. For a group member, the transaction also commits the polled offsets."""

    delivery: Delivery = "exactly-once"

    class Client(Kafka.Client):
        def __init__(self, node: Node, nodes: Sequence[Node]) -> None:
            self.producing = {"transactional.id": uuid.uuid4().hex, "transaction.timeout.ms": 1000 * WAIT_S}
            super().__init__(node, nodes)
            self.producer.init_transactions(WAIT_S)

        def close(self) -> None:
            with suppress(self.library.KafkaException):  # then the transaction times out
                self.abort()
            super().close()

        def begin(self) -> None:
            self.producer.begin_transaction()

        def commit(self) -> None:
            positions = self._positions()
            if positions and self.is_member:
                self.producer.send_offsets_to_transaction(
                    positions, self.consumer.consumer_group_metadata(), WAIT_S
                )
            self.producer.commit_transaction(WAIT_S)

        def abort(self) -> None:
            self.producer.abort_transaction(WAIT_S)


def broker_id(node: Node) -> int:
    return int(node.name.rpartition("-")[2])
