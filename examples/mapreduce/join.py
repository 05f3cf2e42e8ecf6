"""Joins a log of orders with a log of payments, and gives each order that was not paid exactly once.

python make_logs.py logs/
crosswind cluster submit join.py logs/
"""

import json
from pathlib import Path


def map(file, line):
    event = json.loads(line)
    # Both logs use the order as their key, so its events meet at one reducer.
    yield event["order"], (Path(file).stem, event["cents"])


def reduce(order, events):
    cents = {"orders": [], "payments": []}
    for log, amount in events:
        cents[log].append(amount)
    if cents["payments"] != cents["orders"]:
        yield {"ordered": cents["orders"], "paid": cents["payments"]}
