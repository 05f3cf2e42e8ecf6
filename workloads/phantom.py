"""Transactions that read the rows of a range, and then change which rows it has."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Any

from crosswind.system.interface import Fail
from crosswind.workloads.answers import many
from crosswind.workloads.txn import answered
from crosswind.workloads.workload import Operation, Value, Workload

# A transaction stays within one block of numbers, so that reads stay short and each block can be judged alone.
BLOCK = 1000
LIVE_BLOCKS = 2
WIDTHS = (250, 500, 1000)
# A block is retired after so many writes that were not refused, or before its narrowest range has no number left.
WRITES_A_BLOCK = 16
NUMBERS_A_BLOCK = 200
READ_ONLY = 0.2
REMOVES = 0.4
READS_AGAIN = 0.3
# This share of new rows lies on a bound of their range, where scans and range locks are off by one.
ON_A_BOUND = 0.1


@dataclass
class _Block:
    """A block in use. rows: those whose insert is acknowledged, and that no transaction is about to remove"""

    first: int
    writes: int = 0
    used: set[int] = field(default_factory=set)
    rows: list[int] = field(default_factory=list)

    def draw_range(self, rng: Random) -> list[int]:
        width = rng.choice(WIDTHS)
        low = self.first + rng.randrange(0, BLOCK, width)
        return [low, low + width - 1]

    def draw_write(self, rng: Random, bounds: list[int]) -> list[Any]:
        """Return a write that usually changes the rows within `bounds`."""
        self.writes += 1
        if not self.rows or rng.random() >= REMOVES:
            return ["insert", self._unused(rng, rng.choice((bounds, bounds, self.draw_range(rng)))), None]
        row = self.rows.pop(rng.randrange(len(self.rows)))
        if not bounds[0] <= row <= bounds[1]:
            return ["move", row, self._unused(rng, bounds)]
        return rng.choice((["delete", row, None], ["move", row, self._unused(rng, self.draw_range(rng))]))

    def _unused(self, rng: Random, bounds: list[int]) -> int:
        row = rng.choice(bounds) if rng.random() < ON_A_BOUND else rng.randint(*bounds)
        while row in self.used:
            row = rng.randint(*bounds)
        self.used.add(row)
        return row


class Phantoms(Workload):
    """A workload on a table of numbers. No number is inserted twice, so a read tells which writes it saw.

    Operations: txn [["r", [low, high], null -> rows], ["insert", row, null], ["delete", row, null],
    ["move", row, new], …].
    """

    name = "phantom"
    use = "databases whose transactions read by a range or another predicate"
    finds = "transactions that miss each other's rows (G2), and ranges that change within a transaction"
    proves = "the model that `--consistency` names, within each block of 1,000 numbers"
    methods = frozenset({"range_txn"})
    answers = ("range_txn",)
    threaded = True
    write = "txn"
    operations = ("txn",)
    model = "phantom"

    def __init__(self, keys: int | None = None, without: Collection[str] = ()) -> None:
        self._live = {number: _Block(number * BLOCK) for number in range(LIVE_BLOCKS)}
        self._blocks = LIVE_BLOCKS

    def draw(self, rng: Random, *, reads_only: bool = False) -> Operation:
        block = rng.choice(list(self._live.values()))
        bounds = block.draw_range(rng)
        read = ["r", bounds, None]
        if reads_only or rng.random() < READ_ONLY:
            return "txn", [read, ["r", rng.choice((bounds, block.draw_range(rng))), None]]
        micros = [read, *(block.draw_write(rng, bounds) for _ in range(rng.choice((1, 1, 2))))]
        if rng.random() < READS_AGAIN:
            micros.append(read)
        if block.writes >= WRITES_A_BLOCK or len(block.used) >= NUMBERS_A_BLOCK:
            del self._live[block.first // BLOCK]
            self._live[self._blocks] = _Block(self._blocks * BLOCK)
            self._blocks += 1
        return "txn", micros

    async def call(self, client: Any, f: str, value: Value) -> Value:
        block = self._live.get(value[0][1][0] // BLOCK) or _Block(0)
        writes = [micro for micro in value if micro[0] != "r"]
        try:
            done = answered("range_txn", value, await client.range_txn([list(it) for it in value]), "rows")
        except Fail:
            block.writes -= len(writes)
            block.rows += [row for what, row, _ in writes if what != "insert"]
            raise
        block.rows += [row if what == "insert" else new for what, row, new in writes if what != "delete"]
        return [
            [what, where, many("range_txn", seen) if what == "r" else new]
            for (what, where, new), seen in zip(value, done, strict=True)
        ]

    def final_reads(self) -> Sequence[Operation]:
        return [("txn", [["r", [it * BLOCK, (it + 1) * BLOCK - 1], None]]) for it in range(self._blocks)]
