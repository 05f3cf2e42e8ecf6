"""Writes the page of the latency study, its data and its plots. The page's text is in baseline_template.md."""

from __future__ import annotations

import os
import platform
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from operator import attrgetter
from pathlib import Path

from benchmarks.baseline_clusters import ELECTION_TIMEOUT_MS, ETCD, ETCD_HEARTBEAT_MS, OURS
from benchmarks.baseline_rounds import LAST_WRITE_S, POLL_S
from benchmarks.baseline_samples import (
    MIN_SAMPLES_ABOVE,
    Commit,
    Failover,
    Ratio,
    Samples,
    Setting,
    as_csv,
    min_samples,
    supported_quantile,
)

QUANTILES = {"median": 0.5, "p75": 0.75, "p90": 0.9, "p99": 0.99}
TOO_FEW = "too few"

_TEMPLATE = Path(__file__).with_name("baseline_template.md")
_COMMIT_LIMIT = attrgetter("commit_limit_ms")
_FAILOVER_LIMIT = attrgetter("failover_limit_ms")

Values = Callable[[str, Setting], list[float]]


@dataclass(frozen=True, slots=True)
class Conditions:
    date: str
    cpus: int
    kernel: str
    python: str
    load: float

    @classmethod
    def now(cls) -> Conditions:
        return cls(
            date=datetime.now(UTC).date().isoformat(),
            cpus=os.cpu_count() or 1,
            kernel=f"{platform.system()} {platform.release()}",
            python=platform.python_version(),
            load=round(os.getloadavg()[0], 1),
        )


@dataclass(frozen=True, slots=True)
class Study:
    """A finished study. systems: what was measured and where, in words"""

    command: str
    systems: str
    conditions: Conditions
    took_s: float
    samples: Samples


def write_all(study: Study, path: Path) -> None:
    """Write the page to `path`, and its data and plots into a folder of the same name beside it."""
    from benchmarks.baseline_plots import plot  # with matplotlib

    samples = study.samples
    folder = path.with_suffix("")
    folder.mkdir(parents=True, exist_ok=True)
    write(folder / "commits.csv", as_csv(Commit, samples.commits))
    write(folder / "failovers.csv", as_csv(Failover, samples.failovers))

    commit_plot = plot(
        samples, samples.commit_ms, _COMMIT_LIMIT, "Commit latency", "a round trip to the nearest node"
    )
    write(folder / "commits.svg", commit_plot)
    failover_limit = f"{ELECTION_TIMEOUT_MS} ms and two round trips"
    failover_plot = plot(
        samples, samples.new_leader_ms, _FAILOVER_LIMIT, "Time to a new leader", failover_limit
    )
    write(folder / "failovers.svg", failover_plot)
    write(path, page(study, folder.name))


def write(path: Path, text: str) -> None:
    """Replace the file in one step, so that an error leaves the old one."""
    temporary = path.with_name(f".{path.name}.new")
    temporary.write_text(text, encoding="utf-8")
    temporary.replace(path)


def page(study: Study, folder: str) -> str:
    """Return the page. folder: where its data and plots are, relative to the page"""
    samples = study.samples
    left_out = [f"{samples.left_out[system]} of {system}" for system in samples.systems]
    return _TEMPLATE.read_text(encoding="utf-8").format(
        study=study,
        conditions=study.conditions,
        minutes=study.took_s / 60,
        folder=folder,
        comparison=comparison(samples),
        commits=_quantile_table(samples, samples.commit_ms, _COMMIT_LIMIT, digits=1),
        failovers=_quantile_table(samples, samples.new_leader_ms, _FAILOVER_LIMIT, digits=0),
        first_commits=_quantile_table(samples, samples.first_commit_ms, _first_commit_limit_ms, digits=0),
        control=_control(samples),
        busy=samples.busy_ticks / max(1, samples.busy_ticks + samples.idle_ticks),
        left_out=", ".join(left_out),
        timeout_ms=ELECTION_TIMEOUT_MS,
        max_timeout_ms=2 * ELECTION_TIMEOUT_MS,
        etcd_heartbeat_ms=ETCD_HEARTBEAT_MS,
        last_write_ms=1e3 * LAST_WRITE_S,
        poll_ms=1e3 * POLL_S,
        min_above=MIN_SAMPLES_ABOVE,
        min_samples=", ".join(f"{min_samples(share)} for the {name}" for name, share in QUANTILES.items()),
    )


def comparison(samples: Samples) -> str:
    """Return the table of our medians divided by etcd's."""
    if ETCD not in samples.systems:
        return "etcd was not measured in this run."

    def row(name: str, settings: Sequence[Setting]) -> list[str]:
        cells = [name]
        for values in (samples.commit_ms, samples.new_leader_ms):
            ratio = Ratio.of([(values(OURS, setting), values(ETCD, setting)) for setting in settings])
            if ratio is None:
                cells.append(TOO_FEW)
            else:
                cells.append(f"{ratio.value:.2f} ({ratio.low:.2f} to {ratio.high:.2f})")
        return cells

    rows = [row(setting.name, [setting]) for setting in samples.settings]
    distant = [setting for setting in samples.settings if setting.commit_limit_ms]
    if len(distant) > 1:
        rows.append(row("all but 0 ms (geometric mean)", distant))
    return _table(["round trip", "commit", "new leader"], rows, text_columns=3)


def _first_commit_limit_ms(setting: Setting) -> float:
    return setting.failover_limit_ms + setting.survivors_round_trip_ms


def _quantile_table(
    samples: Samples, values: Values, limit: Callable[[Setting], float], *, digits: int
) -> str:
    """Return a table with a row for each setting and system. It has only the quantiles that some row supports."""
    series = [(setting, system) for setting in samples.settings for system in samples.systems]
    largest = max(len(values(system, setting)) for setting, system in series)
    shares = {name: share for name, share in QUANTILES.items() if largest >= min_samples(share)}

    rows = []
    for setting, system in series:
        values_ms = values(system, setting)
        quantiles = [_quantile_cell(values_ms, share, digits) for share in shares.values()]
        name = setting.name if system == OURS else ""
        rows.append([name, system, str(len(values_ms)), f"{limit(setting):g}", *quantiles])
    return _table(["round trip", "system", "samples", "lower bound", *shares], rows, text_columns=2)


def _control(samples: Samples) -> str:
    """Return the table that compares the commits in the rounds of kills with those of a distance alone."""
    rows = []
    for setting in samples.settings:
        if setting.leader:
            continue
        cells = [setting.name]
        for system in samples.systems:
            for alone in (True, False):
                cells.append(_quantile_cell(samples.commit_ms(system, setting, alone=alone), 0.5, 1))
        rows.append(cells)
    headings = [f"{system}, {when}" for system in samples.systems for when in ("alone", "in the rounds")]
    return _table(["round trip", *headings], rows, text_columns=1)


def _quantile_cell(values_ms: Sequence[float], share: float, digits: int) -> str:
    value = supported_quantile(values_ms, share)
    return TOO_FEW if value is None else f"{value:.{digits}f}"


def _table(headings: Sequence[str], rows: Sequence[Sequence[str]], *, text_columns: int) -> str:
    """Return a Markdown table. The columns after the first `text_columns` are aligned to the right."""
    rule = ["---"] * text_columns + ["---:"] * (len(headings) - text_columns)
    return "\n".join(f"| {' | '.join(cells)} |" for cells in (headings, rule, *rows))
