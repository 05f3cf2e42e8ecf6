"""Helpers that build SVG markup. All SVG in reports is built here, and markupsafe escapes every attribute and text.

Horizontal positions are percentages of the plot's width, so that a picture fills any width while its text keeps its
size. Paths go into a nested picture that is stretched to the plot's width. Their strokes keep their width.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from markupsafe import Markup, escape

PATH_WIDTH = 10_000


def element(name: str, *children: Markup | str, **attributes: object) -> Markup:
    """Return the markup <name attributes>children</name>, with all texts escaped.

    The keyword class_ becomes class, and view_box becomes viewBox. In other keywords, _ becomes -.
    """
    attribute_text = "".join(
        f' {_ATTRIBUTES.get(key) or key.replace("_", "-")}="{escape(value)}"'
        for key, value in attributes.items()
        if value is not None
    )
    content = "".join(escape(child) for child in children)
    return Markup(f"<{name}{attribute_text}>{content}</{name}>" if content else f"<{name}{attribute_text}/>")


_ATTRIBUTES = {"class_": "class", "view_box": "viewBox", "preserve_aspect_ratio": "preserveAspectRatio"}


def join(parts: Iterable[Markup]) -> Markup:
    """Concatenate pieces of markup."""
    return Markup("").join(parts)


@dataclass(frozen=True, slots=True)
class TimeScale:
    """The time axis: maps nanoseconds of the run's clock to positions."""

    start_ns: int
    end_ns: int
    zero_ns: int | None = None  # the moment that the axis calls 0 s; None: start_ns

    def overlaps(self, from_ns: int, to_ns: int) -> bool:
        """Return whether a span lies at least partly on the axis."""
        return from_ns <= self.end_ns and to_ns >= self.start_ns

    def percent(self, ns: int) -> float:
        """Convert a time to a position from 0 to 100. Times outside the axis are clamped to its ends."""
        position = 100 * (ns - self.start_ns) / (self.end_ns - self.start_ns)
        return min(100.0, max(0.0, position))

    def x(self, ns: int) -> str:
        """Convert a time to an x coordinate for an SVG attribute, such as "12.345%"."""
        return f"{self.percent(ns):.3f}%"

    def width(self, from_ns: int, to_ns: int) -> str:
        """Convert a time span to a width for an SVG attribute, as a percentage."""
        return f"{max(0.0, self.percent(to_ns) - self.percent(from_ns)):.3f}%"

    @property
    def range_us(self) -> tuple[int, int]:
        """Return the axis' ends in microseconds since zero_ns."""
        zero_ns = self.start_ns if self.zero_ns is None else self.zero_ns
        return (self.start_ns - zero_ns) // 1000, (self.end_ns - zero_ns) // 1000

    def path_x(self, ns: int) -> int:
        """Convert a time to an x coordinate from 0 to PATH_WIDTH, for a path inside `stretched`."""
        return round(self.percent(ns) * PATH_WIDTH / 100)

    def ticks(self, most: int = 10) -> list[tuple[int, str]]:
        """Return up to about `most` axis ticks as (time, label), at round numbers of seconds after `zero_ns`."""
        zero_ns = self.start_ns if self.zero_ns is None else self.zero_ns
        span_s = (self.end_ns - self.start_ns) / 1e9
        step_s = next((step_s for step_s in _STEPS_S if span_s / step_s <= most), _STEPS_S[-1])
        first = math.ceil((self.start_ns - zero_ns) / 1e9 / step_s - 1e-9)
        last = math.floor((self.end_ns - zero_ns) / 1e9 / step_s + 1e-9)
        return [(zero_ns + round(i * step_s * 1e9), f"{i * step_s:g}") for i in range(first, last + 1)]


_STEPS_S = [factor * 10**power for power in range(-3, 6) for factor in (1, 2, 5)]


def stretched(height: float, *children: Markup, y: float = 0) -> Markup:
    """Return a nested picture for paths, PATH_WIDTH units wide and stretched to the plot's width."""
    return element(
        "svg",
        *children,
        x=0,
        y=y,
        width="100%",
        height=height,
        view_box=f"0 0 {PATH_WIDTH} {height:g}",
        preserve_aspect_ratio="none",
        class_="stretched",
    )


def clipped(
    x: str, y: float, width: str, height: float, *children: Markup, class_: str | None = None
) -> Markup:
    """Return a nested picture that clips its content, such as the text on a bar."""
    return element("svg", *children, x=x, y=y, width=width, height=height, class_=class_)


def plot(height: float, *children: Markup, label: str, class_: str = "plot") -> Markup:
    """Return a picture as wide as its container. label: the text for screen readers."""
    return element(
        "svg", *children, class_=class_, width="100%", height=f"{height:g}", role="img", aria_label=label
    )


def polyline(points: Sequence[tuple[float, float] | None], class_: str) -> Markup:
    """Return an SVG path that connects the points, for use inside `stretched`. A point that is None leaves a gap."""
    data = []
    pen_down = False
    for index, point in enumerate(points):
        if point is None:
            pen_down = False
            continue
        x, y = point
        data.append(f"{'L' if pen_down else 'M'}{x:.0f} {y:.1f}")
        # A point without neighbours is drawn as a line of length 0.
        is_last_of_line = index + 1 == len(points) or points[index + 1] is None
        if is_last_of_line and not pen_down:
            data.append("h0")
        pen_down = True
    return element("path", d="".join(data), class_=class_) if data else Markup("")
