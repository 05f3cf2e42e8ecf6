"""Render docs/benchmarks/baseline.md; its text is in baseline_template.md."""

from __future__ import annotations

import math
import os
import platform
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from benchmarks.histogram import Histogram, quantile

QUANTILES = (0.5, 0.9, 0.99)
MAX_ROWS = 10
BAR_WIDTH = 24
# An election's histogram, seconds.
_ELECTION_BOUNDS_S = (*(i / 10 for i in range(1, 31)), math.inf)

_TEMPLATE = Path(__file__).with_name("baseline_template.md")


@dataclass(frozen=True, slots=True)
class Kill:
    """The durations of one failover, in seconds."""

    killed_s: float
    """From the request to kill until the kill was confirmed."""
    acknowledged_s: float
    """From the request to kill until a command was acknowledged."""
    silence_s: float
    """How long there was no leader, according to the winner's metrics."""
    election_s: float
    """How long the election took, according to the winner's metrics."""


@dataclass(frozen=True, slots=True)
class Setting:
    """The results at one distance. `clients_s` and `nodes_s` are the latencies of appends, as each side sees them."""

    round_trip_ms: float
    kills: Sequence[Kill]
    clients_s: Sequence[float]
    nodes_s: Histogram


@dataclass(frozen=True, slots=True)
class Measured:
    cluster: str
    settings: Sequence[Setting]


@dataclass(frozen=True, slots=True)
class Method:
    """rate: appends a second. linger_s: how long a node collects commands for one sync"""

    clients: int
    rate: float
    kills: int
    ask_again_s: float
    linger_s: float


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


def page(conditions: Conditions, method: Method, measured: Sequence[Measured], took_s: float) -> str:
    introduction = _TEMPLATE.read_text(encoding="utf-8").format(
        date=conditions.date,
        minutes=took_s / 60,
        cpus=conditions.cpus,
        kernel=conditions.kernel,
        python=conditions.python,
        load=conditions.load,
        names=", ".join(result.cluster for result in measured),
        rate=method.rate,
        clients=method.clients,
        kills=method.kills,
        ask_again_ms=1e3 * method.ask_again_s,
        linger_ms=1e3 * method.linger_s,
    )
    return "\n".join([introduction, *(line for result in measured for line in _cluster(result))])


def write(path: Path, text: str) -> None:
    """Replace the file in one step, so that an error leaves the old one."""
    temporary = path.with_name(f".{path.name}.new")
    temporary.write_text(text, encoding="utf-8")
    temporary.replace(path)


def _cluster(measured: Measured) -> list[str]:
    """Return the Markdown lines of one cluster: its tables of replication and elections, and its histograms."""
    name = measured.cluster.capitalize()
    settings = measured.settings
    quantiles = [f"p{100 * q:g}" for q in QUANTILES]
    return [
        f"## {name} cluster: replication latency, ms",
        "",
        *_table(["between clouds", "seen by", "n", "mean", *quantiles]),
        *(row for setting in settings for row in _replication(setting)),
        "",
        f"## {name} cluster: election after a kill, ms",
        "",
        *_table(["between clouds", "what", "n", *quantiles]),
        *(row for setting in settings for row in _election(setting)),
        "",
        f"## {name} cluster: histograms",
        "",
        *(line for setting in settings for line in _histograms(setting)),
    ]


def _table(head: Sequence[str]) -> list[str]:
    return [_row(head), _row(["---"] * 2 + ["---:"] * (len(head) - 2))]


def _row(cells: Sequence[str]) -> str:
    return f"| {' | '.join(cells)} |"


def _replication(setting: Setting) -> list[str]:
    nodes = setting.nodes_s
    clients = setting.clients_s
    return [
        _row(
            [f"{setting.round_trip_ms:g} ms", "nodes", str(nodes.count), _ms(nodes.mean)]
            + [_ms(nodes.quantile(q)) for q in QUANTILES]
        ),
        _row(
            ["", "clients", str(len(clients)), _ms(math.fsum(clients) / len(clients))]
            + [_ms(quantile(clients, q)) for q in QUANTILES]
        ),
    ]


def _election(setting: Setting) -> list[str]:
    kills = setting.kills
    samples_by_name = {
        "clients: until a command is acknowledged": [kill.acknowledged_s for kill in kills],
        "harness: until the kill was confirmed": [kill.killed_s for kill in kills],
        "nodes: silence until there is a leader": [kill.silence_s for kill in kills],
        "of that: until the winner noticed": [kill.silence_s - kill.election_s for kill in kills],
        "of that: the election": [kill.election_s for kill in kills],
    }
    distance_cells = [f"{setting.round_trip_ms:g} ms", *[""] * (len(samples_by_name) - 1)]
    return [
        _row([distance_cell, name, str(len(kills)), *(_ms(quantile(samples_s, q), 0) for q in QUANTILES)])
        for distance_cell, (name, samples_s) in zip(distance_cells, samples_by_name.items(), strict=True)
    ]


def _histograms(setting: Setting) -> list[str]:
    bounds = setting.nodes_s.bounds
    replication = {"nodes": setting.nodes_s, "clients": Histogram.of(setting.clients_s, bounds)}
    election = {
        "nodes (silence)": Histogram.of([kill.silence_s for kill in setting.kills], _ELECTION_BOUNDS_S),
        "clients": Histogram.of([kill.acknowledged_s for kill in setting.kills], _ELECTION_BOUNDS_S),
    }
    distance = f"{setting.round_trip_ms:g} ms between clouds"
    return [
        *("```text", f"{distance}: replication, ms", *bars(replication), ""),
        *(f"{distance}: election after a kill, ms", *bars(election), "```", ""),
    ]


def bars(histograms: Mapping[str, Histogram]) -> list[str]:
    """Draw histograms with the same bounds (seconds) side by side, in milliseconds.

    histograms: {label: histogram}
    The rows go from the lowest bucket in use to the one with the p95, at most MAX_ROWS of them (neighbouring
    buckets are joined), and one row for everything above.
    """
    bounds = next(iter(histograms.values())).bounds
    first_bucket = min(_bucket(histogram, 0.0) for histogram in histograms.values())
    last_bucket = max(_bucket(histogram, 0.95) for histogram in histograms.values())
    buckets_per_row = math.ceil((last_bucket + 1 - first_bucket) / MAX_ROWS)
    # A row is a range of bucket indices.
    rows = [
        range(i, min(i + buckets_per_row, last_bucket + 1))
        for i in range(first_bucket, last_bucket + 1, buckets_per_row)
    ]
    if any(any(histogram.counts[last_bucket + 1 :]) for histogram in histograms.values()):
        rows.append(range(last_bucket + 1, len(bounds)))

    # Each histogram is scaled so that its fullest row has a bar of the full width.
    max_counts = {
        label: max(sum(histogram.counts[i] for i in row) for row in rows)
        for label, histogram in histograms.items()
    }
    lines = [f"{'':>15}" + "".join(f"{label:<{BAR_WIDTH + 6}}" for label in histograms)]
    for row in rows:
        line = f"{_span(bounds, row):>13}  "
        for label, histogram in histograms.items():
            count = sum(histogram.counts[i] for i in row)
            line += f"{count:>4} {'█' * math.ceil(BAR_WIDTH * count / max_counts[label]):<{BAR_WIDTH + 1}}"
        lines.append(line.rstrip())
    return [line.rstrip() for line in lines]


def _bucket(histogram: Histogram, q: float) -> int:
    """Return the index of the bucket that holds the quantile."""
    rank = max(1, math.ceil(q * histogram.count))
    cumulative_count = 0
    for i, count in enumerate(histogram.counts):
        cumulative_count += count
        if cumulative_count >= rank:
            return i
    raise ValueError("no observations, no quantiles")


def _span(bounds: Sequence[float], row: range) -> str:
    low_ms = 1e3 * bounds[row[0] - 1] if row[0] else 0.0
    high_ms = 1e3 * bounds[row[-1]]
    return f"> {low_ms:g}" if math.isinf(high_ms) else f"{low_ms:g} – {high_ms:g}"


def _ms(duration_s: float, digits: int = 1) -> str:
    return f"{1e3 * duration_s:.{digits}f}"
