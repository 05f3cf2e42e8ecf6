"""With certificates, each role may call only its own services, and strangers none."""

from __future__ import annotations

import asyncio
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from grpc_health.v1 import health_pb2

from crosswind.system.orchestrator.client import Append, Read, Refused, Unresolved
from crosswind.system.orchestrator.pb import (
    orchestrator_pb2,
    raft_pb2,
    worker_pb2,
)
from crosswind.system.orchestrator.settings import SettingError
from crosswind.system.orchestrator.tls import Role, Tls, connect, tls_from_env
from tests.control_plane.nodes import CLUSTER, Nodes, create_certificates

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return create_certificates(tmp_path_factory.mktemp("certificates"))


@pytest.fixture(scope="module")
def three(directory: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    env = {"TLS_DIR": str(directory), "RAFT_ELECTION_TIMEOUT_MS": "600-1200"}
    with Nodes(tmp_path_factory.mktemp("three"), 3, env=env) as nodes:
        nodes.leader()
        yield nodes


def identity(directory: Path, role: Role) -> Tls:
    tls = tls_from_env({"TLS_DIR": str(directory)}, role)
    assert tls is not None
    return tls


CALLS: dict[str, Any] = {
    "crosswind.raft.v1.RaftService/RequestVote": raft_pb2.RequestVoteRequest(cluster_id=CLUSTER, term=9),
    "crosswind.raft.v1.RaftService/AppendEntries": raft_pb2.AppendEntriesRequest(cluster_id=CLUSTER, term=9),
    "crosswind.raft.v1.RaftService/InstallSnapshot": raft_pb2.InstallSnapshotRequest(
        cluster_id=CLUSTER, term=9
    ),
    "crosswind.orchestrator.v1.OrchestratorService/Status": orchestrator_pb2.StatusRequest(
        cluster_id=CLUSTER
    ),
    "crosswind.worker.v1.WorkerRegistryService/Heartbeat": worker_pb2.HeartbeatRequest(cluster_id=CLUSTER),
    "grpc.health.v1.Health/Check": health_pb2.HealthCheckRequest(),
}


async def outcomes(address: str, tls: Tls | None) -> list[str]:
    """Return the gRPC status with which each of CALLS ends."""
    async with connect(address, "control-plane", tls) as channel:
        methods: list[Any] = [channel.unary_unary(f"/{name}") for name in CALLS]
        requests = [request.SerializeToString() for request in CALLS.values()]
        sent = [method(request, timeout=5) for method, request in zip(methods, requests, strict=True)]
        return [(await call.code()).name for call in sent]


@pytest.mark.parametrize(
    ("role", "expected"),
    [
        # Raft's calls come from no peer, so the service itself refuses them.
        ("control-plane", [*["INVALID_ARGUMENT"] * 3, "PERMISSION_DENIED", "PERMISSION_DENIED", "OK"]),
        ("client", [*["PERMISSION_DENIED"] * 3, "OK", "PERMISSION_DENIED", "OK"]),
        ("worker", [*["PERMISSION_DENIED"] * 3, "PERMISSION_DENIED", "OK", "OK"]),
    ],
)
def test_each_role_may_call_only_its_own_services(
    three: Nodes, directory: Path, role: Role, expected: list[str]
) -> None:
    leader = three.grpc[three.leader()]
    assert asyncio.run(outcomes(leader, identity(directory, role))) == expected


def test_strangers_cannot_connect(three: Nodes, directory: Path, tmp_path: Path) -> None:
    """Neither without TLS, nor with a certificate of their own, nor with one that a worker's key has signed."""
    create_certificates(tmp_path)
    own = replace(identity(tmp_path, "control-plane"), authority=identity(directory, "client").authority)
    worker = directory / "worker"
    command = (
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=control-plane"
    )
    signed: list[str | Path] = [
        "-CA",
        worker / "tls.crt",
        "-CAkey",
        worker / "tls.key",
        "-keyout",
        tmp_path / "key",
    ]
    subprocess.run([*command.split(), *signed, "-out", tmp_path / "crt"], check=True, capture_output=True)
    chain = (tmp_path / "crt").read_bytes() + (worker / "tls.crt").read_bytes()
    forged = Tls(own.authority, (tmp_path / "key").read_bytes(), chain)

    async def body() -> None:
        for tls in (None, own, forged):
            assert set(await outcomes(three.grpc[three.leader()], tls)) == {"UNAVAILABLE"}

    asyncio.run(body())


def test_a_client_with_a_certificate_writes_and_reads(three: Nodes, directory: Path) -> None:
    async def body() -> None:
        client = three.client("a", attempt_timeout_s=5.0, tls=identity(directory, "client"))
        await client.open(15.0)
        await client.submit(Append("k", "v"))
        assert (await client.submit(Read("k"))).items == ("v",)
        await client.close()
        stranger = three.client("b")
        with pytest.raises((Refused, Unresolved), match="no session was opened"):
            await stranger.open(0.5)
        await stranger.close()

    asyncio.run(body())


def test_a_certificate_that_others_would_refuse_is_named(directory: Path, tmp_path: Path) -> None:
    create_certificates(tmp_path)
    (tmp_path / "worker" / "ca.crt").write_bytes((directory / "worker" / "ca.crt").read_bytes())
    (tmp_path / "client").rename(tmp_path / "control-plane.old")
    (tmp_path / "control-plane").rename(tmp_path / "client")
    wrong: dict[Role, str] = {
        "worker": "unable to get local issuer certificate",
        "client": "Hostname mismatch",
    }
    for role, said in wrong.items():
        with pytest.raises(SettingError, match=rf"/{role}/tls\.crt is refused: .*{said}"):
            identity(tmp_path, role)


def test_missing_certificates_are_named(tmp_path: Path) -> None:
    with Nodes(tmp_path, 1, env={"TLS_DIR": "/nowhere"}) as nodes:
        assert nodes.wait(nodes.names[0]) == 2
        said = nodes.stderr(nodes.names[0]).read_text()
    assert said.startswith(
        "control plane: TLS_DIR='/nowhere': cannot read /nowhere/control-plane/ca.crt: No such file"
    )
    assert len(said.splitlines()) == 1
