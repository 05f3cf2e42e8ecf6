"""Nodes that leave their cluster and join it again."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Sequence
from itertools import product
from pathlib import Path
from typing import Any

import pytest

from crosswind._polling import until
from crosswind.checkers.history import Declared, History, Op
from crosswind.checkers.runs.members import members
from crosswind.checkers.runs.progress import workload_progress
from crosswind.checkers.verdict import Validity
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.user.backends.local import SystemCluster
from crosswind.system.interface import Node, Start

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="a user's own system needs Linux")
NAMES = ["node-1", "node-2", "node-3"]


class Club:
    """A new member ends when it is started for the first time, and its vote has to be asked for twice."""

    ports = {"any": 8000}
    stubborn = False  # a member that runs cannot leave

    def __init__(self) -> None:
        self.voters = set(NAMES)
        self.guests = set[str]()
        self.asked = 0

    def start(self, node: Node, nodes: Sequence[Node]) -> list[str]:
        again = f"[ -e tried ] || {{ touch tried; exit 1; }}; echo again, with $(ls) >> {node.name}.told"
        return ["sh", "-c", f"{again if node.joins else 'touch old'}; exec sleep 60"]

    def ready(self, node: Node) -> bool:
        return True

    def members(self, node: Node) -> set[str]:
        return self.voters

    def remove(self, node: Node, other: Node) -> None:
        assert node.name != other.name
        if self.stubborn:
            self.stubborn = False
            raise OSError("not now")
        self.voters.discard(node.name)

    def add(self, node: Node, other: Node) -> None:
        self.guests.add(node.name)

    def promote(self, node: Node, other: Node) -> None:
        self.asked += 1
        if not (node.directory / f"{node.name}.told").exists():
            raise OSError("it has not caught up")
        self.voters |= self.guests


class StubbornClub(Club):
    stubborn = True


@pytest.mark.slow
@pytest.mark.parametrize(("system", "refused"), [(Club, ""), (StubbornClub, "OSError: not now")])
def test_a_node_leaves_and_joins_without_its_files(system: type[Club], refused: str, tmp_path: Path) -> None:
    async def change() -> None:
        cluster = SystemCluster(system, 1, NAMES, data_dir=tmp_path)
        await cluster.start()
        try:
            removed = (await cluster.remove_node("node-2"))["node-2"]
            assert removed["gone"]
            assert removed["refused"] == refused
            assert removed["before"] == dict.fromkeys(NAMES, NAMES)
            assert removed["members"] == {name: ["node-1", "node-3"] for name in ("node-1", "node-3")}
            assert await cluster.still_harmed() == ["node-2 is no member of the cluster"]
            added = (await cluster.add_node("node-2"))["node-2"]
            assert added["members"] == dict.fromkeys(NAMES, NAMES)
            assert added["pid"] != removed["pid"]
            assert await cluster.still_harmed() == []
            assert cluster.exits == []
        finally:
            await cluster.stop()

    asyncio.run(change())
    assert "old" not in (tmp_path / "node-2" / "node-2.told").read_text()
    assert (tmp_path / "node-1" / "old").exists()


class Led(Club):
    """Only the leader takes requests, also for its own removal."""

    failover_s = 1.0

    def leads(self, node: Node) -> bool:
        return node.name == "node-2"

    def remove(self, node: Node, other: Node) -> None:
        if node.name in self.voters and not self.leads(other):
            raise OSError("not the leader")
        self.voters.discard(node.name)


class Linked(Club):
    """node-1 keeps its data elsewhere."""

    log_files = ["server.log"]

    def start(self, node: Node, nodes: Sequence[Node]) -> Start:
        beside = "touch LOCK; echo $$ > server.pid; echo up > server.log; [ $0 = node-1 ] || echo 1 > wal.log"
        script = f"{beside}; ln -s ../outside link; exec sleep 60"
        return Start(["sh", "-c", script, node.name], files={"settings": "quick"})


@pytest.mark.slow
@pytest.mark.parametrize("name", ["node-1", "node-2"])
def test_a_node_leaves_alive_if_only_the_leader_takes_the_request(name: str, tmp_path: Path) -> None:
    async def remove() -> None:
        cluster = SystemCluster(Led, 1, NAMES, data_dir=tmp_path)
        await cluster.start()
        try:
            assert (await cluster.remove_node(name))[name]["refused"] == ""
        finally:
            await cluster.stop()

    asyncio.run(remove())


@pytest.mark.slow
def test_a_wipe_follows_no_link_and_counts_only_what_may_be_data(tmp_path: Path) -> None:
    async def wipe() -> None:
        cluster = SystemCluster(Linked, 1, NAMES, data_dir=tmp_path)
        await cluster.start()
        try:
            for name, files in (("node-1", 0), ("node-3", 1)):
                assert await until((tmp_path / name / "link").exists, 60, 0.01, what="the link")
                await cluster.kill([name], lose_unsynced=False)
                assert await cluster.wipe(name) == {"files": files}
        finally:
            await cluster.stop()

    (tmp_path / "outside").mkdir()
    (tmp_path / "outside" / "data").touch()
    asyncio.run(wipe())
    assert {it.name for it in (tmp_path / "node-1").iterdir()} <= {"stdout.log", "stderr.log"}
    assert (tmp_path / "outside" / "data").exists()
    assert (tmp_path / "node-2" / "settings").exists()


class Forgetful(Club):
    """node-3 misses every removal."""

    catch_up_s = 0.1

    def members(self, node: Node) -> set[str]:
        return set(NAMES) if node.name == "node-3" else self.voters


@pytest.mark.slow
def test_nodes_that_still_disagree_after_other_faults_are_a_finding(tmp_path: Path) -> None:
    other_faults = [True] * 10

    async def remove() -> Facts:
        cluster = SystemCluster(Forgetful, 1, NAMES, data_dir=tmp_path)
        await cluster.start()
        try:
            return await cluster.remove_node("node-2", lambda: bool(other_faults and other_faults.pop()))
        finally:
            await cluster.stop()

    evidence = asyncio.run(remove())["node-2"]
    assert not other_faults
    said = {"step": 0, "action": "inject", "took_effect": True, "evidence": evidence}
    ops = [Op(at, at, "nemesis", kind, "membership", said) for at, kind in enumerate(("invoke", "info"))]
    [found] = members(History(ops)).anomalies
    assert found.kind == "members-disagree"
    assert "[node-1, node-3] at node-1; [node-1, node-2, node-3] at node-3" in members(History(ops)).summary
    assert members(History(ops, lag=[(found.time_ns, 10**8)])).valid is Validity.UNKNOWN


@pytest.mark.slow
def test_the_nodes_must_still_agree_at_the_end(tmp_path: Path) -> None:
    later: dict[str, Any] = {}

    class Fickle(Club):
        catch_up_s = 0.1

        def members(self, node: Node) -> set[str]:
            listed = later.get(node.name, self.voters)
            if listed is None:
                raise OSError("no configuration")
            return set(listed)

    async def verdicts() -> list[Validity]:
        cluster = SystemCluster(Fickle, 1, NAMES, data_dir=tmp_path)
        found = []
        await cluster.start()
        try:
            assert not await cluster.last_members()
            await cluster.add_node("node-2")
            for later["node-3"] in (NAMES, ["node-3"], None):
                found.append(members(History(facts={"last_members": await cluster.last_members()})).valid)
        finally:
            await cluster.stop()
        return found

    assert asyncio.run(verdicts()) == [Validity.YES, Validity.NO, Validity.UNKNOWN]


@pytest.mark.parametrize(("evidence", "kinds"), [({}, []), ({"added": {}}, ["node-stuck"])])
def test_a_wiped_node_must_serve_only_if_it_was_added_anew(evidence: Facts, kinds: list[str]) -> None:
    said = {"step": 0, "took_effect": True, "nodes": ["node-1"], "evidence": evidence}
    each = enumerate(product(("inject", "heal"), ("invoke", "info")))
    ops = [Op(at, at, "nemesis", kind, "wipe", said | {"action": action}) for at, (action, kind) in each]
    facts = {
        "declared": {"wipe": {**dict.fromkeys(Declared._fields, False), "harms": ["data"]}},
        "phases": {"recovered": 9},
        "roll_call": {"catch_up_s": 1, "stuck": {"node-1": {"why": "", "op": None, "may_follow": False}}},
    }
    assert [anomaly.kind for anomaly in workload_progress(History(ops, facts=facts)).anomalies] == kinds


class Unwelcoming(Club):
    """A new member never gets its vote, and never learns who the others are."""

    catch_up_s = 0.1
    start_s = 3.0

    def start(self, node: Node, nodes: Sequence[Node]) -> list[str]:
        return ["sleep", "60"]

    def members(self, node: Node) -> set[str]:
        return self.voters if node.name in self.voters else set()


class Refusing(Unwelcoming):
    def add(self, node: Node, other: Node) -> None:
        raise OSError("wrong password")


@pytest.mark.slow
def test_a_new_member_that_is_left_behind_is_a_finding_only_if_it_was_accepted(tmp_path: Path) -> None:
    async def add(system: type[Club]) -> Facts:
        cluster = SystemCluster(system, 1, NAMES, data_dir=tmp_path / system.__name__)
        await cluster.start()
        try:
            return await cluster.add_node("node-2")
        finally:
            await cluster.stop()

    [found] = asyncio.run(add(Unwelcoming))["node-2"]["disagreements"]
    assert found["members"]["node-2"] == []
    with pytest.raises(ClusterError, match="wrong password"):
        asyncio.run(add(Refusing))


class EndsOtherwise(Club):
    """Its first start reports a crash, and a later one ends for another reason."""

    ready = "up"

    def start(self, node: Node, nodes: Sequence[Node]) -> list[str]:
        first = "echo 'panic: old' >&2; echo up; exec sleep 60"
        return ["sh", "-c", first if node.first_start else f"echo '{self.reason}'; exit 1"]


@pytest.mark.slow
@pytest.mark.parametrize("reason", ["no node id", "panic: new"])
def test_an_exit_quotes_only_the_last_start(reason: str, tmp_path: Path) -> None:
    async def restart() -> str:
        cluster = SystemCluster(
            type("Ends", (EndsOtherwise,), {"reason": reason}), 1, NAMES, data_dir=tmp_path
        )
        await cluster.start()
        try:
            await cluster.kill(["node-1"], lose_unsynced=False)
            with pytest.raises(ClusterError, match="while starting"):
                await cluster.start_nodes(["node-1"])
            return cluster.exits[0]["why"]
        finally:
            await cluster.stop()

    assert asyncio.run(restart()) == reason


def test_only_systems_that_say_how_have_this_fault() -> None:
    class Closed:
        remove = members = None

    assert "members" in SystemCluster.offers(Club)
    assert "members" not in SystemCluster.offers(Closed)
