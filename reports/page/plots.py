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
_EDGE_COLOURS = {"rw": "#c2340f", "wr": "#1c8a80", "ww": "#1f5fae"}
_FAULT_COLOUR = "#7d4fa8"
_WIDTH = 11
# Larger graphs cannot be read.
_MAX_TRANSACTIONS = 16


def draw(run: Run, into: Path, format: str = "png") -> list[Path]:
    """Save every plot for which the run has data, and return the paths of the files. Raises OSError."""
    time_zero = run.meta.get("time_zero")
    measured = measure(
        run.history,
        time_zero.get("monotonic_ns") if isinstance(time_zero, dict) else None,
        run.verdicts or (),
    )
    figures = {
        "latency": _latency(measured),
        "throughput": _throughput(measured),
        "terms": _terms(measured),
        "transactions": _transactions(run, measured),
    }
    paths = []
    for name, figure in figures.items():
        if figure is not None:
            path = into / f"{name}.{format}"
            # Without a date and random ids, the same run gives the same file.
            with mpl.rc_context({"svg.hashsalt": "crosswind"}):
                figure.savefig(path, dpi=150, metadata={"Date": None} if format == "svg" else None)
            paths.append(path)
    return paths


def _axes(measured: Measured, title: str, height: float = 4) -> tuple[Figure, Any]:
    """Return a figure whose horizontal axis is the run's time in seconds, with the faults as bands."""
    figure = Figure(figsize=(_WIDTH, height), layout="constrained")
    axes = figure.subplots()
    axes.set_title(title, loc="left")
    axes.set_xlabel("seconds since the start")
    axes.spines[["top", "right"]].set_visible(False)
    for fault in measured.faults:
        since = _seconds(measured, fault.inject_ns)
        until = _seconds(measured, fault_end_ns(measured, fault))
        axes.axvspan(since, until, color=_FAULT_COLOUR, alpha=0.12, linewidth=0)
        axes.annotate(
            fault.nemesis,
            (since, 1),
            xycoords=("data", "axes fraction"),
            color=_FAULT_COLOUR,
            fontsize=8,
            va="top",
        )
    return figure, axes


def _seconds(measured: Measured, ns: int) -> float:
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
    intervals = bins(measured, nice_width_ns(measured.duration_ns, 60))
    for percentile, style in ((50, "-"), (95, "--"), (99, ":")):
        axes.plot(
            [_seconds(measured, (interval.start_ns + interval.end_ns) // 2) for interval in intervals],
            [interval.percentiles.get(percentile, math.nan) / 1e6 for interval in intervals],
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
    intervals = bins(measured, max(1_000_000_000, nice_width_ns(measured.duration_ns, 200)))
    edges = [_seconds(measured, interval.start_ns) for interval in intervals]
    edges.append(_seconds(measured, intervals[-1].end_ns))
    bottoms = [0.0] * len(intervals)
    for outcome in OUTCOMES:
        tops = [
            bottom + interval.counts[outcome] * 1e9 / (interval.end_ns - interval.start_ns)
            for bottom, interval in zip(bottoms, intervals, strict=True)
        ]
        if tops != bottoms:
            axes.stairs(tops, edges, baseline=bottoms, fill=True, color=COLOURS[outcome], label=outcome)
        bottoms = tops
    axes.set_ylabel("operations a second")
    axes.legend(loc="upper left", bbox_to_anchor=(1, 1), frameon=False)
    return figure


def _terms(measured: Measured) -> Figure | None:
    """Draw each node's term over time, thick while it leads."""
    spans_by_node = {node: role_spans(measured, node) for node in measured.nodes}
    if not any(span.term is not None for node_spans in spans_by_node.values() for span in node_spans):
        return None
    figure, axes = _axes(measured, "Terms (thick: leader)", 3.5)
    for index, (node, node_spans) in enumerate(spans_by_node.items()):
        colour = f"C{index}"
        # Each node's line is shifted a little, so that equal terms do not cover each other.
        shift = 0.08 * (index - (len(spans_by_node) - 1) / 2)
        axes.plot([], [], color=colour, label=node)  # This only adds the node to the legend.
        for span in node_spans:
            if span.term is not None:
                ends = (_seconds(measured, span.start_ns), _seconds(measured, span.end_ns))
                line_width = 5 if span.state == "leader" else 1.5
                axes.plot(
                    ends, [span.term + shift] * 2, color=colour, linewidth=line_width, solid_capstyle="butt"
                )
    axes.set_ylabel("term")
    axes.yaxis.get_major_locator().set_params(integer=True)
    axes.legend(loc="upper left", bbox_to_anchor=(1, 1), frameon=False)
    return figure


def _transactions(run: Run, measured: Measured) -> Figure | None:
    """Draw the dependency graph around the first cycle, or around the first transaction if there is no cycle."""
    anomalies = (anomaly for verdict in run.verdicts or () for anomaly in verdict.anomalies)
    cycle = next((anomaly.cycle for anomaly in anomalies if anomaly.cycle), ())
    dependencies = _dependencies(run.history)
    if not dependencies and not cycle:
        return None
    graph = nx.MultiDiGraph()
    for step in (*cycle, *dependencies):
        graph.add_edge(step.source, step.target, relation=step.relation)
    shown_transactions = _nearest(graph, [step.source for step in cycle] or [min(graph)])
    graph = graph.subgraph(shown_transactions)

    figure = Figure(figsize=(_WIDTH, 8), layout="constrained")
    axes = figure.subplots()
    axes.set_axis_off()
    all_transactions = {end for step in dependencies for end in (step.source, step.target)}
    left_out = len(all_transactions - shown_transactions)
    more = f"; {left_out:,} more are not shown" if left_out else ""
    axes.set_title(f"Transactions: an arrow leads to the one that must come later{more}", loc="left")

    layout = nx.spring_layout(nx.Graph(graph), k=1.6 / len(graph) ** 0.5, iterations=300, seed=1)
    _draw_graph(axes, graph, layout, cycle_edges={(step.source, step.target) for step in cycle})
    if len(graph) <= 8:
        # A small graph has room to say what each transaction did.
        texts = {call.invoke.index: measured.describe(call, 40) for call in measured.calls}
        for node in graph:
            text = texts.get(node, "")
            axes.annotate(text, layout[node], (0, -20), textcoords="offset points", ha="center", fontsize=8)
        axes.margins(0.25)
    return figure


def _draw_graph(axes: Any, graph: nx.MultiDiGraph, layout: Any, cycle_edges: set[tuple[int, int]]) -> None:
    """Draw the transactions, and one arrow for all dependencies between two of them. The cycle is highlighted."""
    cycle_nodes = {node for edge in cycle_edges for node in edge}
    node_colours = ["#f6d5cb" if node in cycle_nodes else "#f4f4f1" for node in graph]
    nx.draw_networkx_nodes(
        graph, layout, ax=axes, node_size=500, edgecolors="#5a616c", node_color=node_colours
    )
    nx.draw_networkx_labels(graph, layout, {node: f"#{node}" for node in graph}, ax=axes, font_size=8)

    bend = "arc3,rad=0.15"
    for edge in dict.fromkeys(graph.edges()):
        relations = ", ".join(dict.fromkeys(data["relation"] for data in graph.get_edge_data(*edge).values()))
        # The first word of the relations chooses the colour.
        colour = _EDGE_COLOURS.get(relations.partition(" ")[0], "#5a616c")
        nx.draw_networkx_edges(
            graph,
            layout,
            edgelist=[(*edge, 0)],  # 0 is the key of the first of the parallel edges.
            ax=axes,
            edge_color=colour,
            node_size=500,
            connectionstyle=bend,
            width=2.5 if edge in cycle_edges else 0.8,
        )
        if len(graph) <= _MAX_TRANSACTIONS // 2 or edge in cycle_edges:
            nx.draw_networkx_edge_labels(
                nx.DiGraph([edge]),
                layout,
                {edge: relations},
                ax=axes,
                font_size=7,
                font_color=colour,
                connectionstyle=bend,
            )


def _nearest(graph: nx.MultiDiGraph, starts: Sequence[int]) -> set[int]:
    """Return the transactions closest to `starts` in the graph, ignoring the direction of edges."""
    reached = dict.fromkeys(starts)
    queue = list(reached)
    for node in queue:  # This is a breadth-first search: the queue grows while it is read.
        for neighbour in sorted(nx.all_neighbors(graph, node)):
            if neighbour not in reached and len(reached) < _MAX_TRANSACTIONS:
                reached[neighbour] = None
                queue.append(neighbour)
    return set(reached)


def _dependencies(history: History) -> Sequence[Dependency]:
    """Return the dependencies between transactions, inferred from their reads; empty without transactions."""
    for kind in ("list-append", "rw-register"):
        try:
            return dependency_graph(to_columns(history, kind))
        except HistoryError:
            continue
    return ()
