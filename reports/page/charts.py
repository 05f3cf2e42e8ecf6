"""The charts of latency, throughput and Raft's replication over time. All show the faults as shaded bands."""

from __future__ import annotations

import itertools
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
from crosswind.reports.raft.distances import distances_of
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
_DISTANCE_HEIGHT = 120
# About one for every two pixels.
_DISTANCE_SAMPLES = 500
# style.css has so many kinds of line.
_NODE_STYLES = 5


@dataclass(frozen=True)
class _Frame:
    """The run, the time axis and the marks that all charts share."""

    measured: Measured
    scale: TimeScale
    marks: Sequence[Mark]

    def draw(
        self, height: float, content: Sequence[Markup], tooltips: Markup, labels: Sequence[Markup], label: str
    ) -> Chart:
        """Draw bands and grid first, then the content, then axis and marks. labels: those beside the plot"""
        bottom = TOP + height
        total_height = TOP + height + AXIS_HEIGHT - 10
        background = [_bands(self, height), grid(self.scale, TOP, bottom), _band_names(self)]
        foreground = [axis(self.scale, bottom), mark_lines(self.scale, self.marks, bottom)]
        gutter = element(
            "svg", *labels, width=GUTTER_WIDTH, height=total_height, class_="gutter", aria_hidden="true"
        )
        # The areas with tooltips come last of all, so that nothing hides them from the pointer.
        picture = plot(total_height, *background, *content, *foreground, tooltips, label=label)
        return Chart(gutter, picture, self.scale.range_us)


def charts(measured: Measured, marks: Sequence[Mark], scale: TimeScale) -> tuple[Chart, Chart] | None:
    """Return the latency and the throughput chart; None if no operation completed."""
    # Each row has the earliest and latest end, and the shortest and longest latency, of one chunk of operations.
    extremes = np.array(
        [(ends.min(), ends.max(), took.min(), took.max()) for ends, took, _ in completions(measured)]
    )
    if not len(extremes):
        return None
    # These two arrays hold only those extremes, which is enough to find the ranges of the axes.
    ends_ns = extremes[:, :2]
    took_ns = extremes[:, 2:]
    frame = _Frame(measured, scale, marks)

    # Each latency interval needs enough operations for its percentiles. A throughput interval is at least a second.
    max_bins = min(MOST_BINS, max(10, measured.counts["ok"] // LEAST_PER_BIN))
    latency_bins = bins(measured, nice_width_ns(int(np.ptp(ends_ns)), max_bins))
    throughput_bins = bins(measured, max(1_000_000_000, nice_width_ns(measured.duration_ns, 2 * MOST_BINS)))
    return _latency_chart(frame, latency_bins, took_ns), _throughput_chart(frame, throughput_bins)


def _bands(frame: _Frame, height: float) -> Markup:
    """Draw every fault as a shaded band.

    The bands of faults that took effect form one SVG group. The group is translucent as a whole, so that the chart does
    not get darker where bands overlap.
    """
    proven_bands: list[Markup] = []
    unproven_bands: list[Markup] = []
    for fault in frame.measured.faults:
        band = element(
            "rect",
            x=frame.scale.x(fault.inject_ns),
            width=frame.scale.width(fault.inject_ns, fault_end_ns(frame.measured, fault)),
            y=TOP,
            height=height,
            class_="band" if fault.took_effect else "band unproven",
        )
        if fault.took_effect:
            proven_bands.append(band)
        else:
            unproven_bands.append(band)
    return element("g", *proven_bands, class_="bands") + join(unproven_bands)


def _band_names(frame: _Frame) -> Markup:
    """Write the faults' names above their bands, unless they would overlap."""
    if len(frame.measured.faults) > MOST_NAMED:
        return Markup("")
    parts = []
    # The positions are percentages of the plot's width. `free_from` is where the previous name ends.
    free_from = -1.0
    for fault in frame.measured.faults:
        left = frame.scale.percent(fault.inject_ns)
        width = len(fault.nemesis) / CHARACTERS_A_PERCENT + 0.6
        if left >= free_from and left + width <= 100:
            x = frame.scale.x(fault.inject_ns)
            parts.append(element("text", fault.nemesis, x=x, dx=2, y=TOP - 6, class_="band-name"))
            free_from = left + width
    return join(parts)


class LogScale:
    """A logarithmic scale that maps durations to heights. It starts and ends at a power of ten."""

    def __init__(self, values: Numbers, height: float) -> None:
        min_value = max(1, int(values.min()))
        max_value = max(2, int(values.max()))
        self.low = math.floor(math.log10(min_value))
        self.high = max(self.low + 1, math.ceil(math.log10(max_value)))
        self._height = height

    def y(self, value: Any) -> Any:
        """Convert a duration, or an array of durations, to the distance from the top of the plot."""
        return self._height * (1 - (np.log10(np.maximum(value, 1)) - self.low) / (self.high - self.low))

    def ticks(self) -> list[tuple[int, bool]]:
        """Return the axis ticks at 1, 2 and 5 times each power of ten, as (value, whether it is a power of ten)."""
        values = [
            (factor * 10**power, factor == 1) for power in range(self.low, self.high) for factor in (1, 2, 5)
        ]
        return [*values, (10**self.high, True)]


def _latency_chart(frame: _Frame, intervals: Sequence[Bin], extremes_ns: Numbers) -> Chart:
    """Draw each operation's latency as a dot, and the percentiles of each interval as lines."""
    height = LATENCY_HEIGHT
    scale = frame.scale
    log_scale = LogScale(extremes_ns, height)
    lines = []
    labels = [_title("latency")]
    for value, is_power_of_ten in log_scale.ticks():
        y = TOP + log_scale.y(value)
        lines.append(_horizontal_line(y, "grid" if is_power_of_ten else "grid minor"))
        # The ticks between powers of ten get a label only if the axis spans at most three such powers.
        if is_power_of_ten or log_scale.high - log_scale.low <= 3:
            labels.append(_tick(words.tick_duration(value), y, "tick" if is_power_of_ten else "tick minor"))
    picture = stretched(height, *_dots(frame, log_scale), *_percentiles(scale, log_scale, intervals), y=TOP)
    names = _percentile_names(scale, log_scale, intervals)
    tooltips = _tooltip_areas(frame, intervals, height, _describe_latency)
    label = "Latency of operations over time, on a logarithmic scale"
    return frame.draw(height, [*lines, picture, names], tooltips, labels, label)


def _dots(frame: _Frame, log_scale: LogScale) -> list[Markup]:
    """Draw the operations as dots, with one SVG path per outcome. Operations that would overlap share a dot.

    Each dot is a stroke of length 0 with round ends.
    """
    scale = frame.scale
    column_ns = (scale.end_ns - scale.start_ns) * DOT_X / PATH_WIDTH
    # Count the operations by outcome, column and row.
    counts = np.zeros((len(OUTCOMES), PATH_WIDTH // DOT_X + 1, LATENCY_HEIGHT // DOT_Y + 1), int)
    for times_ns, latencies_ns, outcomes in completions(frame.measured):
        is_shown = (times_ns >= scale.start_ns) & (times_ns <= scale.end_ns)
        columns = ((times_ns[is_shown] - scale.start_ns) / column_ns).astype(np.int64)
        rows = (log_scale.y(latencies_ns[is_shown]) / DOT_Y).astype(np.int64)
        np.add.at(counts, (outcomes[is_shown], columns, rows), 1)

    # A few refused operations must not cover the dot of many successful ones.
    ok_counts = counts[OUTCOMES.index("ok")]
    for outcome in ("redirected", "fail"):
        refused_counts = counts[OUTCOMES.index(outcome)]
        refused_counts[(ok_counts >= CROWDED) & (refused_counts < ok_counts)] = 0

    paths = []
    for outcome, dots in zip(OUTCOMES, counts, strict=True):
        data = "".join(f"M{column * DOT_X} {row * DOT_Y}h0" for column, row in np.argwhere(dots).tolist())
        paths.append(element("path", d=data, class_=f"dots {outcome}"))
    return paths


def _percentiles(scale: TimeScale, log_scale: LogScale, intervals: Sequence[Bin]) -> list[Markup]:
    """Draw a line for each percentile. It has a gap at each interval in which no operation succeeded."""
    lines = []
    for per_cent in (99, 95, 50):
        points: list[tuple[float, float] | None] = []
        for interval in intervals:
            if interval.percentiles:
                x = scale.path_x((interval.start_ns + interval.end_ns) // 2)
                points.append((x, log_scale.y(interval.percentiles[per_cent])))
            else:
                points.append(None)
        lines.append(polyline(points, f"percentile p{per_cent}"))
    return lines


def _percentile_names(scale: TimeScale, log_scale: LogScale, intervals: Sequence[Bin]) -> Markup:
    """Write the percentiles' names where their lines end, without overlaps."""
    last_interval = next((interval for interval in reversed(intervals) if interval.percentiles), None)
    if last_interval is None:
        return Markup("")
    x = scale.x((last_interval.start_ns + last_interval.end_ns) // 2)
    parts = []
    max_y = math.inf
    for per_cent in (50, 95, 99):
        y = min(TOP + log_scale.y(last_interval.percentiles[per_cent]), max_y)
        max_y = y - 13  # The next name must be at least one line of text, 13 pixels, higher.
        parts.append(
            element("text", f"p{per_cent}", x=x, dx=7, y=f"{y:.1f}", dy="0.35em", class_="line-name")
        )
    return join(parts)


def _throughput_chart(frame: _Frame, intervals: Sequence[Bin]) -> Chart:
    """Draw the operations per second of each interval, as bars that are stacked by outcome."""
    height = THROUGHPUT_HEIGHT
    rates = [_rates(interval) for interval in intervals]
    max_rate = max(sum(rate.values()) for rate in rates)
    axis_max, lines, labels = _linear_axis("ops a second", max_rate, height)

    areas = []
    bottoms = [float(height)] * len(rates)
    for outcome in OUTCOMES:
        tops = [y - rate[outcome] * height / axis_max for y, rate in zip(bottoms, rates, strict=True)]
        areas.append(_bars(frame.scale, intervals, bottoms, tops, f"area {outcome}"))
        bottoms = tops
    tooltips = _tooltip_areas(frame, intervals, height, _describe_throughput)
    content = [*lines, stretched(height, *areas, y=TOP)]
    return frame.draw(height, content, tooltips, labels, "Operations completed a second over time")


def _linear_axis(title: str, max_value: float, height: float) -> tuple[int, list[Markup], list[Markup]]:
    """Return the end of a vertical axis that begins at 0, its grid lines, and its labels."""
    # Choose the smallest round step (1, 2, 5, 10, 20 …) with which the axis needs at most four steps.
    round_steps = (factor * 10**power for power in itertools.count() for factor in (1, 2, 5))
    step = next(step for step in round_steps if step * 4 >= max_value)
    axis_max = step * max(1, math.ceil(max_value / step))

    lines = []
    labels = [_title(title)]
    for value in range(0, axis_max + 1, step):
        y = TOP + height * (1 - value / axis_max)
        lines.append(_horizontal_line(y, "grid"))
        labels.append(_tick(f"{value:,}", y, "tick"))
    return axis_max, lines, labels


@dataclass(frozen=True)
class DistanceChart:
    """The nodes' distances from the commit index. `legend` has the class and a text for each node's line."""

    chart: Chart
    legend: list[tuple[str, str]]
    source: str


def distance_chart(measured: Measured, marks: Sequence[Mark], scale: TimeScale) -> DistanceChart | None:
    """Draw a line for each node of a Raft; None for another system."""
    distances = distances_of(measured.history, max(1, (scale.end_ns - scale.start_ns) // _DISTANCE_SAMPLES))
    if distances is None:
        return None
    samples = [
        (scale.path_x(time_ns), row) for time_ns, row in distances.samples if time_ns >= scale.start_ns
    ]
    if not samples:
        return None
    height = _DISTANCE_HEIGHT
    # The few entries that are always in flight must not fill the chart.
    axis_max, lines, labels = _linear_axis("entries", max(20, *(max(row) for _, row in samples)), height)

    paths = []
    legend = []
    for column, node in enumerate(distances.nodes):
        values = [row[column] for _, row in samples]
        points = [(x, f"{height * (1 - row[column] / axis_max):.1f}") for x, row in samples]
        steps = "".join(f"H{x}V{y}" for (_, last_y), (x, y) in itertools.pairwise(points) if y != last_y)
        first_x, first_y = points[0]
        last_x, _ = points[-1]
        class_ = f"behind-{column % _NODE_STYLES}"
        paths.append(
            element("path", d=f"M{first_x} {first_y}{steps}H{last_x}", class_=f"percentile {class_}")
        )
        legend.append((class_, f"{node}: up to {max(values):,}, finally {values[-1]:,}"))

    content = [*lines, stretched(height, *paths, y=TOP)]
    label = "Each node's distance from the commit index over time"
    chart = _Frame(measured, scale, marks).draw(height, content, Markup(""), labels, label)
    return DistanceChart(chart, legend, distances.source)


def _rates(interval: Bin) -> dict[str, float]:
    """Return {outcome: operations per second}."""
    return {
        outcome: count * 1e9 / (interval.end_ns - interval.start_ns)
        for outcome, count in interval.counts.items()
    }


def _bars(
    scale: TimeScale, intervals: Sequence[Bin], bottoms: Sequence[float], tops: Sequence[float], class_: str
) -> Markup:
    """Draw one bar for each time interval. All bars form a single SVG path."""
    bars = [
        f"M{scale.path_x(interval.start_ns)} {bottom:.1f}V{top:.1f}H{scale.path_x(interval.end_ns)}V{bottom:.1f}z"
        for interval, bottom, top in zip(intervals, bottoms, tops, strict=True)
        if top < bottom
    ]
    return element("path", d="".join(bars), class_=class_) if bars else Markup("")


def _tooltip_areas(
    frame: _Frame, intervals: Sequence[Bin], height: float, describe: Callable[[Bin], str]
) -> Markup:
    """Draw an invisible rectangle over each time interval, with the interval's statistics as a tooltip."""
    return join(
        element(
            "rect",
            element(
                "title",
                f"{between(frame.measured, interval.start_ns, interval.end_ns)}: {describe(interval)}",
            ),
            x=frame.scale.x(interval.start_ns),
            width=frame.scale.width(interval.start_ns, interval.end_ns),
            y=TOP,
            height=height,
            class_="target",
        )
        for interval in intervals
        if any(interval.counts.values())
    )


def _describe_latency(interval: Bin) -> str:
    figures = ", ".join(f"p{per_cent} {words.duration(ns)}" for per_cent, ns in interval.percentiles.items())
    return f"{figures or 'no operation succeeded'}; {_describe_throughput(interval)}"


def _describe_throughput(interval: Bin) -> str:
    return ", ".join(
        f"{interval.counts[outcome]:,} {outcome}"
        for outcome in OUTCOMES
        if interval.counts[outcome] or outcome == "ok"
    )


def _horizontal_line(y: float, class_: str) -> Markup:
    return element("line", x1=0, x2="100%", y1=f"{y:.1f}", y2=f"{y:.1f}", class_=class_)


def _tick(text: str, y: float, class_: str) -> Markup:
    return element(
        "text", text, x=GUTTER_WIDTH - 12, y=f"{y:.1f}", dy="0.35em", text_anchor="end", class_=class_
    )


def _title(text: str) -> Markup:
    return element("text", text, x=0, y=TOP + 4, class_="chart-title")
