"""Writes the two logs that join.py reads: `python make_logs.py FOLDER [ORDERS]`.

A few orders are never paid, and a few are paid twice.
"""

import json
import sys
from pathlib import Path
from random import Random


def make_logs(folder, count=20_000):
    random = Random(1)
    orders = [{"order": number, "cents": random.randrange(100, 10_000)} for number in range(count)]
    payments = []
    for order in orders:
        [times] = random.choices([0, 1, 2], weights=[1, 8000, 1])
        payments += [order] * times
    random.shuffle(payments)

    folder.mkdir(parents=True, exist_ok=True)
    for name, events in (("orders", orders), ("payments", payments)):
        (folder / f"{name}.log").write_text("".join(f"{json.dumps(event)}\n" for event in events))


if __name__ == "__main__":
    if not 2 <= len(sys.argv) <= 3:
        sys.exit("usage: python make_logs.py FOLDER [ORDERS]")
    make_logs(Path(sys.argv[1]), *map(int, sys.argv[2:]))
