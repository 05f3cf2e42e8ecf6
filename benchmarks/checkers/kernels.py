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


def random_history(model: str, clients: int, operations: int) -> Iterator[Op]:
    """Yield a valid history of one object. A stack's values are unique, and a register's repeat."""
    rng = Random(SEED)
    is_stack = model == "stack"
    write_name = "push" if is_stack else "write"
    read_name = "pop" if is_stack else "read"
    contents: list[int | None] = []
    # A client takes three steps: it invokes an operation, the operation takes effect, and it completes.
    # Both dicts map a client to the name and the value of its operation.
    invoked: dict[int, tuple[str, int | None]] = {}
    applied: dict[int, tuple[str, int | None]] = {}
    tick = 0
    while operations or invoked or applied:
        tick += 1
        client = rng.randrange(clients)
        if client in applied:
            yield Op(tick, tick, client, "ok", *applied.pop(client))
        elif client in invoked:
            name, value = invoked.pop(client)
            if name == write_name:
                contents.append(value)
            elif contents:
                value = contents.pop() if is_stack else contents[-1]
            applied[client] = name, value
        elif operations:
            operations -= 1
            new_value = tick if is_stack else tick % VALUES
            invoked[client] = rng.choice([(write_name, new_value), (read_name, None)])
            yield Op(tick, tick, client, "invoke", *invoked[client])


def main() -> None:
    print_head(f"model (seed {SEED})", "clients", "operations", "Crosswind", "with `compiled`")
    with TemporaryDirectory() as scratch:
        path = Path(scratch, "history.jsonl")
        for model, clients, operations in CASES:
            write_ops(path, random_history(model, clients, operations))
            crosswind(model, path, compiled=True)  # the first use compiles
            results = [crosswind(model, path, compiled=compiled) for compiled in (False, True)]
            print_row(model, clients, f"{operations:,}", *results)


if __name__ == "__main__":
    main()
