"""The consistency models, and the anomalies that rule them out.

After Adya (Weak Consistency, 1999), Bailis et al. (Highly Available Transactions, VLDB 2013), Cerone et al.
(CONCUR 2015), Daudjee and Salem (VLDB 2006) and Elle (Kingsbury and Alvaro, VLDB 2020, §5).

In the model `causal`, transaction A causally precedes B if B is a later transaction of the same process, or if B read
a write of A. This relation is transitive. A history is causal if its committed transactions have one order that meets
three conditions:

- Every transaction comes after those that causally precede it.
- The versions of every key are in this order. A transaction reads one committed version of each key, and then its
  own writes.
- No transaction reads a version that is older than a write of that key which causally precedes it.

A read of a list depends on every transaction that appended one of its elements. An append is not a read. As under
`read-committed`, all reads of a list must be prefixes of one another, so a store that merges concurrent appends
fails with `incompatible-order`.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple, cast

from crosswind.checkers.history import HistoryError
from crosswind.checkers.transactions.codes import PROCESS, REALTIME

DEFAULT = "strict-serializable"

# A rule says what transactions may see of one another. Each includes all that the weaker ones forbid.
_WEAKER: dict[str, tuple[str, ...]] = {
    "read-uncommitted": (),
    "read-committed": ("read-uncommitted",),
    "cursor-stability": ("read-committed",),
    "monotonic-atomic-view": ("read-committed",),
    "read-atomic": ("monotonic-atomic-view",),
    "causal": ("read-atomic",),
    "consistent-view": ("causal", "cursor-stability"),
    "snapshot-isolation": ("consistent-view",),
    "serializable": ("snapshot-isolation",),
}


def _included(rule: str) -> frozenset[str]:
    return frozenset([rule]).union(*map(_included, _WEAKER[rule]))


_INCLUDED = {rule: _included(rule) for rule in _WEAKER}


class Model(NamedTuple):
    """A consistency model: an isolation level (`rule`), and an additional ordering constraint (`time`).

    `time` is 0 for no constraint, PROCESS for the order of each process' transactions, or REALTIME for the real-time
    order of all transactions.
    """

    rule: str
    time: int = 0

    def includes(self, rule: str) -> bool:
        """Return whether this model is at least as strong as the isolation level `rule`."""
        return rule in _INCLUDED[self.rule]


# Repeatable read (PL-2.99) differs from serializability only for predicates, and these transactions have
# none. Parallel snapshot isolation forbids the same cycles as consistent view (PL-2+). Causal consistency always
# keeps the order of each process, so it follows only from stronger rules that keep it too.
_MODELS = {
    **{rule: Model(rule) for rule in _WEAKER},
    "causal": Model("causal", PROCESS),
    "parallel-snapshot-isolation": Model("consistent-view"),
    "repeatable-read": Model("serializable"),
    "strong-session-read-uncommitted": Model("read-uncommitted", PROCESS),
    "strong-session-read-committed": Model("read-committed", PROCESS),
    "strong-session-snapshot-isolation": Model("snapshot-isolation", PROCESS),
    "strong-session-serializable": Model("serializable", PROCESS),
    "strong-read-uncommitted": Model("read-uncommitted", REALTIME),
    "strong-read-committed": Model("read-committed", REALTIME),
    "strong-snapshot-isolation": Model("snapshot-isolation", REALTIME),
    "strict-serializable": Model("serializable", REALTIME),
}
MODELS = tuple(_MODELS)
ALIASES = {
    "PL-1": "read-uncommitted",
    "PL-2": "read-committed",
    "PL-CS": "cursor-stability",
    "PL-2+": "consistent-view",
    "PL-2.99": "repeatable-read",
    "PL-SI": "snapshot-isolation",
    "PL-3": "serializable",
    "conflict-serializable": "serializable",
    "PL-SS": "strict-serializable",
    "strong-serializable": "strict-serializable",
}

# An anomaly, the weakest rule that forbids it, and what it is.
_SINGLE_ANOMALIES = {
    "garbage-read": ("read-uncommitted", "a read returns a value that no transaction wrote"),
    "duplicate-elements": ("read-uncommitted", "a read returns an element twice that was appended once"),
    "internal": ("read-uncommitted", "a transaction does not read its own last write"),
    "future-read": ("read-uncommitted", "a transaction reads its own write before it makes it"),
    "G1a": ("read-committed", "aborted read: a transaction reads what a failed transaction wrote"),
    "G1b": ("read-committed", "intermediate read: a transaction reads a value that its writer replaced"),
    "incompatible-order": (
        "read-committed",
        "a read shows a list that cannot have grown into what other operations show",
    ),
    "lost-update": (
        "cursor-stability",
        "a transaction reads a key and then writes it, and misses a write in between",
    ),
    "vanished-transaction": (
        "monotonic-atomic-view",
        "a transaction reads one write of another and after that misses another write of it",
    ),
    "fractured-read": ("read-atomic", "a transaction reads one write of another and misses another write"),
    "non-repeatable-read": ("read-atomic", "a transaction reads a key twice and sees two values"),
}
_CYCLES = {
    "G0": ("read-uncommitted", "write cycle: only writes that follow writes"),
    "G1c": ("read-committed", "circular information flow: writes, and reads of what was written"),
    "G-single-item": ("consistent-view", "a cycle with one missed write: read skew"),
    "G-nonadjacent-item": ("snapshot-isolation", "a cycle with missed writes, no two in a row"),
    "G2-item": ("serializable", "a cycle with missed writes, two of them in a row: write skew"),
}
_VARIANTS = {
    0: ("", ""),
    PROCESS: ("-process", " that the order of a process' transactions closes"),
    REALTIME: ("-realtime", " that real time closes"),
}
CYCLES = tuple(_CYCLES)
CAUSALITY = "causality-violation"
_ANOMALIES = {name: (Model(rule), meaning) for name, (rule, meaning) in _SINGLE_ANOMALIES.items()}
_ANOMALIES |= {
    CAUSALITY: (Model("causal"), "a transaction misses a write that causally precedes it through reads"),
    f"{CAUSALITY}-process": (
        Model("causal", PROCESS),
        "the same, through reads and the order of a process' transactions",
    ),
}
_ANOMALIES |= {
    name + suffix: (Model(rule, time), name + closed_by if time else meaning)
    for time, (suffix, closed_by) in _VARIANTS.items()
    for name, (rule, meaning) in _CYCLES.items()
}
ANOMALIES = tuple(_ANOMALIES)


def model_of(consistency: str) -> Model:
    """Return the model of that name. Raises HistoryError if there is none."""
    name = ALIASES.get(consistency, consistency)
    if name not in _MODELS:
        raise HistoryError(f"no consistency model {consistency!r}; expected one of {', '.join(MODELS)}")
    return _MODELS[name]


def split_names(consistency: object) -> list[str]:
    """Return the names in "a,b" or ["a", "b"], each once."""
    is_collection = isinstance(consistency, Iterable) and not isinstance(consistency, str)
    texts = cast("Iterable[object]", consistency) if is_collection else [consistency]
    return list(dict.fromkeys(name.strip() for name in ",".join(map(str, texts)).split(",")))


def variant(cycle: str, time: int) -> str:
    """Return an anomaly's name with the suffix for `time` (0, PROCESS or REALTIME), such as "G0-realtime"."""
    suffix, _ = _VARIANTS[time]
    return cycle + suffix


def forbids(consistency: str, anomaly: str) -> bool:
    """Return whether a history with the anomaly breaks the model."""
    model = model_of(consistency)
    weakest, _ = _ANOMALIES[anomaly]
    return model.time >= weakest.time and model.includes(weakest.rule)


def ruled_out(anomalies: Iterable[str]) -> list[str]:
    """Return the weakest models that these anomalies violate. All stronger models are violated too."""
    kinds = set(anomalies)
    broken = [name for name in MODELS if any(forbids(name, anomaly) for anomaly in kinds)]
    return [name for name in broken if not any(_weaker(other, name) for other in broken)]


def anomaly_table() -> list[tuple[str, str, str]]:
    """Return a row for each anomaly: its name, its meaning, and the weakest models that it rules out."""
    return [(name, meaning, ", ".join(ruled_out([name]))) for name, (_, meaning) in _ANOMALIES.items()]


def _weaker(one: str, other: str) -> bool:
    model = _MODELS[one]
    other_model = _MODELS[other]
    if other == "repeatable-read" and model.includes("consistent-view"):
        return False  # these forbid phantoms, and repeatable read does not
    return model != other_model and model.time <= other_model.time and other_model.includes(model.rule)
