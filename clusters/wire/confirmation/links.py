"""Finds Raft groups that no field tells apart, because each has nodes or a port of its own."""

from __future__ import annotations

from collections import defaultdict

from crosswind._raft_messages import AppendEntries, Body, RequestVote
from crosswind.clusters.wire.declaration import Declaration
from crosswind.clusters.wire.remedy import literal


class Links:
    """The nodes that have exchanged Raft's messages, and the ports on which they did."""

    def __init__(self, declaration: Declaration) -> None:
        self._declaration = declaration
        self._voters = frozenset(declaration.voters)
        # {node: all nodes to which a chain of messages connects it, and itself}
        self._connected = {node: frozenset([node]) for node in declaration.ports}
        self._leaders: set[str] = set()
        # {a port's name: the log's end in its first request for a vote, and before its first entries}
        self._first_claims: dict[str, int] = {}
        self._first_entries: dict[str, int] = {}

    def add(self, sender: str, receiver: str, port_name: str, body: Body) -> None:
        """Note a message. port_name: that of its connection's server, or "" if the port has none"""
        if receiver not in self._connected[sender]:
            joined = self._connected[sender] | self._connected[receiver]
            self._connected.update(dict.fromkeys(joined, joined))
        if not self.reaches_voters(sender):
            return

        if isinstance(body, RequestVote):
            self._first_claims.setdefault(port_name, body.last_log_index)
        elif isinstance(body, AppendEntries):
            self._leaders.add(sender)
            if body.entries:
                self._first_entries.setdefault(port_name, body.prev_log_index)

    def reaches_voters(self, node: str) -> bool:
        """Return whether a node belongs to the group that is judged, as a voter or as a learner."""
        return not self._voters.isdisjoint(self._connected[node])

    def describe(self) -> list[str]:
        """Return a line for the user if the messages of some nodes are not judged."""
        others = [
            node
            for node, peers in self._connected.items()
            if len(peers) > 1 and not self.reaches_voters(node)
        ]
        return [f"not judged, since they never spoke to a voter: {', '.join(others)}"] if others else []

    def misfit(self) -> str | None:
        """Return why the messages seem to be those of several groups, with a remedy."""
        return self._groups_by_nodes() or self._groups_by_ports()

    def _groups_by_nodes(self) -> str | None:
        groups = sorted(map(sorted, {self._connected[leader] for leader in self._leaders}))
        # If the class names the voters, a split among them is a violation.
        if len(groups) < 2 or self._declaration.raft.voters is not None:
            return None
        return (
            f"{', '.join(groups[0])} and {', '.join(groups[1])} have a leader each, and never spoke to each other."
            " If they should be one Raft group, the cluster has split. Otherwise name the voters of one group, as in"
            f" Raft(…, voters={groups[0]})"
        )

    def _groups_by_ports(self) -> str | None:
        # One group may use several ports, but it begins its log only once.
        ports_by_start = defaultdict(list)
        for port_name, start in sorted(self._first_entries.items()):
            if port_name:
                # A group whose founder starts alone has no first election.
                ports_by_start[self._first_claims.get(port_name), start].append(port_name)
        for names in ports_by_start.values():
            if len(names) > 1:
                return (
                    f"the ports {' and '.join(names)} each begin a log of their own."
                    f" Name the port of one Raft group, as in Raft(…, port={literal(names[0])})"
                )
        return None
