"""Compares the programs of some seeds, and prints each disagreement."""

import argparse
import sys

from tests.truth.compare import compare_seeds, shared_servers, summary


def seeds(text):
    first, _, last = text.partition("-")
    return range(int(first), int(last or first) + 1)


parser = argparse.ArgumentParser(prog="python -m tests.truth", description=__doc__)
parser.add_argument("seeds", nargs="+", type=seeds, help="such as 17 or 0-299")
parser.add_argument("--processes", type=int, default=3)
parser.add_argument("--jobs", type=int, default=1, help="of each exploration")
arguments = parser.parse_args()
comparisons = []
with shared_servers() as servers:
    for it in compare_seeds(
        [seed for each in arguments.seeds for seed in each], servers, arguments.processes, jobs=arguments.jobs
    ):
        comparisons.append(it)
        print(
            f"\n{it}\n" if it.problems else f"{it.name} agrees, in {it.seconds:.1f} s {it.gaps or ''}",
            flush=True,
        )
print(summary(comparisons))
sys.exit(any(comparison.problems for comparison in comparisons))
