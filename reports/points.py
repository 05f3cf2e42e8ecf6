"""Crash points in reports: those that were seen and tried, and the crash that explains an anomaly."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from markupsafe import Markup

from crosswind.checkers.history import FaultWindow, History
from crosswind.checkers.words import count
from crosswind.nemesis.disk.crash_points.choice import ERROR, KILL, POWER, STALL
from crosswind.nemesis.disk.crash_points.tally import FIRST_START, LOAD, PHASES, Row
from crosswind.reports import words

_EFFECT_NAMES = {KILL: "a kill", POWER: "a power loss", STALL: "a stall", ERROR: "an I/O error"}
_MAX_ROWS = 500


def blamed(faults: Sequence[FaultWindow], since_ns: int, until_ns: int, *, lost: bool) -> FaultWindow | None:
    """Return the fault that most plausibly caused an anomaly, if it is a crash at a crash point. Otherwise return None.

    The candidates are the faults that restarted nodes within the anomaly's time span. Prefer the one that hit the most
    nodes, then one whose heal had not begun before that span, and then, unless data was lost, one that has provably
    taken effect. Among equals, choose the first for lost data, and otherwise the last. Without any candidate, choose
    the last fault before the end of the span.

    since_ns, until_ns: the time span of the anomaly's operations
    lost:               whether the anomaly is a loss of data
    """

    def plausibility(fault: FaultWindow) -> tuple[int, bool, bool]:
        was_active_after_start = since_ns <= (fault.heal_ns or until_ns)
        return len(fault.nodes), was_active_after_start, not lost and fault.took_effect

    earlier_faults = [fault for fault in faults if fault.inject_ns <= until_ns and fault.nodes]
    if not earlier_faults:
        return None
    restarts = [
        fault for fault in earlier_faults if _restarts(fault) and since_ns <= (fault.healed_ns or until_ns)
    ]
    if not lost:
        restarts.reverse()  # Among equals, `max` returns the first.
    cause = max(restarts, key=plausibility, default=earlier_faults[-1])
    return cause if cause.does.at_points and "point" in cause.evidence else None


def _restarts(fault: FaultWindow) -> bool:
    only_stalls = (fault.evidence.get("harm"), fault.evidence.get("phase")) == (STALL, LOAD)
    return (
        fault.does.restarts and "processes" in fault.does.harms and fault.target != "slow" and not only_stalls
    )


def describe(fault: FaultWindow) -> str:
    """Name a crash, such as: a kill at "after rename dump.tmp" during recovery."""
    effect, point, phase = (str(fault.evidence.get(name)) for name in ("harm", "point", "phase"))
    return words.visible(
        f'{_EFFECT_NAMES.get(effect, effect)} at "{point}"' + (f" during {phase}" if phase != LOAD else "")
    )


def section(history: History) -> Markup:
    """Return a report's section on crash points; empty for a run without that nemesis."""
    rows = history.facts.get("crash_points")
    if rows is None:
        return Markup()
    return Markup('<section id="crash-points"><h2>Crash points</h2>{}</section>').format(table(rows))


def table(rows: Iterable[Row]) -> Markup:
    """Return an HTML table of the crash points. The points that were tried come first."""
    phase_order = {phase: index for index, phase in enumerate(PHASES)}
    rows = sorted(rows, key=lambda row: (not row["tried"], phase_order.get(row["phase"], len(phase_order))))
    if not rows:
        return Markup('<p class="note">No node wrote to its directory, so there was no point to try.</p>')

    tried_count = sum(bool(row["tried"]) for row in rows)
    first_start_count = sum(row["phase"] == FIRST_START for row in rows)
    note = f"{count(len(rows), 'point')} seen, {tried_count:,} tried."
    if first_start_count:
        note += f" The {first_start_count:,} of the first start come before any data, and are never tried."
    if tried_count + first_start_count < len(rows):
        note += " A longer run, or a hunt, tries more."
    if len(rows) > _MAX_ROWS:
        note += f" These are the first {_MAX_ROWS}; run.json has all."

    heads = Markup().join(
        Markup('<th class="figure">{}</th>').format(name) for name in ("seen", *_EFFECT_NAMES)
    )
    return Markup(
        '<p class="note">{}</p><div class="scroll"><table><thead><tr><th>point</th><th>during</th>{}</tr></thead>'
        "<tbody>{}</tbody></table></div>"
    ).format(note, heads, Markup().join(map(_row, rows[:_MAX_ROWS])))


def _row(row: Row) -> Markup:
    figures = (row["seen"], *(row["tried"].get(effect) for effect in _EFFECT_NAMES))
    cells = Markup().join(
        Markup('<td class="figure">{}</td>').format(f"{figure:,}" if figure else "") for figure in figures
    )
    return Markup("<tr><td>{}</td><td>{}</td>{}</tr>").format(
        words.visible(row["point"]), row["phase"], cells
    )
