"""A cycle of transactions as a graph with labelled edges."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from markupsafe import Markup

from crosswind.checkers.history import Call
from crosswind.checkers.verdict import Anomaly, Dependency
from crosswind.reports import words
from crosswind.reports.measure import Measured
from crosswind.reports.page.svg import element

WIDTH = 860
# The transactions of a longer cycle get small boxes without a description. The table of operations has that.
_MAX_DESCRIBED = 6
_MAX_STEPS = 24


class _Point(NamedTuple):
    x: float
    y: float


class _Size(NamedTuple):
    width: int
    height: int


_LARGE_BOX = _Size(236, 46)
_SMALL_BOX = _Size(64, 26)


@dataclass(frozen=True, slots=True)
class Picture:
    """The graph, and its edges as (source, target, relation, reason)."""

    graph: Markup
    edges: Sequence[tuple[str, str, str, str]]


def picture(measured: Measured, anomaly: Anomaly) -> Picture | None:
    """Draw an anomaly's dependency cycle. Return None if there is no cycle, or if the cycle is too long to draw."""
    steps = anomaly.cycle
    if not 1 < len(steps) <= _MAX_STEPS:
        return None
    ops = list(dict.fromkeys(step.source for step in steps))
    # Describe each transaction without its results, which would not fit into its box. The explanations of the edges
    # mention the results that matter.
    descriptions = {
        call.invoke.index: words.describe_call(Call(call.invoke, None), 32)
        for call in measured.calls
        if call.invoke.index in ops
    }

    box = _LARGE_BOX if len(ops) <= _MAX_DESCRIBED else _SMALL_BOX
    if len(ops) == 2:
        height = 190  # Two transactions stand side by side.
    else:
        # More transactions form a ring, which grows by 20 pixels for each transaction beyond the fourth.
        height = 300 + 20 * max(0, len(ops) - 4)
    centres = dict(zip(ops, _centres(len(ops), box, height), strict=True))
    edges = [_edge(centres[step.source], centres[step.target], step, box, height) for step in steps]
    boxes = [_box(op, centres[op], box, descriptions.get(op, "")) for op in ops]
    edges_text = ", ".join(f"#{step.source} {step.relation} #{step.target}" for step in steps)
    graph = element(
        "svg",
        *edges,
        *boxes,
        view_box=f"0 0 {WIDTH} {height}",
        class_="cycle",
        role="img",
        aria_label=f"Cycle of transactions: {edges_text}",
    )
    rows = [(f"#{step.source}", f"#{step.target}", step.relation, words.readable(step.why)) for step in steps]
    return Picture(graph, rows)


def _centres(count: int, box: _Size, height: int) -> list[_Point]:
    """Return the centres of the boxes, placed clockwise on an ellipse.

    The first box is on the left if there are two boxes, and at the top if there are more.
    """
    first_angle = math.pi if count == 2 else -math.pi / 2
    radius_x = WIDTH / 2 - box.width / 2 - 4
    radius_y = height / 2 - box.height / 2 - 14
    angles = [first_angle + 2 * math.pi * index / count for index in range(count)]
    return [
        _Point(WIDTH / 2 + radius_x * math.cos(angle), height / 2 + radius_y * math.sin(angle))
        for angle in angles
    ]


def _edge(source: _Point, target: _Point, step: Dependency, box: _Size, height: int) -> Markup:
    """Draw a dependency as a labelled arrow that curves away from the centre of the graph."""
    middle = _Point((source.x + target.x) / 2, (source.y + target.y) / 2)
    dx = target.x - source.x
    dy = target.y - source.y
    length = math.hypot(dx, dy)
    # The two arrows between boxes that stand side by side bend more, so that their labels stay apart.
    is_on_centre_line = abs(middle.y - height / 2) < 1 and abs(dy) < 1
    bend = 70 if is_on_centre_line else 26

    # The arrow is a quadratic Bézier curve, whose control point lies to the left of the arrow's direction. The boxes
    # are placed clockwise, so the left is the outside of the ring.
    control = _Point(middle.x + bend * dy / length, middle.y - bend * dx / length)
    start = _border(source, control, box, gap=2)
    end = _border(target, control, box, gap=7)
    path = f"M{start.x:.0f} {start.y:.0f}Q{control.x:.0f} {control.y:.0f} {end.x:.0f} {end.y:.0f}"
    # The label is at the middle of the curve.
    label_x = (start.x + 2 * control.x + end.x) / 4
    label_y = (start.y + 2 * control.y + end.y) / 4
    return element(
        "g",
        element("title", words.readable(step.why)),
        element("path", d=path),
        element(
            "text", words.shorten(step.relation, 24), x=f"{label_x:.0f}", y=f"{label_y:.0f}", dy="0.35em"
        ),
        class_=f"edge {step.kind}",
    )


def _border(centre: _Point, towards: _Point, box: _Size, gap: float) -> _Point:
    """Return the point where a line from a box's centre to `towards` is `gap` outside the box's border."""
    dx = towards.x - centre.x
    dy = towards.y - centre.y
    fraction = min(
        (box.width / 2 + gap) / abs(dx) if dx else math.inf,
        (box.height / 2 + gap) / abs(dy) if dy else math.inf,
        1.0,
    )
    return _Point(centre.x + fraction * dx, centre.y + fraction * dy)


def _box(op: int, centre: _Point, box: _Size, description: str) -> Markup:
    """Draw a transaction as a box with its index. A large box has its description too."""
    x = centre.x - box.width / 2
    y = centre.y - box.height / 2
    is_large = box == _LARGE_BOX
    children = [
        element("rect", width=box.width, height=box.height, rx=6),
        element(
            "text", f"#{op}", x=box.width / 2, y=16 if is_large else box.height / 2, dy="0.35em", class_="op"
        ),
    ]
    if is_large:
        children.append(element("text", description, x=box.width / 2, y=33, dy="0.35em", class_="told"))
    return element("g", *children, transform=f"translate({x:.0f} {y:.0f})", class_="transaction")
