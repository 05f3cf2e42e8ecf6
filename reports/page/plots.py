"""Plots a run as image files: latency, throughput, terms, and the dependencies between transactions.

Imports matplotlib and networkx, which takes seconds: only `crosswind plot` imports this module.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import matplotlib as mpl
import networkx as nx
from matplotlib.figure import Figure

from crosswind.checkers.history import History, HistoryError
from crosswind.checkers.transactions.judge import dependency_graph
from crosswind.checkers.transactions.micro_ops import to_columns
from crosswind.checkers.verdict import Dependency
from crosswind.reports.measure import OUTCOMES, Measured, bins, completed, measure, nice_width_ns
from crosswind.reports.spans import fault_end_ns, role_spans
from crosswind.reports.stored.record import Run

COLOURS = {"ok": "#1c8a80", "redirected": "#a9b2bd", "fail": "#b0392b", "info": "#c97b00"}
_EDGES = {"rw": "#c2340f", "wr": "#1c8a80", "ww": "#1f5fae"}
_FAULT = "#7d4fa8"
_WIDTH = 11
# Larger graphs cannot be read.
_MOST_TRANSACTIONS = 16


def draw(run: Run, into: Path, format: str = "png") -> list[Path]:
    """Save every plot for which the run has data, and return the paths of the files. Raises OSError."""
    zero = run.meta.get("time_zero")
    measured = measure(
        run.history, zero.get("monotonic_ns") if isinstance(zero, dict) else None, run.verdicts or ()
    )
    figures = {
        "latency": _latency(measured),
        "throughput": _throughput(measured),
        "terms": _terms(measured),
        "transactions": _transactions(run, measured),
    }
    written = []
    for name, figure in figures.items():
        if figure is not None:
            path = into / f"{name}.{format}"
            # Without a date and random ids, the same run gives the same file.
            with mpl.rc_context({"svg.hashsalt": "crosswind"}):
                figure.savefig(path, dpi=150, metadata={"Date": None} if format == "svg" else None)
            written.append(path)
    return written


def _axes(measured: Measured, title: str, height: float = 4) -> tuple[Figure, Any]:
    """Return a figure whose horizontal axis is the run's time in seconds, with the faults as bands."""
    figure = Figure(figsize=(_WIDTH, height), layout="constrained")
    axes = figure.subplots()
    axes.set_title(title, loc="left")
    axes.set_xlabel("seconds since the start")
    axes.spines[["top", "right"]].set_visible(False)
    for fault in measured.faults:
        since = _s(measured, fault.inject_ns)
        until = _s(measured, fault_end_ns(measured, fault))
        axes.axvspan(since, until, color=_FAULT, alpha=0.12, linewidth=0)
        axes.annotate(
            fault.nemesis, (since, 1), xycoords=("data", "axes fraction"), color=_FAULT, fontsize=8, va="top"
        )
    return figure, axes


def _s(measured: Measured, ns: int) -> float:
    return (ns - measured.start_ns) / 1e9


def _latency(measured: Measured) -> Figure | None:
    """Draw every completed operation, and percentiles of the successful ones."""
    if not measured.timed or not len(completed(measured)[0]):
        return None
    figure, axes = _axes(measured, "Latency")
    for outcome in OUTCOMES:
        ends_ns, took_ns = completed(measured, outcome)
        if len(ends_ns):
            at_s = (ends_ns - measured.start_ns) / 1e9
            took_ms = took_ns / 1e6
            axes.scatter(
                at_s, took_ms, s=5, color=COLOURS[outcome], label=outcome, linewidths=0, rasterized=True
            )
    stretches = bins(measured, nice_width_ns(measured.duration_ns, 60))
    for percentile, style in ((50, "-"), (95, "--"), (99, ":")):
        axes.plot(
            [_s(measured, (b.start_ns + b.end_ns) // 2) for b in stretches],
            [b.percentiles.get(percentile, math.nan) / 1e6 for b in stretches],
            style, color="black", linewidth=1.2, label=f"p{percentile}",
        )  # fmt: skip
    axes.set_yscale("log")
    axes.set_ylabel("ms")
    axes.legend(loc="upper left", bbox_to_anchor=(1, 1), frameon=False)
    return figure


def _throughput(measured: Measured) -> Figure | None:
    """Plot the number of completed operations per second, by outcome."""
    if not measured.timed or not len(completed(measured)[0]):
        return None
    figure, axes = _axes(measured, "Throughput")
    stretches = bins(measured, max(1_000_000_000, nice_width_ns(measured.duration_ns, 200)))
    edges = [_s(measured, b.start_ns) for b in stretches] + [_s(measured, stretches[-1].end_ns)]
    below = [0.0] * len(stretches)
    for outcome in OUTCOMES:
        above = [
            low + b.counts[outcome] * 1e9 / (b.end_ns - b.start_ns)
            for low, b in zip(below, stretches, strict=True)
        ]
        if above != below:
            axes.stairs(above, edges, baseline=below, fill=True, color=COLOURS[outcome], label=outcome)
        below = above
    axes.set_ylabel("operations a second")
    axes.legend(loc="upper left", bbox_to_anchor=(1, 1), frameon=False)
    return figure


def _terms(measured: Measured) -> Figure | None:
    """Draw each node's term over time, thick while it leads."""
    spans = {node: role_spans(measured, node) for node in measured.nodes}
    if not any(span.term is not None for found in spans.values() for span in found):
        return None
    figure, axes = _axes(measured, "Terms (thick: leader)", 3.5)
    for at, (node, found) in enumerate(spans.items()):
        colour = f"C{at}"
        shift = 0.08 * (at - (len(spans) - 1) / 2)
        axes.plot([], [], color=colour, label=node)
        for span in found:
            if span.term is not None:
                ends = (_s(measured, span.start_ns), _s(measured, span.end_ns))
                wide = 5 if span.state == "leader" else 1.5
                axes.plot(ends, [span.term + shift] * 2, color=colour, linewidth=wide, solid_capstyle="butt")
    axes.set_ylabel("term")
    axes.yaxis.get_major_locator().set_params(integer=True)
    axes.legend(loc="upper left", bbox_to_anchor=(1, 1), frameon=False)
    return figure


def _transactions(run: Run, measured: Measured) -> Figure | None:
    """Draw the dependency graph around the first cycle, or around the first transaction if there is no cycle."""
    cycles = [
        anomaly.cycle for verdict in run.verdicts or () for anomaly in verdict.anomalies if anomaly.cycle
    ]
    steps = _dependencies(run.history)
    if not steps and not cycles:
        return None
    graph = nx.MultiDiGraph()
    for step in [*(cycles[0] if cycles else ()), *steps]:
        graph.add_edge(step.source, step.target, relation=step.relation)
    shown = _nearest(graph, [step.source for step in cycles[0]] if cycles else [min(graph)])
    graph = graph.subgraph(shown)
    figure = Figure(figsize=(_WIDTH, 8), layout="constrained")
    axes = figure.subplots()
    axes.set_axis_off()
    left_out = len({end for step in steps for end in (step.source, step.target)} - shown)
    more = f"; {left_out:,} more are not shown" if left_out else ""
    axes.set_title(f"Transactions: an arrow leads to the one that must come later{more}", loc="left")
    place = nx.spring_layout(nx.Graph(graph), k=1.6 / len(graph) ** 0.5, iterations=300, seed=1)
    texts = {call.invoke.index: measured.describe(call, 40) for call in measured.calls}
    in_cycle = {(step.source, step.target) for step in (cycles[0] if cycles else ())}
    nx.draw_networkx_nodes(
        graph, place, ax=axes, node_size=500, edgecolors="#5a616c",
        node_color=["#f6d5cb" if any(node in edge for edge in in_cycle) else "#f4f4f1" for node in graph],
    )  # fmt: skip
    nx.draw_networkx_labels(graph, place, {node: f"#{node}" for node in graph}, ax=axes, font_size=8)
    for pair in dict.fromkeys(graph.edges()):
        relations = ", ".join(dict.fromkeys(said["relation"] for said in graph.get_edge_data(*pair).values()))
        colour = _EDGES.get(relations.partition(" ")[0], "#5a616c")
        bend = "arc3,rad=0.15"
        nx.draw_networkx_edges(
            graph, place, edgelist=[(*pair, 0)], ax=axes, edge_color=colour, node_size=500, connectionstyle=bend,
            width=2.5 if pair in in_cycle else 0.8,
        )  # fmt: skip
        if len(graph) <= _MOST_TRANSACTIONS // 2 or pair in in_cycle:
            nx.draw_networkx_edge_labels(
                nx.DiGraph([pair]), place, {pair: relations}, ax=axes, font_size=7, font_color=colour,
                connectionstyle=bend,
            )  # fmt: skip
    if len(graph) <= 8:
        for node in graph:
            axes.annotate(
                texts.get(node, ""),
                place[node],
                (0, -20),
                textcoords="offset points",
                ha="center",
                fontsize=8,
            )
        axes.margins(0.25)
    return figure


def _nearest(graph: nx.MultiDiGraph, starts: Sequence[int]) -> set[int]:
    """Return the transactions closest to `starts` in the graph, ignoring the direction of edges."""
    found = dict.fromkeys(starts)
    queue = list(found)
    for node in queue:  # grows while it is read
        for other in sorted(nx.all_neighbors(graph, node)):
            if other not in found and len(found) < _MOST_TRANSACTIONS:
                found[other] = None
                queue.append(other)
    return set(found)


def _dependencies(history: History) -> Sequence[Dependency]:
    """Return the dependencies between transactions, inferred from their reads; empty without transactions."""
    for kind in ("list-append", "rw-register"):
        try:
            return dependency_graph(to_columns(history, kind))
        except HistoryError:
            continue
    return ()
