"""Draws the steps of a Raft violation as a sequence diagram: a line for each node, and an arrow for each message."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from markupsafe import Markup

from crosswind.reports import words
from crosswind.reports.page.svg import element
from crosswind.reports.raft.sequence import Step

# In pixels. The texts have a column of their own, to the right of the nodes, so that they cross no line.
_TIME_WIDTH = 80
_NODE_WIDTH = 110
_CHARACTER_WIDTH = 7.6
_ROW_HEIGHT = 30


def diagram(steps: Sequence[Step], nodes: Sequence[str]) -> Markup:
    """Return the picture, in which time runs downwards. The last step, which breaks the rule, is marked."""
    all_nodes = dict.fromkeys([*nodes, *(node for step in steps for node in step.nodes)])
    x_of = {node: _TIME_WIDTH + (column + 0.5) * _NODE_WIDTH for column, node in enumerate(all_nodes)}
    text_x = _TIME_WIDTH + len(all_nodes) * _NODE_WIDTH
    width = round(text_x + _CHARACTER_WIDTH * max(len(step.text) for step in steps))
    height = _ROW_HEIGHT * (len(steps) + 1)

    parts = []
    for node, x in x_of.items():
        parts.append(element("text", words.shorten(node, 14), x=x, y=14, class_="lifeline"))
        parts.append(element("line", x1=x, x2=x, y1=22, y2=height, class_="lifeline"))
    for row, step in enumerate(steps, 1):
        y = (row + 0.5) * _ROW_HEIGHT
        parts.append(
            element(
                "g",
                element("text", step.at, x=_TIME_WIDTH - 8, y=y + 4, class_="step-time"),
                *_marks(step, [x_of[node] for node in step.nodes], y),
                element("text", words.visible(step.text), x=text_x, y=y + 4),
                class_="step-breach" if row == len(steps) else f"step-{step.kind}",
            )
        )
    label = "The messages that prove the violation"
    return element(
        "svg", *parts, class_="raft-proof", width=width, height=height, role="img", aria_label=label
    )


def _marks(step: Step, xs: Sequence[float], y: float) -> Iterator[Markup]:
    if step.kind == "message":
        sender_x, receiver_x = xs
        yield element("path", d=f"M{sender_x:g} {y:g}H{receiver_x:g}")
    else:
        for x in xs:
            yield element("rect", x=x - 6, y=y - 6, width=12, height=12, rx=6 if step.kind == "answer" else 1)
