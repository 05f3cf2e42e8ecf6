"""The rules that cut links between containers, tried on every packet that two of them can exchange; and how they are
put in force, with programs that only write down what iptables would do."""

from __future__ import annotations

import asyncio
import os
from itertools import combinations, permutations
from pathlib import Path

import pytest

from crosswind.clusters.container.sidecar import Side
from crosswind.clusters.netns.cuts import Cuts, Place, rules
from tests.clusters.lab import finish

HOST, FRONT, SIX = "172.20.0.1", ("front", False), ("six", True)
PLACES = {
    # For IPv6 the engine may publish a port by a number that another container has for IPv4.
    "a": Place("a", 1, {FRONT: "172.20.0.2", SIX: "fd00::2"}, [("tcp", 32001, False), ("tcp", 32002, True)]),
    "b": Place("b", 2, {FRONT: "172.20.0.3", SIX: "fd00::3"}, [("tcp", 32002, False), ("tcp", 32003, True)]),
    "c": Place("c", 3, {FRONT: "172.20.0.4"}, [("tcp", 32003, False), ("tcp", 32001, True)]),
}
PROXY = "172.20.0.5"  # a container that is no node, and listens on the same numbers
LINKS = list(permutations(PLACES, 2))

# (chain, node, protocol, address at the other end, port at the other end, own port)
Packet = tuple[str, str, str, str, int, int]


def dropped(packet: Packet, cut: list[tuple[str, str]]) -> bool:
    """Read rules as iptables does: the first one that matches decides."""
    chain, node, protocol, address, far, near = packet
    source, destination = (far, near) if chain == "INPUT" else (near, far)
    has = {
        "-A": chain,
        "-p": protocol,
        "-s" if chain == "INPUT" else "-d": address,
        "--sport": str(source),
        "--dport": str(destination),
    }
    for rule in rules(node, PLACES, [PROXY], cut, ipv6=":" in address):
        *conditions, _, verdict = rule.text.split()
        if all(has.get(word) == value for word, value in zip(conditions[::2], conditions[1::2], strict=True)):
            return verdict == "DROP"
    return False


@pytest.mark.parametrize("count", range(4))
def test_a_cut_drops_all_packets_of_its_links_and_no_others(count: int) -> None:
    for cut in map(list, combinations(LINKS, count)):
        for a, b in LINKS:
            is_cut = (a, b) in cut
            for way, address in PLACES[a].addresses.items():
                if way in PLACES[b].addresses:
                    assert dropped(("INPUT", b, "tcp", address, 40000, 2379), cut) == is_cut, (cut, way)
            (_, port_of_a, _), (_, port_of_b, _) = PLACES[a].published[0], PLACES[b].published[0]
            by_host = dropped(("OUTPUT", a, "tcp", HOST, port_of_b, 40000), cut)
            assert by_host == is_cut, f"{a} asks {b} by the port that it publishes on the host; cut: {cut}"
            answer = dropped(("INPUT", b, "tcp", HOST, port_of_a, 40000), cut)
            assert answer == is_cut, f"{a} answers {b} from the port that it publishes; cut: {cut}"
            assert not dropped(("OUTPUT", a, "tcp", PROXY, port_of_b, 40000), cut)
            assert not dropped(("INPUT", a, "tcp", HOST, 40000, 2379), cut), "a client on this machine"


PROGRAMS = {
    "grep": "exit 0",  # every node runs
    "nsenter": 'export NODE=$2; shift 3; exec "$@"',
    "iptables-save": """touch saving; sleep 0.3; touch $NODE; sed 's/^/[1:60] /' $NODE""",
    "iptables-restore": "sed -n /^-A/p > $NODE",
}


def test_a_cut_that_is_given_up_halfway_is_mended(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """As `churn` does, and Ctrl-C: each isolates a leader, and does not wait for the proof."""
    for name, text in PROGRAMS.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.chdir(tmp_path)

    async def scenario() -> None:
        side = Side("a shell", ["sh"])
        cuts, link = Cuts(side), ("a", "b")
        await cuts.move(
            {"a": Place("a", 1, {FRONT: "127.0.0.1"}), "b": Place("b", 2, {FRONT: "127.0.0.2"})}, []
        )
        cutting = asyncio.create_task(cuts.cut([link]))
        while not Path("saving").exists():
            await asyncio.sleep(0.01)
        cutting.cancel()
        await cuts.mend([link])
        assert Path("2").read_text() == "", "the link is still cut"
        assert (await cuts.held_bytes([link]))[link] >= 60, "what it has held back is forgotten"
        await side.close()

    finish(scenario())
