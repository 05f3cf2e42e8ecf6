"""Predefined roles, one per file: real servers that Crosswind starts, and `External` for a running server."""

from crosswind.system.servers.external import External
from crosswind.system.servers.kafka import Kafka
from crosswind.system.servers.minio import Minio
from crosswind.system.servers.mongodb import MongoDB
from crosswind.system.servers.mysql import MySQL
from crosswind.system.servers.postgres import UNLOCK_POSTGRES, Postgres
from crosswind.system.servers.rabbitmq import RabbitMQ
from crosswind.system.servers.redis import Redis
from crosswind.system.servers.smtp import Smtp
from crosswind.system.servers.stub import Stub

__all__ = [
    "UNLOCK_POSTGRES",
    "External",
    "Kafka",
    "Minio",
    "MongoDB",
    "MySQL",
    "Postgres",
    "RabbitMQ",
    "Redis",
    "Smtp",
    "Stub",
]
