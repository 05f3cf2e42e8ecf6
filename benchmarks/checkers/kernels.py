"""Measure `crosswind judge` with and without numba, on drawn histories that use its kernels."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

from benchmarks.checkers.commands import crosswind
from benchmarks.checkers.recording import SEED, VALUES
from benchmarks.runs.commands import print_head, print_row
from crosswind.checkers.formats.jsonl import write_ops
from crosswind.checkers.history import Op

# The model, the clients and the operations.
CASES = (("register", 30, 10_000), ("register", 30, 100_000), ("stack", 5, 200_000))


def drawn(model: str, clients: int, operations: int) -> Iterator[Op]:
    """Yield a valid history of one object. A stack's values are unique, and a register's repeat."""
    rng = Random(SEED)
    is_stack = model == "stack"
    stores, looks = ("push", "pop") if is_stack else ("write", "read")
    stored: list[int | None] = []
    asked: dict[int, tuple[str, int | None]] = {}
    done: dict[int, tuple[str, int | None]] = {}
    at = 0
    while operations or asked or done:
        at = at + 1
        client = rng.randrange(clients)
        if client in done:
            yield Op(at, at, client, "ok", *done.pop(client))
        elif client in asked:
            f, value = asked.pop(client)
            if f == stores:
                stored.append(value)
            elif stored:
                value = stored.pop() if is_stack else stored[-1]
            done[client] = f, value
        elif operations:
            operations -= 1
            asked[client] = rng.choice([(stores, at if is_stack else at % VALUES), (looks, None)])
            yield Op(at, at, client, "invoke", *asked[client])


def main() -> None:
    print_head(f"model (seed {SEED})", "clients", "operations", "Crosswind", "with `compiled`")
    with TemporaryDirectory() as scratch:
        path = Path(scratch, "history.jsonl")
        for model, clients, operations in CASES:
            write_ops(path, drawn(model, clients, operations))
            crosswind(model, path, compiled=True)  # the first use compiles
            both = [crosswind(model, path, compiled=compiled) for compiled in (False, True)]
            print_row(model, clients, f"{operations:,}", *both)


if __name__ == "__main__":
    main()
