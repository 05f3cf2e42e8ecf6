"""The rules that send links' packets to their queues, tried on every packet that two containers can exchange."""

from itertools import combinations, permutations

import pytest

from crosswind.clusters.netns.ends import End
from crosswind.clusters.netns.shaper.rules import rules_for

HOST = "172.20.0.1"
ENDS = {
    # For IPv6 the engine may publish a port by a number that another container has for IPv4.
    "a": End("a", ["172.20.0.2", "fd00::2"], [("tcp", 32001, False), ("tcp", 32002, True)]),
    "b": End("b", ["172.20.0.3", "fd00::3"], [("tcp", 32002, False), ("tcp", 32003, True)]),
    "c": End("c", ["172.20.0.4"], [("tcp", 32003, False), ("tcp", 32001, True)]),
}
PROXY = "172.20.0.5"  # a container that is no node, and listens on the same numbers
CONTAINERS = [PROXY, *(address for end in ENDS.values() for address in end.addresses)]
LINKS = list(permutations(ENDS, 2))


def link_of(harmed, chain, node, address, port):
    """Return the link whose queue gets a packet with this address and port at its far end."""
    incoming = {(a, b): ENDS[a] for a, b in harmed if b == node}
    outgoing = {(a, b): ENDS[b] for a, b in harmed if a == node}
    for rule in rules_for(incoming, outgoing, CONTAINERS):
        if rule.chain == chain and rule.peer in (address, ("tcp", port, ":" in address)):
            return rule.queue
    return None


@pytest.mark.parametrize("count", range(4))
def test_a_queue_gets_all_packets_of_its_link_and_no_others(count):
    for harmed in combinations(LINKS, count):
        for a, b in LINKS:
            expected = (a, b) if (a, b) in harmed else None
            (_, port_of_a, _) = ENDS[a].published[0]
            (_, port_of_b, _) = ENDS[b].published[0]
            for address in ENDS[a].addresses:
                assert link_of(harmed, "input", b, address, 40000) == expected
            assert link_of(harmed, "output", a, HOST, port_of_b) == expected
            assert link_of(harmed, "input", b, HOST, port_of_a) == expected
            assert link_of(harmed, "output", a, PROXY, port_of_b) is None
            assert link_of(harmed, "input", a, HOST, 40000) is None, "a client on this machine"
