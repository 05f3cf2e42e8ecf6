"""The ways in which a run may vary its SQL. None of them changes what an operation means."""

from __future__ import annotations

from collections.abc import Collection
from random import Random

SECONDARY_INDEX = "secondary-index"
SCANS = "scans"
TABLES = "tables"
UPSERTS = "upserts"
SAVEPOINTS = "savepoints"
LOCKING_READS = "locking-reads"
PAUSES = "pauses"
VARIATIONS = (SECONDARY_INDEX, SCANS, TABLES, UPSERTS, SAVEPOINTS, LOCKING_READS, PAUSES)
PLAIN = "plain"
# Locks on whole tables or on reads hide the anomalies of other statements, so fewer runs have them.
_SHARES = {SCANS: 0.25, LOCKING_READS: 0.25}


def drawn(seed: int, allowed: Collection[str]) -> tuple[str, ...]:
    """Return the variations of the run with this seed."""
    rng = Random(f"{seed}/sql")
    return tuple(name for name in VARIATIONS if rng.random() < _SHARES.get(name, 0.5) and name in allowed)


def parsed(text: str) -> tuple[str, ...]:
    """Return the names in a value of --sql."""
    return () if text == PLAIN else tuple(text.replace(",", "+").split("+"))


def joined(names: Collection[str]) -> str:
    return "+".join(names) or PLAIN
