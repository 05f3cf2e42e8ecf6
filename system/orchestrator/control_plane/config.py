"""A node's settings, read from environment variables.

| variable | meaning | default |
|---|---|---|
| NODE_ID | this node's name, such as cp-aws-1 | required |
| CLUSTER_ID | the cluster's name, the same on every node; others' requests are refused | required |
| PEERS | the other voters as dialled from here: "id=host:port,id=host:port" | none: a cluster of one |
| LISTEN_ADDR | host:port of its gRPC services | required |
| HTTP_ADDR | host:port of its page and its other HTTP routes | required |
| PUBLIC_URLS | each node's HTTP server as a user reaches it: "id=http://host:port,…" | none |
| PUBLIC_STORE_URL | the object store as a user reaches it, for the node's page | none |
| DATA_DIR | the directory that keeps its log | required |
| EVENT_DIR | the directory for its event log | DATA_DIR |
| RAFT_HEARTBEAT_MS | milliseconds between heartbeats | 150 |
| RAFT_ELECTION_TIMEOUT_MS | range of election timeouts, "300-600", or N for N-2N | 300-600 |
| RAFT_MAX_BATCH | entries in one AppendEntries, at most | 64 |
| RAFT_SNAPSHOT_ENTRIES | log entries after which a node takes a snapshot and shortens its log | 50000 |
| EVENT_LOG | "on" keeps all events, as tests need them; "recent" the last 32 to 64 MiB; "off" none | on |
| RAFT_SEED | seed of the election timeouts | the system's randomness |
| WORKER_OFFLINE_AFTER_S | seconds without a heartbeat after which a worker counts as offline | 15 |
| STORE_CLOUD | the cloud of the object store; workers in other clouds move bytes between clouds | aws |
| JOB_PLACEMENT | which worker gets a task: "any", "nearest" to the store, or FILE.py:FUNCTION | any |
| JOB_LEASE_S | seconds without a worker's report after which its attempt is lost; at least 4 Raft heartbeats | 5 |
| JOB_STRAGGLER_S | seconds that an attempt runs at least before its task gets a second one | 5 |
| JOB_RETENTION_MIN | minutes after its end at which a job is forgotten; its output stays in the store | 60 |
| TLS_DIR | a directory with certificates (certificates.py): then only their owners may connect | none: no TLS |
| LOG_LEVEL | DEBUG, INFO, WARNING or ERROR | INFO |
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path

from crosswind.system.orchestrator import settings
from crosswind.system.orchestrator.jobs import placement
from crosswind.system.orchestrator.jobs.dispatcher import JobSettings
from crosswind.system.orchestrator.settings import SettingError
from crosswind.system.orchestrator.tls import Tls, tls_from_env


@dataclass(frozen=True, slots=True)
class Config:
    """The settings of one node.

    peers: for each other voter, {node id: the "host:port" at which this node reaches it}
    """

    node_id: str
    cluster_id: str
    peers: Mapping[str, str]
    listen_addr: str
    http_addr: str
    data_dir: Path
    event_dir: Path
    heartbeat_ms: int = 150
    election_timeout_ms: tuple[int, int] = (300, 600)
    max_batch: int = 64
    snapshot_entries: int = 50_000
    event_log: str = "on"
    seed: str | None = None
    worker_offline_after_s: float = 15.0
    tls: Tls | None = None
    log_level: str = "INFO"
    jobs: JobSettings = field(default_factory=JobSettings)
    public_urls: Mapping[str, str] = field(default_factory=dict)
    public_store_url: str | None = None

    @property
    def voters(self) -> tuple[str, ...]:
        return tuple(sorted((self.node_id, *self.peers)))


def config_from_env(env: Mapping[str, str]) -> Config:
    """Read the settings. Raises SettingError for the first one that is missing or wrong."""
    read = settings.read
    config = Config(
        node_id=read(env, "NODE_ID", settings.name),
        cluster_id=read(env, "CLUSTER_ID", settings.name),
        peers=read(env, "PEERS", _peers),
        listen_addr=read(env, "LISTEN_ADDR", settings.address),
        http_addr=read(env, "HTTP_ADDR", settings.address),
        data_dir=read(env, "DATA_DIR", _directory),
        event_dir=read(env, "EVENT_DIR", _directory, env.get("DATA_DIR", "")),
        heartbeat_ms=read(env, "RAFT_HEARTBEAT_MS", _integer_between(1, 60_000), "150"),
        election_timeout_ms=read(env, "RAFT_ELECTION_TIMEOUT_MS", _range_ms, "300-600"),
        max_batch=read(env, "RAFT_MAX_BATCH", _integer_between(1, 10_000), "64"),
        snapshot_entries=read(env, "RAFT_SNAPSHOT_ENTRIES", _integer_between(1, 10_000_000), "50000"),
        event_log=read(env, "EVENT_LOG", _event_log_mode, "on"),
        seed=env.get("RAFT_SEED") or None,
        worker_offline_after_s=read(env, "WORKER_OFFLINE_AFTER_S", settings.seconds, "15"),
        tls=tls_from_env(env, "control-plane"),
        log_level=read(env, "LOG_LEVEL", settings.log_level, "INFO"),
        jobs=_job_settings(env),
        public_urls=read(env, "PUBLIC_URLS", _urls),
        public_store_url=read(env, "PUBLIC_STORE_URL", _optional_url),
    )
    if config.node_id in config.peers:
        raise SettingError(f"PEERS contains this node itself ({config.node_id}); list only the other voters")
    min_election_timeout_ms, _ = config.election_timeout_ms
    if config.heartbeat_ms >= min_election_timeout_ms:
        raise SettingError(
            f"RAFT_HEARTBEAT_MS={config.heartbeat_ms}: expected less than the shortest election timeout "
            f"({min_election_timeout_ms} ms), or followers would start elections without need"
        )

    # A leader checks the leases of jobs once per heartbeat. If more than half a lease passes between two checks, the
    # leader assumes that it was stalled, and restarts all leases. A lease that is too short would therefore never
    # run out, so it is lengthened to four heartbeats.
    if 4 * config.heartbeat_ms > config.jobs.lease_s * 1000:
        lease_s = 4 * config.heartbeat_ms / 1000
        return replace(config, jobs=replace(config.jobs, lease_s=lease_s))
    return config


def _job_settings(env: Mapping[str, str]) -> JobSettings:
    read = settings.read
    return JobSettings(
        placement=read(env, "JOB_PLACEMENT", placement.parse, "any"),
        store_cloud=read(env, "STORE_CLOUD", settings.name, "aws"),
        lease_s=read(env, "JOB_LEASE_S", _lease_s, "5"),
        straggler_s=read(env, "JOB_STRAGGLER_S", settings.seconds, "5"),
        retention_ticks=read(env, "JOB_RETENTION_MIN", _integer_between(1, 1_000_000), "60"),
        accepts_code=bool(env.get("TLS_DIR")),
    )


def _lease_s(text: str) -> float:
    lease_s = settings.seconds(text)
    if lease_s < 1:
        raise ValueError("expected at least 1 second")
    return lease_s


def _peers(text: str) -> dict[str, str]:
    peers: dict[str, str] = {}
    for item in filter(None, (part.strip() for part in text.split(","))):
        peer, equals, address = item.partition("=")
        try:
            if not equals or settings.name(peer) in peers:
                raise ValueError
            peers[peer] = settings.address(address)
        except ValueError:
            raise ValueError(
                f"expected id=host:port,id=host:port with each id once, found {item!r}"
            ) from None
    return peers


def _optional_url(text: str) -> str | None:
    return settings.url(text).rstrip("/") if text else None


def _urls(text: str) -> dict[str, str]:
    urls = {}
    for item in filter(None, (part.strip() for part in text.split(","))):
        node, _, url = item.partition("=")
        try:
            urls[settings.name(node)] = settings.url(url).rstrip("/")
        except ValueError:
            raise ValueError(f"expected id=http://host:port,id=http://host:port, found {item!r}") from None
    return urls


def _directory(text: str) -> Path:
    if not text:
        raise ValueError("expected a directory")
    return Path(text)


def _event_log_mode(text: str) -> str:
    if text not in ("on", "recent", "off"):
        raise ValueError("expected on, recent or off")
    return text


def _integer_between(low: int, high: int) -> Callable[[str], int]:
    def parse(text: str) -> int:
        if not (text.isascii() and text.isdigit() and low <= int(text) <= high):
            raise ValueError(f"expected a whole number from {low} to {high}")
        return int(text)

    return parse


def _range_ms(text: str) -> tuple[int, int]:
    """Parse a range of milliseconds such as "300-600". A single number N means the range from N to 2N."""
    problem = 'expected a range of milliseconds such as "300-600", or one number N for N-2N'
    parse_ms = _integer_between(2, 600_000)
    low_text, dash, high_text = text.partition("-")
    try:
        low_ms = parse_ms(low_text)
        high_ms = parse_ms(high_text) if dash else 2 * low_ms
    except ValueError:
        raise ValueError(problem) from None
    if high_ms <= low_ms:
        raise ValueError(problem)
    return low_ms, high_ms
