"""A worker's settings, read from environment variables.

| variable | meaning | default |
|---|---|---|
| WORKER_ID | this worker's name, such as worker-aws-1 | required |
| CLUSTER_ID | its cluster's name; requests for another cluster are refused | required |
| CLOUD | the cloud in which it runs, such as aws | required |
| LISTEN_ADDR | host:port of its gRPC services | required |
| HTTP_ADDR | host:port of /health | required |
| ORCHESTRATOR_ADDR | the control plane's nodes: "id=host:port,…" or "host:port,…" | required |
| ADVERTISE_ADDR | host:port at which others reach it | LISTEN_ADDR |
| HEARTBEAT_INTERVAL_S | seconds between heartbeats; the leader may ask for a shorter interval | 5 |
| WORKER_SEED | seed of the retries' jitter, a whole number | the system's randomness |
| MINIO_ENDPOINT | URL of the object store; replaces AWS_ENDPOINT_URL | AWS itself |
| TLS_DIR | a directory with certificates (certificates.py): then only their owners may connect | none: no TLS |
| LOG_LEVEL | DEBUG, INFO, WARNING or ERROR | INFO |

boto3 finds AWS credentials and the region in its usual places.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from crosswind.system.orchestrator import settings
from crosswind.system.orchestrator.tls import Tls, tls_from_env


@dataclass(frozen=True, slots=True)
class AddressBook:
    """The addresses at which this worker reaches the control plane.

    by_id: {node id: address}; empty if the addresses were given without node ids
    """

    addresses: tuple[str, ...]
    by_id: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Config:
    worker_id: str
    cluster_id: str
    cloud: str
    listen_address: str
    http_address: str
    advertise_address: str
    orchestrator: AddressBook
    heartbeat_interval_s: float
    seed: int | None
    store_endpoint: str | None
    log_level: str
    tls: Tls | None = None


def from_environment(env: Mapping[str, str]) -> Config:
    """Read the settings. Raises settings.SettingError for the first one that is missing or wrong."""
    listen_address = settings.read(env, "LISTEN_ADDR", settings.address)
    store_variable = "MINIO_ENDPOINT" if env.get("MINIO_ENDPOINT") else "AWS_ENDPOINT_URL"
    return Config(
        worker_id=settings.read(env, "WORKER_ID", settings.name),
        cluster_id=settings.read(env, "CLUSTER_ID", settings.name),
        cloud=settings.read(env, "CLOUD", settings.name),
        listen_address=listen_address,
        http_address=settings.read(env, "HTTP_ADDR", settings.address),
        advertise_address=settings.read(env, "ADVERTISE_ADDR", _dialable, default=listen_address),
        orchestrator=settings.read(env, "ORCHESTRATOR_ADDR", parse_address_book),
        heartbeat_interval_s=settings.read(env, "HEARTBEAT_INTERVAL_S", settings.seconds, default="5"),
        seed=settings.read(env, "WORKER_SEED", _whole_number) if env.get("WORKER_SEED") else None,
        store_endpoint=settings.read(env, store_variable, settings.url) if env.get(store_variable) else None,
        tls=tls_from_env(env, "worker"),
        log_level=settings.read(env, "LOG_LEVEL", settings.log_level, default="INFO"),
    )


def parse_address_book(text: str) -> AddressBook:
    """Parse "a=host:port,b=host:port" or "host:port,host:port". Raises ValueError with what was expected."""
    expected = "expected id=host:port,id=host:port or host:port,host:port, each node once"
    by_id: dict[str, str] = {}
    addresses: list[str] = []
    for item in filter(None, (part.strip() for part in text.split(","))):
        node_id, equals, address = item.rpartition("=")
        try:
            addresses.append(settings.address(address))
            if equals:
                by_id[settings.name(node_id)] = address
        except ValueError:
            raise ValueError(f"{expected}; found {item!r}") from None
    has_duplicates = len(set(addresses)) < len(addresses)
    # A redirect names the leader by its id. If only some nodes had ids, the worker could not follow every redirect.
    has_all_ids_or_none = len(by_id) in (0, len(addresses))
    if not addresses or has_duplicates or not has_all_ids_or_none:
        raise ValueError(expected)
    return AddressBook(tuple(addresses), by_id)


def _dialable(text: str) -> str:
    host, _ = settings.split_address(text)
    if host in ("0.0.0.0", "::"):
        raise ValueError(
            "other nodes cannot connect to a wildcard address;"
            " set ADVERTISE_ADDR to the host:port at which they reach this worker"
        )
    return text


def _whole_number(text: str) -> int:
    try:
        return int(text)
    except ValueError:
        raise ValueError("expected a whole number") from None
