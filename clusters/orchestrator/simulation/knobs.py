"""The settings (knobs) of a simulated cluster. They match the real clusters, or are chosen at random from the seed."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, fields
from random import Random
from typing import Any

MS = 1_000_000
BATCHES = (1, 3, 64)
FASTEST_ELECTION_MS = 300
# The narrow range of timeouts, 300 to 350 ms, causes split votes. If it were 10 ms wide instead of 50, votes would
# split for minutes even in a correct Raft.
SLOWEST_ELECTION_MS = (350, 600)
SYNC_MS = (0.5, 80.0)
DRIFT = 0.05
KEYS = (1, 2, 4)
# The number of entries after which a node takes a snapshot. A run has too few entries to reach the default of 50,000,
# so half of the clusters get a small number.
SNAPSHOTS = (4, 25, 50_000, 50_000)
# The load of a run is too small to reach the default limits, so some clusters get low ones. Their window of messages
# in flight then fills up, or a single command exceeds the size limit of a message.
INFLIGHT = (2, 64)
BATCH_BYTES = (40, 1 << 20, 1 << 20)
TICK_MS = 2_000
# The share of clusters whose clocks do not drift. In them, periodic events that coincide once keep coinciding.
STEADY = 0.35
# One in this many clusters runs the real asyncio shell around its replicas. The number is odd, so that the shell is
# combined with both values of each property that alternates with the seed.
SHELL_EVERY = 31
LONGEST_MS = 60_000
# {knob: the range of its numbers}. Other knobs range from 0 to LONGEST_MS.
BOUNDS = {
    "max_batch": (1, 100_000),
    "max_batch_bytes": (1, 1 << 30),
    "max_inflight": (1, 100_000),
    "tick_ms": (1, LONGEST_MS),
    "keys": (0, 1_000),
    "snapshot_entries": (1, 10_000_000),
    "election_ms": (200, LONGEST_MS),
    "drift": (-0.5, 0.5),
}


class KnobError(ValueError):
    """Raised for invalid simulator settings. The message is one line."""


@dataclass(frozen=True, slots=True)
class Knobs:
    """The settings of a simulated cluster.

    max_batch:       the maximum number of entries in one message
    election_ms:     the range of election timeouts
    sync_ms:         the typical duration of a sync. A sync takes 0.5 to 2 times as long, and sometimes 10 times
    drift:           for each node, the fraction by which its clock runs fast; empty if all clocks are correct
    jitter_ms:       the maximum random delay of a message, added to the link's base delay
    sync_samples_ms, lag_samples_ms, link_samples_ms: measured sync times, timer delays and extra link delays.
                     If given, the simulator picks its random values from these samples
    keys:            how many lists or registers clients use at a time; 0 for the default
    snapshot_entries: the number of applied entries after which a node takes a snapshot
    max_batch_bytes: the maximum size of the commands in a message that has several entries
    max_inflight:    how many messages with entries a follower may leave unanswered
    tick_ms:         how often the leader tells the state machine that time has passed
    shell:           whether the replicas use the real asyncio code and the real log instead of simulated ones
    shares_silence:  whether leaders record in the log that a worker has stopped sending heartbeats. It is off for runs
                     that were saved without this setting, so that they replay exactly
    varies_jobs:     whether `jobs` does all that a user can, and drills follow it. It is off in the same way
    commits_heartbeats: whether a leader commits a worker's heartbeat before it answers. It is off in the same way
    """

    max_batch: int = 64
    election_ms: tuple[int, int] = (FASTEST_ELECTION_MS, 600)
    sync_ms: float = 1.0
    drift: tuple[float, ...] = ()
    jitter_ms: float = 1.0
    sync_samples_ms: tuple[float, ...] = ()
    lag_samples_ms: tuple[float, ...] = ()
    link_samples_ms: tuple[float, ...] = ()
    keys: int = 0
    snapshot_entries: int = 50_000
    max_batch_bytes: int = 1 << 20
    max_inflight: int = 64
    tick_ms: int = 60_000
    shell: bool = False
    shares_silence: bool = True
    varies_jobs: bool = True
    commits_heartbeats: bool = True

    def to_json(self) -> dict[str, Any]:
        return asdict(self)


_DEFAULTS: dict[str, Any] = {field.name: field.default for field in fields(Knobs)}


def drawn(seed: int, nodes: Sequence[str]) -> Knobs:
    """Return cluster settings that are chosen at random from the seed.

    Small batches, narrow ranges of election timeouts and slow disks reveal bugs that the default settings hide.
    """
    rng = Random(f"{seed}/knobs")
    low, high = SYNC_MS
    # The order of the draws must not change, or each seed would give another cluster.
    max_batch = rng.choice(BATCHES)
    election_ms = FASTEST_ELECTION_MS, rng.choice(SLOWEST_ELECTION_MS)
    sync_ms = round(low * (high / low) ** rng.random(), 3)  # This is uniform on a logarithmic scale.
    drift: tuple[float, ...] = ()
    if rng.random() >= STEADY:
        drift = tuple(round(rng.uniform(-DRIFT, DRIFT), 4) for _ in nodes)
    return Knobs(
        max_batch=max_batch,
        election_ms=election_ms,
        sync_ms=sync_ms,
        drift=drift,
        jitter_ms=rng.choice((0.2, 1.0, 5.0)),
        keys=rng.choice(KEYS),
        snapshot_entries=rng.choice(SNAPSHOTS),
        max_batch_bytes=rng.choice(BATCH_BYTES),
        max_inflight=rng.choice(INFLIGHT),
        tick_ms=TICK_MS,
        shell=seed % SHELL_EVERY == 1,  # Only some clusters run the real asyncio code, which is slower.
    )


def from_json(said: Any) -> Knobs:
    """Return the knobs that `Knobs.to_json` has saved. `said` is that JSON value. Raises KnobError if it is invalid."""
    if not isinstance(said, Mapping) or not set(said) <= set(_DEFAULTS):
        raise KnobError(f"knobs are {said!r}; expected an object with some of {', '.join(_DEFAULTS)}")
    knob_values = {name: tuple(value) if isinstance(value, list) else value for name, value in said.items()}
    for name, value in knob_values.items():
        if not _has_type_of(value, _DEFAULTS[name]):
            raise KnobError(f"knob {name} is {said[name]!r}; expected a value such as {_DEFAULTS[name]!r}")
        if not _is_in_range(name, value):
            raise KnobError(f"knob {name} is {said[name]!r}, which is out of range")
    if not knob_values:  # An empty object asks for today's defaults.
        return Knobs()
    # Saved knobs that lack one of these are older than its feature, so they must replay with it turned off.
    arguments: Any = {
        "shares_silence": False,
        "varies_jobs": False,
        "commits_heartbeats": False,
    } | knob_values
    return Knobs(**arguments)


def _is_in_range(name: str, value: Any) -> bool:
    numbers = value if isinstance(value, tuple) else (value,)
    low, high = BOUNDS.get(name, (0, LONGEST_MS))
    if not all(low <= number <= high for number in numbers):
        return False
    if name == "election_ms":
        return len(numbers) == 2 and numbers[0] <= numbers[1]
    needs_integer = isinstance(_DEFAULTS[name], int)
    return isinstance(value, int) or not needs_integer


def _has_type_of(value: Any, default: Any) -> bool:
    if isinstance(default, bool):
        return isinstance(value, bool)
    if isinstance(default, tuple):
        return isinstance(value, tuple) and all(_has_type_of(number, 0.0) for number in value)
    return isinstance(value, (int, float)) and not isinstance(value, bool)


@dataclass(frozen=True, slots=True)
class Tuning:
    """The extra settings of a simulated run.

    inside: whether to check the nodes' internal state at every step, in addition to what their clients see
    drills: whether a run with `inside` ends with the drills of its seed
    """

    knobs: Knobs
    workers: bool = True
    inside: bool = True
    drills: bool = True
