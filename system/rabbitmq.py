"""A RabbitMQ cluster (https://www.rabbitmq.com) with one quorum queue, and pika.

    pytest --system=rabbitmq --workload=queue --nemesis=partition               # passes
    pytest --system=rabbitmq:Unconfirmed --workload=queue --nemesis=partition   # loses messages

Only confirmed messages are safe, and they may be delivered twice (https://www.rabbitmq.com/docs/quorum-queues).
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from crosswind.system.interface import Delivery, Network, Node, Start, System
from crosswind.system.libraries import library

# The programs in Debian's PATH are wrappers, which use the machine's own user and data.
PATH = os.pathsep.join(["/usr/lib/rabbitmq/bin", *os.get_exec_path()])
SERVER = shutil.which("rabbitmq-server", path=PATH) or "rabbitmq-server"
QUEUE = "elements"


class RabbitMq(System):
    """A RabbitMQ cluster whose publishers wait for confirms, and whose consumers acknowledge received messages."""

    network: Network = "hosts"
    ports = {"amqp": 5672}
    requires = {
        SERVER: "apt-get install rabbitmq-server",
        "pika": "pip install pika",
    }
    uncertain = (
        "pika.exceptions.AMQPError",
        "pika.adapters.utils.connection_workflow.AMQPConnectorException",
    )
    delivery: Delivery = "at-least-once"
    failover_s = 4.0
    start_s = 300
    catch_up_s = 40

    def start(self, node: Node, nodes: Sequence[Node]) -> Start:
        """Return how to start a broker that joins the other nodes, and keeps all its files in the node's directory."""
        config = [
            "loopback_users = none",
            "net_ticktime = 4",  # the default is 60 s
            "raft.wal_max_size_bytes = 65536",  # so that the log is rolled into segments within seconds
            "raft.segment_max_entries = 256",
            "cluster_formation.peer_discovery_backend = classic_config",
        ]
        for number, other in enumerate(nodes, 1):
            config.append(f"cluster_formation.classic_config.nodes.{number} = rabbit@{other.name}")
        env = {
            "HOME": node.directory,
            "RABBITMQ_CONFIG_FILE": node.directory / "rabbitmq.conf",
            "RABBITMQ_ENABLED_PLUGINS_FILE": node.directory / "enabled_plugins",
            "RABBITMQ_MNESIA_BASE": node.directory / "data",
            "RABBITMQ_LOG_BASE": node.directory,
            "RABBITMQ_LOGS": "-",
            # Erlang's schedulers must not spin, since the nodes share the machine's cores.
            "ERL_FLAGS": "-setcookie crosswind +S 1 +sbwt none +sbwtdcpu none +sbwtdio none",
        }
        return Start([SERVER], env, files={"rabbitmq.conf": "\n".join(config) + "\n"})

    def prepare(self, nodes: Sequence[Node]) -> None:
        with connect(nodes[0]) as connection:
            connection.channel().queue_declare(QUEUE, durable=True, arguments={"x-queue-type": "quorum"})
        for node in nodes[1:]:  # this fails if a node has formed a cluster of its own
            with connect(node) as connection:
                connection.channel().queue_declare(QUEUE, passive=True)

    class Client:
        confirms = True

        def __init__(self, node: Node, nodes: Sequence[Node]) -> None:
            self.channel = connect(node).channel()
            if self.confirms:
                self.channel.confirm_delivery()

        def close(self) -> None:
            self.channel.connection.close()

        def enqueue(self, element: int) -> None:
            persistent = library("pika").BasicProperties(delivery_mode=2)
            self.channel.basic_publish("", QUEUE, str(element), persistent, mandatory=True)

        def dequeue(self) -> Any:
            delivery, _, element = self.channel.basic_get(QUEUE)
            if delivery is not None:
                # The client has the element. If the acknowledgement is lost, the element comes again.
                with suppress(library("pika").exceptions.AMQPError):
                    self.channel.basic_ack(delivery.delivery_tag)
            return element


class Unconfirmed(RabbitMq):
    """RabbitMQ without publisher confirms: a message counts as stored as soon as it is sent."""

    class Client(RabbitMq.Client):
        confirms = False


def connect(node: Node) -> Any:
    pika = library("pika")
    return pika.BlockingConnection(pika.ConnectionParameters(node.name))
