"""The charts of latency and throughput over time. Both show the faults as shaded bands."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
from markupsafe import Markup

from crosswind.reports import words
from crosswind.reports.measure import OUTCOMES, Bin, Measured, Numbers, bins, completions, nice_width_ns
from crosswind.reports.page.lanes import (
    AXIS_HEIGHT,
    CHARACTERS_A_PERCENT,
    GUTTER_WIDTH,
    Chart,
    Mark,
    axis,
    between,
    grid,
    mark_lines,
)
from crosswind.reports.page.svg import PATH_WIDTH, TimeScale, element, join, plot, polyline, stretched
from crosswind.reports.spans import fault_end_ns

TOP = 40
LATENCY_HEIGHT = 250
THROUGHPUT_HEIGHT = 140
# The size of a dot in the latency chart, in the units of its stretched picture: about 3 pixels.
DOT_X = 25
DOT_Y = 3
# A dot of so many successful operations is not covered by fewer refused ones.
CROWDED = 5
# With more faults, a name would stand above several bands.
MOST_NAMED = 50
MOST_BINS = 150
# With fewer operations the 95th percentile means little.
LEAST_PER_BIN = 20


@dataclass(frozen=True)
class _Frame:
    """The run, the time axis and the marks that both charts share."""

    measured: Measured
    scale: TimeScale
    marks: Sequence[Mark]

    def draw(self, height: float, inside: Sequence[Markup], labels: Sequence[Markup], label: str) -> Chart:
        """Draw bands and grid first, then the content, then axis and marks."""
        bottom = TOP + height
        total = TOP + height + AXIS_HEIGHT - 10
        below = [_bands(self, height), grid(self.scale, TOP, bottom), _band_names(self)]
        above = [axis(self.scale, bottom), mark_lines(self.scale, self.marks, bottom)]
        gutter = element(
            "svg", *labels, width=GUTTER_WIDTH, height=total, class_="gutter", aria_hidden="true"
        )
        # Targets that the pointer finds come last of all, so that nothing covers them.
        *drawn, targets = inside
        return Chart(gutter, plot(total, *below, *drawn, *above, targets, label=label), self.scale.range_us)


def charts(measured: Measured, marks: Sequence[Mark], scale: TimeScale) -> tuple[Chart, Chart] | None:
    """Return the latency and the throughput chart; None if no operation completed."""
    extremes = np.array(
        [(ends.min(), ends.max(), took.min(), took.max()) for ends, took, _ in completions(measured)]
    )
    if not len(extremes):
        return None
    ends_ns = extremes[:, :2]
    took_ns = extremes[:, 2:]
    frame = _Frame(measured, scale, marks)
    most = min(MOST_BINS, max(10, measured.counts["ok"] // LEAST_PER_BIN))
    fine = bins(measured, nice_width_ns(int(np.ptp(ends_ns)), most))
    seconds = bins(measured, max(1_000_000_000, nice_width_ns(measured.duration_ns, 2 * MOST_BINS)))
    return _latency_chart(frame, fine, took_ns), _throughput_chart(frame, seconds)


def _bands(frame: _Frame, height: float) -> Markup:
    """Draw every fault as a shaded band.

    Faults that took effect share one layer, so that overlapping bands do not hide the chart.
    """
    layers: dict[bool, list[Markup]] = {True: [], False: []}
    for window in frame.measured.faults:
        band = element(
            "rect",
            x=frame.scale.x(window.inject_ns),
            width=frame.scale.width(window.inject_ns, fault_end_ns(frame.measured, window)),
            y=TOP,
            height=height,
            class_="band" if window.took_effect else "band unproven",
        )
        layers[window.took_effect].append(band)
    return element("g", *layers[True], class_="bands") + join(layers[False])


def _band_names(frame: _Frame) -> Markup:
    """Write the faults' names above their bands, unless they would overlap."""
    if len(frame.measured.faults) > MOST_NAMED:
        return Markup("")
    parts = []
    free_from = -1.0
    for window in frame.measured.faults:
        begins = frame.scale.percent(window.inject_ns)
        wide = len(window.nemesis) / CHARACTERS_A_PERCENT + 0.6
        if begins >= free_from and begins + wide <= 100:
            x = frame.scale.x(window.inject_ns)
            parts.append(element("text", window.nemesis, x=x, dx=2, y=TOP - 6, class_="band-name"))
            free_from = begins + wide
    return join(parts)


class LogScale:
    """A logarithmic scale that maps durations to heights. It starts and ends at a power of ten."""

    def __init__(self, values: Numbers, height: float) -> None:
        least = max(1, int(values.min()))
        most = max(2, int(values.max()))
        self.low = math.floor(math.log10(least))
        self.high = max(self.low + 1, math.ceil(math.log10(most)))
        self._height = height

    def y(self, value: Any) -> Any:
        """Convert a duration, or an array of durations, to the distance from the top of the plot."""
        return self._height * (1 - (np.log10(np.maximum(value, 1)) - self.low) / (self.high - self.low))

    def ticks(self) -> list[tuple[int, bool]]:
        """Return the axis ticks at 1, 2 and 5 times each power of ten, as (value, whether it is a power of ten)."""
        values = [(f * 10**p, f == 1) for p in range(self.low, self.high) for f in (1, 2, 5)]
        return [*values, (10**self.high, True)]


def _latency_chart(frame: _Frame, stretches: Sequence[Bin], extremes_ns: Numbers) -> Chart:
    height = LATENCY_HEIGHT
    scale = frame.scale
    log = LogScale(extremes_ns, height)
    lines = []
    labels = [_title("latency")]
    for value, decade in log.ticks():
        y = TOP + log.y(value)
        lines.append(_level(y, "grid" if decade else "grid minor"))
        if decade or log.high - log.low <= 3:
            labels.append(_tick(words.tick_duration(value), y, "tick" if decade else "tick minor"))
    picture = stretched(height, *_dots(frame, log), *_percentiles(scale, log, stretches), y=TOP)
    names = _percentile_names(scale, log, stretches)
    targets = _targets(frame, stretches, height, _say_latency)
    label = "Latency of operations over time, on a logarithmic scale"
    return frame.draw(height, [*lines, picture, names, targets], labels, label)


def _dots(frame: _Frame, log: LogScale) -> list[Markup]:
    """Draw the operations as dots, with one SVG path per outcome. Operations that would overlap share a dot.

    Each dot is a stroke of length 0 with round ends.
    """
    scale = frame.scale
    wide = (scale.end_ns - scale.start_ns) * DOT_X / PATH_WIDTH
    taken = np.zeros((len(OUTCOMES), PATH_WIDTH // DOT_X + 1, LATENCY_HEIGHT // DOT_Y + 1), int)
    for times_ns, latencies_ns, outcomes in completions(frame.measured):
        shown = (times_ns >= scale.start_ns) & (times_ns <= scale.end_ns)
        columns = ((times_ns[shown] - scale.start_ns) / wide).astype(np.int64)
        rows = (log.y(latencies_ns[shown]) / DOT_Y).astype(np.int64)
        np.add.at(taken, (outcomes[shown], columns, rows), 1)
    refused = taken[1:3]  # redirected and fail
    refused[(taken[0] >= CROWDED) & (refused < taken[0])] = 0
    paths = []
    for outcome, dots in zip(OUTCOMES, taken, strict=True):
        data = "".join(f"M{column * DOT_X} {row * DOT_Y}h0" for column, row in np.argwhere(dots).tolist())
        paths.append(element("path", d=data, class_=f"dots {outcome}"))
    return paths


def _percentiles(scale: TimeScale, log: LogScale, stretches: Sequence[Bin]) -> list[Markup]:
    return [
        polyline(
            [
                (scale.path_x((b.start_ns + b.end_ns) // 2), log.y(b.percentiles[per_cent]))
                if b.percentiles
                else None
                for b in stretches
            ],
            f"percentile p{per_cent}",
        )
        for per_cent in (99, 95, 50)
    ]


def _percentile_names(scale: TimeScale, log: LogScale, stretches: Sequence[Bin]) -> Markup:
    """Write the percentiles' names where their lines end, without overlaps."""
    last = next((b for b in reversed(stretches) if b.percentiles), None)
    if last is None:
        return Markup("")
    x = scale.x((last.start_ns + last.end_ns) // 2)
    parts = []
    free_until = math.inf
    for per_cent in (50, 95, 99):
        y = min(TOP + log.y(last.percentiles[per_cent]), free_until)
        free_until = y - 13
        parts.append(
            element("text", f"p{per_cent}", x=x, dx=7, y=f"{y:.1f}", dy="0.35em", class_="line-name")
        )
    return join(parts)


def _throughput_chart(frame: _Frame, stretches: Sequence[Bin]) -> Chart:
    height = THROUGHPUT_HEIGHT
    rates = [{o: n * 1e9 / (b.end_ns - b.start_ns) for o, n in b.counts.items()} for b in stretches]
    most = max(sum(rate.values()) for rate in rates)
    step = next(f * 10**p for p in range(8) for f in (1, 2, 5) if f * 10**p * 4 >= most)
    top = step * max(1, math.ceil(most / step))
    lines = []
    labels = [_title("ops a second")]
    for value in range(0, top + 1, step):
        y = TOP + height * (1 - value / top)
        lines.append(_level(y, "grid"))
        labels.append(_tick(f"{value:,}", y, "tick"))
    areas = []
    below = [float(height)] * len(rates)
    for outcome in OUTCOMES:
        above = [y - rate[outcome] * height / top for y, rate in zip(below, rates, strict=True)]
        areas.append(_steps(frame.scale, stretches, below, above, f"area {outcome}"))
        below = above
    targets = _targets(frame, stretches, height, _say_throughput)
    inside = [*lines, stretched(height, *areas, y=TOP), targets]
    return frame.draw(height, inside, labels, "Operations completed a second over time")


def _steps(
    scale: TimeScale, stretches: Sequence[Bin], below: Sequence[float], above: Sequence[float], class_: str
) -> Markup:
    """Draw one bar for each time interval. All bars form a single SVG path."""
    bars = [
        f"M{scale.path_x(b.start_ns)} {low:.1f}V{high:.1f}H{scale.path_x(b.end_ns)}V{low:.1f}z"
        for b, low, high in zip(stretches, below, above, strict=True)
        if high < low
    ]
    return element("path", d="".join(bars), class_=class_) if bars else Markup("")


def _targets(frame: _Frame, stretches: Sequence[Bin], height: float, say: Callable[[Bin], str]) -> Markup:
    """Draw an invisible rectangle over each time interval, with the interval's statistics as a tooltip."""
    return join(
        element(
            "rect",
            element("title", f"{between(frame.measured, b.start_ns, b.end_ns)}: {say(b)}"),
            x=frame.scale.x(b.start_ns),
            width=frame.scale.width(b.start_ns, b.end_ns),
            y=TOP,
            height=height,
            class_="target",
        )
        for b in stretches
        if any(b.counts.values())
    )


def _say_latency(stretch: Bin) -> str:
    figures = ", ".join(f"p{p} {words.duration(ns)}" for p, ns in stretch.percentiles.items())
    return f"{figures or 'no operation succeeded'}; {_say_throughput(stretch)}"


def _say_throughput(stretch: Bin) -> str:
    return ", ".join(
        f"{stretch.counts[outcome]:,} {outcome}"
        for outcome in OUTCOMES
        if stretch.counts[outcome] or outcome == "ok"
    )


def _level(y: float, class_: str) -> Markup:
    return element("line", x1=0, x2="100%", y1=f"{y:.1f}", y2=f"{y:.1f}", class_=class_)


def _tick(text: str, y: float, class_: str) -> Markup:
    return element(
        "text", text, x=GUTTER_WIDTH - 12, y=f"{y:.1f}", dy="0.35em", text_anchor="end", class_=class_
    )


def _title(text: str) -> Markup:
    return element("text", text, x=0, y=TOP + 4, class_="chart-title")
