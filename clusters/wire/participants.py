"""Tracks the voters, the starts of each node, and the names with which nodes sign their messages."""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict

from crosswind.clusters.wire.declaration import Declaration

# A proxy may accept a connection this long after its caller has ended, on a machine that is very busy.
_MAX_ACCEPT_DELAY_NS = 10**9


class Boots:
    """The starts of each node. A *boot* is the number of a start, and 0 stands for one that is not known."""

    def __init__(self) -> None:
        self._starts_ns: dict[str, list[int]] = defaultdict(list)

    def note_start(self, node: str, time_ns: int) -> None:
        """Note a time after the node's last process ended, and before the new one began."""
        self._starts_ns[node].append(time_ns)

    def latest(self, node: str) -> int:
        return len(self._starts_ns[node])

    def at(self, node: str, time_ns: int | None) -> int:
        """Return the boot of a process that was running at this time."""
        return 0 if time_ns is None else bisect_right(self._starts_ns[node], time_ns)

    def shortly_before(self, node: str, time_ns: int) -> int:
        """Return the boot of a caller that was gone when its connection was accepted."""
        boot = self.at(node, time_ns)
        return boot if boot == 1 or boot == self.at(node, time_ns - _MAX_ACCEPT_DELAY_NS) else 0


class Signatures:
    """The names with which nodes sign their messages. They identify a caller that the proxy could not."""

    def __init__(self) -> None:
        # {kind of message: {node: its signature}}
        self._by_kind: dict[str, dict[str, str]] = defaultdict(dict)
        # In these kinds the field is no sender's name, but for example the receiver's, or a request's id.
        self._unsigned_kinds: set[str] = set()

    def note(self, kind: str, node: str, signature: str) -> None:
        signatures = self._by_kind[kind]
        if signatures.get(node) == signature:
            return
        has_changed = signatures.setdefault(node, signature) != signature
        if has_changed or len(set(signatures.values())) < len(signatures):
            self._unsigned_kinds.add(kind)

    def signer(self, kind: str, signature: str) -> str | None:
        """Return the only node that signs so."""
        if kind in self._unsigned_kinds:
            return None
        known = {
            pair
            for other_kind, signatures in self._by_kind.items()
            if other_kind not in self._unsigned_kinds
            for pair in signatures.items()
        }
        signers = [node for node, other in known if other == signature]
        # If the only signature so far is empty, the system may never set that field.
        may_be_unset = signature == "[]" and len(known) == 1
        return signers[0] if len(signers) == 1 and not may_be_unset else None


class Voters:
    """Tells the voters from the nodes of other roles, such as workers, unless the class lists them."""

    def __init__(self, declaration: Declaration) -> None:
        self._declaration = declaration
        self._speakers: set[str] = set()
        self._raft_ports: set[int] = set()
        self._dialled: set[tuple[str, int]] = set()
        self._answered: set[tuple[str, int]] = set()

    def note_dial(self, server: str, port: int) -> None:
        self._dialled.add((server, port))

    def note_answer(self, server: str, port: int) -> None:
        self._answered.add((server, port))

    def note_message(self, caller: str, server: str, port: int) -> None:
        self._speakers.update((caller, server))
        self._raft_ports.add(port)

    def current(self) -> tuple[str, ...]:
        """Return all nodes of each role that takes part in Raft. A silent node of such a role keeps its vote."""
        declaration = self._declaration
        if declaration.raft.voters is not None or not self._speakers:
            return declaration.voters
        # Each service of a Compose file is a role of its own. If one is down, its peers still dial it.
        unreachable = {node for node, port in self._dialled - self._answered if port in self._raft_ports}
        roles = {declaration.roles.get(node) for node in self._speakers | unreachable}
        return tuple(node for node in declaration.voters if declaration.roles.get(node) in roles)

    def describe(self) -> list[str]:
        """Return lines for the user about the nodes that have neither sent nor got a message of Raft."""
        if self._declaration.raft.voters is not None or not self._speakers:
            return []
        voters = self.current()
        lines = []
        if others := [node for node in self._declaration.voters if node not in voters]:
            lines.append(f"no voters, since their role never spoke Raft: {', '.join(others)}")
        if silent := [node for node in voters if node not in self._speakers]:
            speakers = [node for node in voters if node in self._speakers]
            lines.append(
                f"silent voters: {', '.join(silent)}; if they have no vote, write Raft(…, voters={speakers})"
            )
        return lines
