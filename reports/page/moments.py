"""The state of the cluster at every moment, as compressed columns for the page's time slider."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from crosswind.checkers.history import FaultWindow
from crosswind.reports import words
from crosswind.reports.measure import Measured
from crosswind.reports.page.operations import differences, packed
from crosswind.reports.spans import Span, fault_end_ns, fault_spans, role_spans

# Commit indices are kept at so many moments at most; the last one of each is shown.
_MAX_MOMENTS = 4_000


def embedded(measured: Measured) -> str:
    """Return the data for the time slider, as gzip-compressed JSON in base64; "" if nothing is known about the nodes.

    Times are µs since the run began. The JSON has these lists:
    nodes:  each node's name, roles as [from, state, term], pauses as [from, to], and commit indices as columns.
            If there are different kinds of node, also the node's kind, such as "api"
    cuts:   [from, to, links], where each link is [source, target] as indices into `nodes`
    faults: [from, to, text]
    """
    names = measured.nodes
    if not names or not measured.timed or not (measured.history.events or measured.history.observations):
        return ""

    def to_us(ns: int) -> int:
        return (ns - measured.start_ns) // 1000

    kinds = measured.history.facts.get("roles") or {}
    nodes = [
        {
            "name": words.visible(name),
            "kind": kinds.get(name) if len(set(kinds.values())) > 1 else None,
            "roles": [[to_us(ns), state, term] for ns, state, term in _roles(role_spans(measured, name))],
            "paused": [
                [to_us(span.start_ns), to_us(span.end_ns)]
                for span in fault_spans(measured, name)
                if span.state == "paused"
            ],
            "commits": _commits(measured, name),
        }
        for name in names
    ]

    node_index = {name: index for index, name in enumerate(names)}
    cuts = []
    faults = []
    for fault in measured.faults:
        since_us = to_us(fault.inject_ns)
        until_us = to_us(fault_end_ns(measured, fault))
        links = [
            [node_index[source], node_index[target]]
            for source, target in _links_cut(fault)
            if source in node_index and target in node_index
        ]
        if links:
            cuts.append([to_us(fault.injected_ns), until_us, links])
        where = f" on {', '.join(fault.nodes)}" if 0 < len(fault.nodes) < len(names) else ""
        faults.append([since_us, until_us, words.visible(f"{fault.nemesis} {fault.target}{where}")])
    return packed({"nodes": nodes, "cuts": cuts, "faults": faults, "end": to_us(measured.end_ns)})


def _roles(spans: Sequence[Span]) -> Iterator[tuple[int, str, int | None]]:
    """Yield (start time, role, term) for each span. A gap between two spans gets the role "silent"."""
    for index, span in enumerate(spans):
        yield span.start_ns, span.state, span.term
        if index + 1 < len(spans) and spans[index + 1].start_ns > span.end_ns:
            yield span.end_ns, "silent", None


def _commits(measured: Measured, node: str) -> list[list[int]]:
    """Return the changes of a node's commit index as two delta-encoded columns: the times and the indices."""
    step_us = max(1, measured.duration_ns // 1000 // _MAX_MOMENTS)
    # {a time, rounded down to a step: the last commit index within that step}
    commit_indices: dict[int, int] = {}
    for boot in measured.history.events.get(node, ()):
        for event in boot:
            index_field = {"boot": "base_index", "commit": "index"}.get(str(event.get("event")))
            if index_field is not None and isinstance(event.get("time_ns"), int):
                time_us = (event["time_ns"] - measured.start_ns) // 1000
                step_start_us = time_us - time_us % step_us
                commit_indices[step_start_us] = int(event.get(index_field) or 0)
    return [differences(list(commit_indices)), differences(list(commit_indices.values()))]


def _links_cut(fault: FaultWindow) -> Iterator[tuple[str, str]]:
    """Yield the links (source, target) that a fault cut, according to its evidence.

    If the evidence has no list of cut links, yield the links that held back bytes and passed none.
    """
    link_names: Any = fault.evidence.get("cut")
    links: Any = fault.evidence.get("links")
    if not isinstance(link_names, list):
        link_counters = links.items() if isinstance(links, dict) else ()
        link_names = [
            name
            for name, counters in link_counters
            if isinstance(counters, dict) and counters.get("held_bytes") and not counters.get("passed_bytes")
        ]
    for name in link_names:
        source, arrow, target = str(name).partition("->")
        if arrow:
            yield source, target
