"""A local cluster whose connections are encrypted: everything works but a cut of messages alone."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.orchestrator.local import LocalCluster
from crosswind.system.orchestrator.client import Append
from tests.control_plane.nodes import create_certificates, wait_for_async

PAIR = ("client-aws", "cp-aws-1")


@pytest.mark.slow
def test_an_encrypted_cluster(tmp_path: Path) -> None:
    """Over 200 ms a handshake takes nearly as long as a connection attempt may."""
    directory = create_certificates(tmp_path / "certificates")

    async def body() -> None:
        env = {"TLS_DIR": str(directory)}
        cluster = LocalCluster(3, nodes=1, cross_cloud_ms=100, data_dir=tmp_path / "data", env=env)
        assert "cut" in cluster.capabilities
        assert "cut-messages" not in cluster.capabilities
        await cluster.start()
        try:
            client: Any = cluster.client("client-gcp", client_id="c")
            await client.open(10.0)
            await client.submit(Append("k", "v"))
            await client.close()

            async def all_online() -> bool:
                states = await cluster.worker_states()
                return states is not None and list(states["workers"].values()) == ["online"] * 4

            await wait_for_async(all_online, "the workers, which register with their certificate")

            async def is_slow_only_when_delayed() -> bool:
                trips = (await cluster.delay([PAIR], 150, 0))["client-aws->cp-aws-1"]
                await cluster.undelay([PAIR])
                assert trips["rtt_ms"] >= 150
                return trips["rtt_before_ms"] < 100

            await wait_for_async(is_slow_only_when_delayed, "a round trip that the machine did not delay")
            with pytest.raises(ClusterError, match="only packets can be cut"):
                await cluster.cut([PAIR], "messages")
        finally:
            await cluster.stop()

    asyncio.run(body())


def test_missing_certificates_are_one_clear_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TLS_DIR", str(tmp_path))
    with pytest.raises(ClusterError, match=r"cannot read .*/client/ca\.crt: No such file"):
        LocalCluster.check()
