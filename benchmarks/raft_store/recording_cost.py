"""Measures how much of the store's throughput the recording of Raft's messages costs.

python -m benchmarks.raft_store.recording_cost --network proxies
"""

from __future__ import annotations

import argparse
import contextlib
import io
from statistics import median

import crosswind
from benchmarks.raft_store.__main__ import build
from benchmarks.raft_store.recorded import RecordedStore
from benchmarks.raft_store.store import RaftStore

# No machine reaches this, so each client sends its next request as soon as it has an answer.
_RATE = 20_000


def throughput(system: type[RaftStore], network: str, seconds: float, seed: int) -> float:
    # Each run would print its mapping.
    with contextlib.redirect_stdout(io.StringIO()):
        result = crosswind.run(
            system, nemesis="none", network=network, time_limit_s=seconds, rate=_RATE, seed=seed
        )
    return result.counts["ok"] / seconds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--network", choices=("proxies", "hosts"), default="proxies")
    parser.add_argument("--seconds", type=float, default=5.0)
    parser.add_argument("--pairs", type=int, default=7)
    flags = parser.parse_args()
    build()

    costs = []
    for seed in range(flags.pairs):
        # The order alternates, so that a change in the machine's load hits both alike.
        systems = [RaftStore, RecordedStore] if seed % 2 else [RecordedStore, RaftStore]
        rates = {system: throughput(system, flags.network, flags.seconds, seed) for system in systems}
        costs.append(1 - rates[RecordedStore] / rates[RaftStore])
        print(
            f"{rates[RaftStore]:.0f} operations a second, {rates[RecordedStore]:.0f} when recorded",
            flush=True,
        )
    print(f"cost: {median(costs):.0%} in the median, from {min(costs):.0%} to {max(costs):.0%}")


if __name__ == "__main__":
    main()
