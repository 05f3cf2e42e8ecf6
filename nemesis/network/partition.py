"""Cuts links, in one direction or both.

With most targets, clients keep their links: a leader cut off from its peers still receives requests, and must not
answer them from its own state alone.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, replace
from random import Random

from crosswind._polling import until
from crosswind.nemesis import targets
from crosswind.nemesis.base import BaseNemesis
from crosswind.nemesis.bursts import PICK, Length, bursts, choose, draw_pick, leader_first, steps
from crosswind.nemesis.does import About, Does
from crosswind.nemesis.evidence import (
    conclude,
    count,
    name,
    never_injected,
    no_target,
    not_held,
    not_passing,
    proven_by_commands,
)
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import CLIENT, CanCut, CutKind, Evidence, Facts, Link, Setting, Step
from crosswind.nemesis.network.splits import MIN_NODES, SPLITS
from crosswind.nemesis.targets import (
    aimed_at,
    choose_nodes,
    drawn,
    drawn_pair,
    ends_of,
    find_leader,
    links_among,
    links_of,
    links_touching,
)

WEIGHTS = {
    "isolate-leader": 6,
    "one-way-messages": 3,
    "one-way-packets": 2,
    # After the heal, all nodes start an election at about the same time.
    "all-isolated": 2,
    "isolate-random": 1,
    "cut-one-link": 1,
    "refused": 2,
    "one-way-refused": 1,
    "halves": 4,
    "bridge": 2,
    "ring": 2,
    "clients": 1,
    "one-way-clients": 1,
    "clients-refused": 1,
}
NEEDS = {
    "one-way-messages": frozenset({"cut-messages"}),
    **dict.fromkeys(("refused", "one-way-refused"), frozenset({"refuse"})),
    **dict.fromkeys(SPLITS, frozenset({"split"})),
    **dict.fromkeys(("clients", "one-way-clients"), frozenset({"cut-clients"})),
    "clients-refused": frozenset({"cut-clients", "refuse"}),
}
# Between followers only keepalives pass, every 500 ms: a shorter cut could leave no proof.
SHORTEST_S = 0.8
LENGTHS: tuple[Length, ...] = ((2, SHORTEST_S, 1.0), (7, 1.0, 1.8), (2, 1.8, 2.8))


@dataclass(frozen=True, slots=True)
class _Cut:
    """The state of one partition.

    links:    the links that are cut
    may_be_quiet: the cut links that may have no traffic to hold back
    silenced: a function that lists the nodes that another fault has paused or ended at any time since the cut
    down:     like `silenced`, but without the nodes that were only paused
    """

    nodes: tuple[str, ...]
    links: tuple[Link, ...]
    kind: CutKind
    may_be_quiet: tuple[Link, ...] = ()
    note: str = ""
    silenced: Callable[[], list[str]] = list
    down: Callable[[], list[str]] = list


class Partition(BaseNemesis):
    name = "partition"
    about = About("cuts links: both ways or one, silently or with refusals", "bytes held back")
    does = Does({"links"}, deposes=True, begins_with_leader=True, hunt_weight=10.5)
    needs = frozenset({"cut"})
    aimable = True
    target_needs = NEEDS
    min_nodes = 2
    targets = tuple(WEIGHTS)
    # "of" says which node is cut off, unless the target names it.
    # "cannot" says whether that node cannot send ("speak") or receive ("hear"). Only one-way targets use it.
    options = {"pick": PICK, "of": ("leader", "one"), "cannot": ("speak", "hear")}

    def plan(self, rng: Random, setting: Setting, first: int) -> list[Step]:
        """Draw the steps, with the targets that the cluster supports. Numbers begin at `first`."""
        windows = bursts(
            rng, setting.time_limit_s, LENGTHS, shortest_s=SHORTEST_S, fail_over=setting.fail_over
        )
        capabilities = set(setting.can)
        if len(setting.nodes) < MIN_NODES:  # The targets "halves", "bridge" and "ring" need that many nodes.
            capabilities.discard("split")
        weights = {
            target: weight
            for target, weight in WEIGHTS.items()
            if NEEDS.get(target, frozenset()) <= capabilities
        }
        drawn_targets = choose(rng, weights, len(windows), always=("isolate-leader",))
        if setting.fail_over:
            drawn_targets = leader_first(drawn_targets, "isolate-leader")
        return steps(
            self.name,
            first,
            windows,
            drawn_targets,
            lambda: {
                "pick": draw_pick(rng),
                "of": rng.choices(("leader", "one"), (2, 1))[0],
                "cannot": rng.choice(("speak", "hear")),
            },
        )

    def ignored(self, target: str) -> list[str]:
        ignored_options = []
        if target in ("isolate-leader", "isolate-random", "all-isolated", "cut-one-link"):
            ignored_options.append("of")  # these targets name their nodes
        if not target.startswith("one-way-"):
            ignored_options.append("cannot")
        return ignored_options

    async def inject(self, cluster: CanCut, step: Step) -> Evidence:
        cut = await _select_in_use(cluster, step)
        if not cut.links:
            return no_target(step.target, cut.note)
        active_faults = in_force(cluster)
        # Each `watch` returns a function that lists the nodes that were paused or down (or only down) since this line.
        cut = replace(cut, silenced=active_faults.watch(), down=active_faults.watch("down"))
        active_faults.injected[step.number] = cut
        active_faults.sever(cut.links)
        facts = await cluster.cut(cut.links, cut.kind)
        return await _evidence(cluster, step, cut, facts)

    async def heal(self, cluster: CanCut, step: Step) -> Evidence:
        active_faults = in_force(cluster)
        cut: _Cut | None = active_faults.injected.get(step.number)
        if cut is None:
            return never_injected()
        facts = await cluster.mend(cut.links)
        del active_faults.injected[step.number]
        active_faults.mend(cut.links)
        return await _evidence(cluster, step, cut, facts)


def classic_targets(nodes: int, capabilities: Collection[str], *, has_leader: bool) -> tuple[str, ...]:
    """Return the partitions to try first on a cluster of this size. They are those of Jepsen's analyses."""
    isolate = "isolate-leader" if has_leader else "isolate-random"
    if nodes >= MIN_NODES and "split" in capabilities:
        return "halves", "bridge", "ring", isolate
    return isolate, "isolate-random", isolate


async def _select_in_use(cluster: CanCut, step: Step) -> _Cut:
    """Choose the links to cut, and wait until at least one of them can carry messages.

    A cut between nodes that are down proves nothing. After targets.FREE_DEADLINE_S, return the links anyway.
    """
    silenced = in_force(cluster).silenced

    def is_usable(cut: _Cut) -> bool:
        is_in_use = any(src not in silenced and silenced.get(dst) != "down" for src, dst in cut.links)
        # Waiting does not help if a scripted test has named the links, or if the target has matched none.
        return is_in_use or bool(step.links) or not cut.links

    # Choose again and again, until `is_usable` accepts the choice.
    return await until(
        lambda: _select(cluster, step),
        targets.FREE_DEADLINE_S,
        targets.POLL_S,
        is_usable,
        what="a link between running nodes to cut",
    )


async def _select(cluster: CanCut, step: Step) -> _Cut:
    """Choose the links to cut: one direction for one-way targets, else both."""
    kind: CutKind = "refused" if step.target.endswith("refused") else "packets"
    if step.links:  # A scripted test has named the links.
        return _Cut(ends_of(step.links), step.links, kind)
    all_nodes = tuple(cluster.nodes)
    pick = step.options["pick"]
    aimed_nodes = aimed_at(cluster, step.aim)
    if step.target == "all-isolated":
        return _Cut(aimed_nodes, links_touching(aimed_nodes, all_nodes), "packets")
    if step.target == "cut-one-link":
        live_nodes = [node for node in all_nodes if in_force(cluster).silenced.get(node) != "down"]
        pair = drawn_pair(live_nodes if len(live_nodes) > 1 else all_nodes, pick, aimed_nodes)
        return _Cut(pair, links_among(pair), "packets")

    # All other targets are built around one node. The targets "isolate-leader" and "isolate-random" say which node that
    # is. For the remaining targets, the option "of" says whether it is the leader or any node.
    node_target = {"isolate-leader": "leader", "isolate-random": "one"}.get(step.target, step.options["of"])
    chosen = await choose_nodes(cluster, node_target, pick, aim=step.aim)
    nodes = chosen.nodes
    if step.target in SPLITS and nodes:
        # "halves", "bridge" and "ring" arrange the nodes in a random order that begins with the chosen node.
        members = aimed_nodes if len(aimed_nodes) >= MIN_NODES else all_nodes
        order = _shuffled(members, nodes[0], pick)
        affected_nodes = order[: len(order) // 2] if step.target == "halves" else order
        return _Cut(affected_nodes, SPLITS[step.target](order), kind, note=chosen.note)

    peers = all_nodes
    if "clients" in step.target:
        peers = (CLIENT,)
        # Clients may use only some of the nodes. If they do not use the chosen node, draw one that they do use.
        # `layout.served` lists these nodes. Only a user's system has a layout; in other systems, clients use all nodes.
        layout = getattr(cluster, "layout", None)
        nodes_with_clients = [node for node in aimed_nodes if layout is None or node in layout.served]
        if not set(nodes) <= set(nodes_with_clients):
            nodes = drawn(nodes_with_clients, pick, 1) or nodes
    links = tuple(link for node in nodes for link in links_of(node, peers))

    if step.target.startswith("one-way-"):
        if step.options["cannot"] == "speak":
            links = tuple((src, dst) for src, dst in links if src in nodes)
        else:
            links = tuple((src, dst) for src, dst in links if dst in nodes)
    if step.target == "one-way-messages":
        may_be_quiet = await _without_leader(cluster, links)
        return _Cut(nodes, links, "messages", may_be_quiet, chosen.note)
    return _Cut(nodes, links, kind, note=chosen.note)


def _shuffled(nodes: Sequence[str], first: str, pick: float) -> tuple[str, ...]:
    others = [node for node in nodes if node != first]
    return (first, *Random(str(pick)).sample(others, len(others)))


async def _without_leader(cluster: CanCut, links: Sequence[Link]) -> tuple[Link, ...]:
    """Return the links between followers. These links carry no messages until a follower starts an election."""
    leader = await find_leader(cluster)
    return tuple(link for link in links if leader not in link)


async def _evidence(cluster: CanCut, step: Step, cut: _Cut, facts: Facts) -> Evidence:
    """Return the partition's evidence, which is the number of bytes that each cut link has held back.

    If the cut stops only messages, the opposite direction must also still carry messages.
    """
    silenced_nodes = cut.silenced()
    down_nodes = cut.down()
    # A link may have nothing to hold back if its sender was paused or down, or if its receiver was down.
    may_be_quiet = [
        (src, dst)
        for src, dst in cut.links
        if (src, dst) in cut.may_be_quiet or src in silenced_nodes or dst in down_nodes
    ]
    if getattr(cluster, "may_be_quiet", False):  # in some systems, not all nodes talk to each other
        may_be_quiet = list(cut.links)
    complaints = not_held(facts, cut.links, may_be_quiet)
    if cut.kind == "messages":
        complaints += not_passing(facts, await _links_still_open(cluster, cut, facts))

    held_bytes = sum(count(facts, link, "held_bytes") for link in cut.links)
    proof = f"{step.target} {', '.join(cut.nodes)}"
    if step.target.startswith("one-way-"):
        proof += " cannot send" if step.options["cannot"] == "speak" else " cannot receive"
    if proven_by_commands(facts, cut.links):
        proof += f": {len(cut.links)} links cut, as commands show"
    else:
        proof += f": {held_bytes} bytes held back on {len(cut.links)} links"
    cut_facts = {"kind": cut.kind, "cut": [name(link) for link in cut.links], "links": facts}
    return conclude(cut.nodes, cut_facts, complaints, proof, cut.note)


async def _links_still_open(cluster: CanCut, cut: _Cut, facts: Facts) -> list[Link]:
    """Return the links that must still carry messages during a one-way cut, in the direction that is not cut.

    A node that cannot send still receives from the current leader, but not from followers. A node that cannot
    receive keeps requesting votes from all peers. If no node outside the cut is the leader, some node must be
    requesting votes. In that case, return only the link with the most recent message.
    """
    silenced = cut.silenced()
    reverse_links = [(dst, src) for src, dst in cut.links if src not in silenced and dst not in silenced]
    leader = await cluster.leader()
    if reverse_links and (leader is None or leader in cut.nodes):
        return [min(reverse_links, key=lambda link: count(facts, link, "quiet_ms"))]
    return [link for link in reverse_links if leader in link]
