"""A timeline chart of the cluster, which shows the faults, the nodes' roles, the workers and their tasks."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Sequence
from dataclasses import dataclass

from markupsafe import Markup

from crosswind.checkers.history import FaultWindow
from crosswind.reports import words
from crosswind.reports.attempts import AttemptSpan, in_rows
from crosswind.reports.measure import Measured, phases
from crosswind.reports.page.svg import TimeScale, clipped, element, join, plot
from crosswind.reports.spans import (
    Span,
    fault_end_ns,
    fault_spans,
    leaderships,
    nodes_of,
    role_spans,
    version_spans,
    worker_spans,
    workers_of,
)

AXIS_HEIGHT = 34
MARKS_HEIGHT = 60
GUTTER_WIDTH = 148
# Characters of a label that fit into one per cent of the plot on a page 1000 pixels wide; a bar cuts off what
# does not fit, so its label may count on a page of 1200.
CHARACTERS_A_PERCENT = 1.15
_CHARACTERS_A_PERCENT_OF_BAR = 1.4
_PIXELS_A_PERCENT = 9
# Each bar adds about 300 bytes to the page.
MAX_ATTEMPTS = 1500
_ATTEMPT_ROW_HEIGHT = 16
# How many characters fit into the gutter: in a lane's usual font, and in the small one.
_MAX_LABEL = 16
_MAX_SMALL_LABEL = 21
_SMALL_LINE_HEIGHT = 11


@dataclass(frozen=True, slots=True)
class Mark:
    """A marker at the time of a finding. Every chart shows it, labelled with the finding's number."""

    time_ns: int
    label: str
    title: str


@dataclass(frozen=True, slots=True)
class Lane:
    """One row of a timeline chart: its label, its height, and its bars, which are drawn from y = 0."""

    label: str
    height: float
    bars: Markup
    kind: str


@dataclass(frozen=True, slots=True)
class Chart:
    """A plot, and a column of labels (the gutter) of the same height beside it.

    range_us: the start and end of the time axis
    kinds:    the kinds of bars in the plot, for the legend
    """

    gutter: Markup
    plot: Markup
    range_us: tuple[int, int]
    kinds: frozenset[str] = frozenset()


def cluster_chart(
    measured: Measured, marks: Sequence[Mark], scale: TimeScale, *, workers: bool = True
) -> Chart | None:
    """Draw fault lanes, then a lane per node, then one per worker and its tasks; None if there is nothing to show."""
    groups = [_fault_lanes(measured, scale), _node_lanes(measured, scale)]
    if workers:
        groups.append(_worker_lanes(measured, scale))
    groups.append(_attempt_lanes(measured, scale))
    if not any(groups):
        return None

    # Stack the lanes from the top, with a gap after each group.
    y = float(MARKS_HEIGHT)
    lanes = []
    labels = []
    for group in filter(None, groups):
        for lane in group:
            lanes.append(element("svg", lane.bars, y=f"{y:g}", width="100%", height=lane.height))
            labels.append(_label(lane, y + lane.height / 2))
            y += lane.height
        y += 12

    bottom = y - 4
    height = y + AXIS_HEIGHT - 6
    picture = plot(
        height,
        grid(scale, MARKS_HEIGHT - 4, bottom),
        *lanes,
        _phases(measured, scale, bottom),
        axis(scale, bottom),
        mark_lines(scale, marks, bottom),
        label="Faults and the states of the nodes over time",
    )
    gutter = element(
        "svg", *labels, width=GUTTER_WIDTH, height=f"{height:g}", class_="gutter", aria_hidden="true"
    )
    # The legend lists only the classes of bars that the picture has.
    kinds = frozenset(re.findall(r'<g class="([a-z ]+)"', picture))
    return Chart(gutter, picture, scale.range_us, kinds)


def _label(lane: Lane, middle: float) -> Markup:
    """Write a lane's label into the gutter. A long one gets a smaller font, and as many lines as the lane has."""
    text = words.visible(lane.label)
    class_ = f"lane {lane.kind}" if len(text) <= _MAX_LABEL else f"lane {lane.kind} small"
    max_lines = int(lane.height // _SMALL_LINE_HEIGHT)
    lines = textwrap.wrap(text, _MAX_SMALL_LABEL)
    if len(lines) > max_lines:
        lines[max_lines - 1 :] = [f"…{text[1 - _MAX_SMALL_LABEL :]}"]
    top = middle - _SMALL_LINE_HEIGHT * (len(lines) - 1) / 2
    return join(
        element(
            "text",
            line,
            x=GUTTER_WIDTH - 12,
            y=f"{top + row * _SMALL_LINE_HEIGHT:g}",
            dy="0.35em",
            text_anchor="end",
            class_=class_,
        )
        for row, line in enumerate(lines)
    )


def grid(scale: TimeScale, top: float, bottom: float) -> Markup:
    """Draw a faint vertical line at each tick of the time axis."""
    return join(
        element("line", x1=scale.x(ns), x2=scale.x(ns), y1=f"{top:g}", y2=f"{bottom:g}", class_="grid")
        for ns, _ in scale.ticks()
    )


def axis(scale: TimeScale, y: float) -> Markup:
    """Draw the time axis, in seconds since the run began."""
    ticks = scale.ticks()
    labels = []
    for index, (ns, seconds) in enumerate(ticks):
        # The labels at the ends of the axis must not stick out of the plot.
        anchor = "middle"
        if index == 0:
            anchor = "start"
        elif scale.percent(ns) >= 98:
            anchor = "end"
        text = f"{seconds} s" if index == len(ticks) - 1 else seconds
        labels.append(
            element("text", text, x=scale.x(ns), y=f"{y + 16:g}", text_anchor=anchor, class_="tick")
        )
    return element("line", x1=0, x2="100%", y1=f"{y:g}", y2=f"{y:g}", class_="axis") + join(labels)


def mark_lines(scale: TimeScale, marks: Sequence[Mark], bottom: float, top: float = 12) -> Markup:
    """Draw a line and a numbered flag at each mark; flags do not overlap."""
    parts = []
    free_from_px = 0.0
    for mark in sorted(marks, key=lambda mark: mark.time_ns):
        # A flag moves to the right of its line if the previous flag is in the way.
        line_px = scale.percent(mark.time_ns) * _PIXELS_A_PERCENT
        flag_px = max(line_px, free_from_px)
        free_from_px = flag_px + 20
        x = round(flag_px - line_px)
        inside = [
            element("title", mark.title),
            element("line", x1=0, x2=0, y1=top, y2=bottom),
            element("circle", cx=x, cy=top, r=9),
            element("text", mark.label, x=x, y=top, dy="0.36em", text_anchor="middle"),
        ]
        parts.append(element("svg", *inside, x=scale.x(mark.time_ns), class_="mark"))
    return join(parts)


def _phases(measured: Measured, scale: TimeScale, bottom: float) -> Markup:
    """Draw a dashed line where each phase of the run begins.

    The phase's name goes into the lowest of three rows that has room. If none has, only the tooltip shows the name.
    """
    parts = []
    # For each row, where its last name ends. All these positions are percentages of the plot's width.
    row_ends = [-1.0, -1.0, -1.0]
    for name, ns in phases(measured.history).items():
        if not scale.overlaps(ns, ns):
            continue
        line_at = scale.percent(ns)
        name_width = (len(name) + 1) / CHARACTERS_A_PERCENT
        fits_right = line_at + name_width <= 100
        name_at = line_at if fits_right else line_at - name_width
        row = next((row for row, row_end in enumerate(row_ends) if name_at > row_end), None)

        y = MARKS_HEIGHT - 10 - 15 * (row or 0)  # Row 0 is the lowest, and each row is 15 pixels high.
        inside = [
            element("title", f"{name}: {measured.at(ns)}"),
            element("line", x1=scale.x(ns), x2=scale.x(ns), y1=y - 9, y2=f"{bottom:g}"),
        ]
        if row is not None:
            row_ends[row] = name_at + name_width
            anchor, dx = ("start", 4) if fits_right else ("end", -4)
            inside.append(element("text", name, x=scale.x(ns), dx=dx, y=y, text_anchor=anchor))
        parts.append(element("g", *inside, class_="phase"))
    return join(parts)


def _bar(
    scale: TimeScale, span: Span, y_range: tuple[float, float], class_: str, title: str, *, label: str = ""
) -> Markup:
    """Draw a bar with a tooltip, and with its label if that fits. y_range: its top and bottom within the lane"""
    if not scale.overlaps(span.start_ns, span.end_ns):
        return Markup("")
    top, bottom = y_range
    inside = [element("title", title), element("rect", width="100%", height="100%", rx=2)]
    if _fits(scale, span, label):
        inside.append(element("text", label, x=6, y="50%", dy="0.35em"))
    x = scale.x(span.start_ns)
    # A span of milliseconds still has to be seen: a line marks its beginning.
    line = element("line", x1=x, x2=x, y1=top, y2=bottom)
    width = scale.width(span.start_ns, span.end_ns)
    return element("g", clipped(x, top, width, bottom - top, *inside), line, class_=class_)


def _fits(scale: TimeScale, span: Span, label: str) -> bool:
    percent = scale.percent(span.end_ns) - scale.percent(span.start_ns)
    return bool(label) and len(label) + 2 < percent * _CHARACTERS_A_PERCENT_OF_BAR


def between(measured: Measured, start_ns: int, end_ns: int) -> str:
    """Format a time span in seconds since the run began, such as "6.000 s to 12.000 s"."""
    return f"{measured.at(start_ns)} to {measured.at(end_ns)}"


def _fault_lanes(measured: Measured, scale: TimeScale) -> list[Lane]:
    """Return a lane for each kind of fault that is visible on the time axis."""
    visible_faults = [
        fault for fault in measured.faults if scale.overlaps(fault.inject_ns, fault_end_ns(measured, fault))
    ]
    lanes = []
    for name in dict.fromkeys(fault.nemesis for fault in visible_faults):
        bars = [_fault_bar(measured, scale, fault) for fault in visible_faults if fault.nemesis == name]
        lanes.append(Lane(name, 24, join(bars), "fault"))
    return lanes


def _fault_bar(measured: Measured, scale: TimeScale, fault: FaultWindow) -> Markup:
    span = Span(fault.inject_ns, fault_end_ns(measured, fault), "fault")
    nodes = ", ".join(fault.nodes) or "no node"
    title = f"{fault.nemesis} {fault.target} on {nodes}, {between(measured, span.start_ns, span.end_ns)}"
    if not fault.took_effect:
        title += "; no proof that it took effect"
    class_ = "fault" if fault.took_effect else "fault unproven"
    return _bar(scale, span, (3, 21), class_, title, label=fault.target)


def _node_lanes(measured: Measured, scale: TimeScale) -> list[Lane]:
    """Return a lane with each node's roles and faults, followed by a lane with its versions if these are known."""
    elections = leaderships(measured.history)
    # A term had two leaders if not all of its elections were won by the same node.
    last_leader_of_term = {election.term: election.node for election in elections}
    terms_with_two_leaders = {
        election.term for election in elections if election.node != last_leader_of_term[election.term]
    }

    lanes = []
    for node in nodes_of(measured.history):
        bars = [
            _role_bar(measured, scale, span, terms_with_two_leaders) for span in role_spans(measured, node)
        ]
        # The roles already show when the node was down.
        spans = [span for span in fault_spans(measured, node) if span.state != "down"]
        for span, title in _with_tooltips(measured, node, spans, " by a fault"):
            # `y_range` is in pixels from the lane's top. A pause is drawn over the lower edge of the role's bar, and
            # any other fault below that bar.
            y_range = (22, 28) if span.state == "paused" else (29, 32)
            bars.append(_bar(scale, span, y_range, span.state, title))
        lanes.append(Lane(node, 36, join(bars), "node"))

        version_bars = []
        for span, is_newest in version_spans(measured, node):
            title = f"{node} ran version {span.state}, {between(measured, span.start_ns, span.end_ns)}"
            class_ = "version newest" if is_newest else "version"
            version_bars.append(_bar(scale, span, (0, 16), class_, title, label=span.state))
        if version_bars:
            lanes.append(Lane("version", 24, join(version_bars), "worker"))
    return lanes


def _role_bar(measured: Measured, scale: TimeScale, span: Span, terms_with_two_leaders: set[int]) -> Markup:
    """Draw the bar for one span of a node's role. It is highlighted if another node led in the same term."""
    label = span.state
    title = span.state
    if span.term is not None:
        title += f" of term {span.term}"
        label = f"term {span.term}"
        if not _fits(scale, span, label):
            label = str(span.term)
    title += f", {between(measured, span.start_ns, span.end_ns)}"

    class_ = span.state
    if span.state == "leader" and span.term in terms_with_two_leaders:
        title += "; another node was leader of the same term"
        class_ += " rival"
    return _bar(scale, span, (4, 28), class_, title, label=label)


def _worker_lanes(measured: Measured, scale: TimeScale) -> list[Lane]:
    lanes = []
    for worker in workers_of(measured.history):
        bars = [
            _bar(scale, span, (3, 15), f"worker {'online' if span.state == 'online' else 'offline'}", title)
            for span, title in _with_tooltips(measured, worker, worker_spans(measured, worker), "")
        ]
        bars += [
            _bar(scale, span, (15, 17), "touched", title)
            for span, title in _with_tooltips(measured, worker, fault_spans(measured, worker), " by a fault")
        ]
        lanes.append(Lane(worker, 18, join(bars), "worker"))
    return lanes


def _attempt_lanes(measured: Measured, scale: TimeScale) -> list[Lane]:
    """Return a lane with the attempts of each worker. Of very many, those of repeated tasks are drawn first."""
    visible = [span for span in measured.attempts if scale.overlaps(span.start_ns, span.end_ns)]
    drawn = sorted(visible, key=lambda span: span.total == 1)[:MAX_ATTEMPTS]
    drawn.sort(key=lambda span: span.start_ns)

    lanes = []
    for worker in sorted({span.worker for span in drawn}):
        rows = in_rows([span for span in drawn if span.worker == worker])
        bars = [
            _attempt_bar(measured, scale, span, row_number * _ATTEMPT_ROW_HEIGHT)
            for row_number, row in enumerate(rows)
            for span in row
        ]
        bottom = len(rows) * _ATTEMPT_ROW_HEIGHT
        bars += [
            _bar(scale, span, (bottom, bottom + 3), "touched", title)
            for span, title in _with_tooltips(measured, worker, fault_spans(measured, worker), " by a fault")
        ]
        lanes.append(Lane(f"tasks: {worker}", bottom + 10, join(bars), "worker"))

    if len(drawn) < len(visible):
        note = (
            f"{len(visible) - len(drawn):,} more attempts are not drawn; the operations `attempts` list them"
        )
        lanes.append(Lane("", 18, element("text", note, y=12, class_="tick"), "worker"))
    return lanes


def _attempt_bar(measured: Measured, scale: TimeScale, attempt: AttemptSpan, top: int) -> Markup:
    title = (
        f"{attempt.job}, task {attempt.task}, attempt {attempt.number} of {attempt.total} on {attempt.worker}"
    )
    title += f", {between(measured, attempt.start_ns, attempt.end_ns)}"
    if attempt.outcome:
        title += f": {attempt.outcome}"

    class_ = "attempt"
    if attempt.number < attempt.total:
        class_ = "attempt repeated"
    elif attempt.number > 1:
        class_ = "attempt last"
    span = Span(attempt.start_ns, attempt.end_ns, "attempt")
    return _bar(scale, span, (top + 1, top + _ATTEMPT_ROW_HEIGHT - 1), class_, title, label=attempt.job)


def _with_tooltips(measured: Measured, name: str, spans: Sequence[Span], why: str) -> list[tuple[Span, str]]:
    """Return each span with its tooltip."""
    return [
        (span, f"{name} {span.state}{why}, {between(measured, span.start_ns, span.end_ns)}") for span in spans
    ]
