"""A cycle of transactions as a graph with labelled edges."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass

from markupsafe import Markup

from crosswind.checkers.history import Call
from crosswind.checkers.verdict import Anomaly, Dependency
from crosswind.reports import words
from crosswind.reports.measure import Measured
from crosswind.reports.page.svg import element

WIDTH = 860
_BOX = (236, 46)
# Larger cycles have no room for what the transactions did; the table of operations has it.
_MOST_TOLD = 6
_MOST = 24


@dataclass(frozen=True, slots=True)
class Picture:
    """The graph, and its edges as (source, target, relation, reason)."""

    graph: Markup
    edges: Sequence[tuple[str, str, str, str]]


def picture(measured: Measured, anomaly: Anomaly) -> Picture | None:
    """Draw an anomaly's dependency cycle. Return None if there is no cycle, or if the cycle is too long to draw."""
    steps = anomaly.cycle
    if not 1 < len(steps) <= _MOST:
        return None
    ops = list(dict.fromkeys(step.source for step in steps))
    # As invoked, since the answers would not fit; the steps have those that matter.
    told = {
        call.invoke.index: words.describe_call(Call(call.invoke, None), 32)
        for call in measured.calls
        if call.invoke.index in ops
    }
    box = _BOX if len(ops) <= _MOST_TOLD else (64, 26)
    height = 190 if len(ops) == 2 else 300 + 20 * max(0, len(ops) - 4)
    places = _places(len(ops), box, height)
    at = dict(zip(ops, places, strict=True))
    edges = [_edge(at[step.source], at[step.target], step, box, height) for step in steps]
    boxes = [_box(op, at[op], box, told.get(op, "")) for op in ops]
    graph = element(
        "svg",
        *edges,
        *boxes,
        view_box=f"0 0 {WIDTH} {height}",
        class_="cycle",
        role="img",
        aria_label="Cycle of transactions: "
        + ", ".join(f"#{s.source} {s.relation} #{s.target}" for s in steps),
    )
    rows = [(f"#{s.source}", f"#{s.target}", s.relation, words.readable(s.why)) for s in steps]
    return Picture(graph, rows)


_Place = tuple[float, float]


def _places(count: int, box: tuple[int, int], height: int) -> list[_Place]:
    """Return the centres of the boxes, placed clockwise on an ellipse.

    The first box is on the left if there are two boxes, and at the top if there are more.
    """
    begin = math.pi if count == 2 else -math.pi / 2
    wide = WIDTH / 2 - box[0] / 2 - 4
    high = height / 2 - box[1] / 2 - 14
    angles = [begin + 2 * math.pi * at / count for at in range(count)]
    return [(WIDTH / 2 + wide * math.cos(a), height / 2 + high * math.sin(a)) for a in angles]


def _edge(a: _Place, b: _Place, step: Dependency, box: tuple[int, int], height: int) -> Markup:
    """Draw a dependency as a labelled arrow that curves away from the centre of the graph."""
    middle = ((a[0] + b[0]) / 2, (a[1] + b[1]) / 2)
    dx = b[0] - a[0]
    dy = b[1] - a[1]
    length = math.hypot(dx, dy)
    bend = 70 if abs(middle[1] - height / 2) < 1 and abs(dy) < 1 else 26
    # To the left of the arrow, which is outside, since the boxes go round clockwise.
    control = (middle[0] + bend * dy / length, middle[1] - bend * dx / length)
    start = _border(a, control, box, 2)
    end = _border(b, control, box, 7)
    x = (start[0] + 2 * control[0] + end[0]) / 4
    y = (start[1] + 2 * control[1] + end[1]) / 4
    path = f"M{start[0]:.0f} {start[1]:.0f}Q{control[0]:.0f} {control[1]:.0f} {end[0]:.0f} {end[1]:.0f}"
    return element(
        "g",
        element("title", words.readable(step.why)),
        element("path", d=path),
        element("text", words.shorten(step.relation, 24), x=f"{x:.0f}", y=f"{y:.0f}", dy="0.35em"),
        class_=f"edge {step.relation.partition(' ')[0]}",
    )


def _border(centre: _Place, towards: _Place, box: tuple[int, int], gap: float) -> _Place:
    """Return the point where a line from a box's centre to `towards` crosses the box's border."""
    dx = towards[0] - centre[0]
    dy = towards[1] - centre[1]
    far = min(
        (box[0] / 2 + gap) / abs(dx) if dx else math.inf,
        (box[1] / 2 + gap) / abs(dy) if dy else math.inf,
        1.0,
    )
    return centre[0] + far * dx, centre[1] + far * dy


def _box(op: int, at: _Place, box: tuple[int, int], told: str) -> Markup:
    x = at[0] - box[0] / 2
    y = at[1] - box[1] / 2
    small = box[0] < _BOX[0]
    inside = [
        element("rect", width=box[0], height=box[1], rx=6),
        element("text", f"#{op}", x=box[0] / 2, y=box[1] / 2 if small else 16, dy="0.35em", class_="op"),
    ]
    inside += [] if small else [element("text", told, x=box[0] / 2, y=33, dy="0.35em", class_="told")]
    return element("g", *inside, transform=f"translate({x:.0f} {y:.0f})", class_="transaction")
