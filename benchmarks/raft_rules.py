"""Measure how long Raft's rules take to read and judge recorded messages.

python -m benchmarks.raft_rules              # a generated recording, and one of ten times its length
python -m benchmarks.raft_rules RUN_DIR…     # stored runs, compared with how long each ran
"""

from __future__ import annotations

import argparse
import tempfile
import time
from collections.abc import Iterator
from dataclasses import replace
from itertools import count
from pathlib import Path

from crosswind import _raft_messages as wire
from crosswind.checkers import OF_RAFT
from crosswind.checkers.history import History, Op
from crosswind.checkers.raft.messages.recording import Recording
from crosswind.checkers.raft.messages.verdicts import RULES, by_messages
from crosswind.checkers.verdict import worst
from crosswind.reports.stored.record import load

NODES = ("n1", "n2", "n3")
WRITES_PER_TERM = 250
ROUNDS = 3


def generated(terms: int) -> Iterator[wire.Line | Op]:
    """Yield the messages and operations of a correct cluster, in which each write has requests of its own."""
    clock = count()

    def broadcast(leader: str, request: wire.Request, reply: wire.Reply) -> Iterator[wire.Message]:
        for peer in NODES:
            if peer != leader:
                call = next(clock)
                yield wire.Message(leader, peer, next(clock), request, call=call)
                yield wire.Message(peer, leader, next(clock), reply, call=call)

    yield wire.Setup(NODES, tells_operations=True)
    index = last_term = 0
    for term in range(1, terms + 1):
        leader = NODES[term % len(NODES)]
        yield from broadcast(
            leader, wire.RequestVote(term, index, last_term), wire.RequestVoteReply(term, True)
        )
        for _ in range(WRITES_PER_TERM):
            entry = wire.Entry(term, f"{index:016x}", operation=("write", "x", index))
            request = wire.AppendEntries(term, index, last_term, index, (entry,))
            yield Op(2 * index, next(clock), 0, "invoke", "write", ["x", index])
            yield from broadcast(leader, request, wire.AppendEntriesReply(term, True))
            yield Op(2 * index + 1, next(clock), 0, "ok", "write", ["x", index])
            index += 1
            last_term = term
    yield wire.End(next(clock))


def measure(history: History, directory: Path) -> float:
    """Print and return the least CPU time in which a directory's recording was read and judged."""
    times_s = []
    for _ in range(ROUNDS):
        recording = Recording.of_run(directory)
        if recording is None:
            raise SystemExit(f"{directory} has no {wire.MESSAGES_FILE}")
        history = replace(history, raft=recording)
        began_s = time.process_time()
        names = OF_RAFT if recording.setup.tells_operations else RULES
        validity = worst([by_messages(name, history) for name in names])
        times_s.append(time.process_time() - began_s)
        messages = len(recording.messages)
    best_s = min(times_s)
    print(
        f"{messages:,} messages: {best_s:.2f} s, {best_s / max(1, messages) * 1e6:.1f} µs each; verdict: {validity}"
    )
    return best_s


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("runs", nargs="*", type=Path)
    runs = parser.parse_args().runs
    for directory in runs:
        history = load(directory).history
        phases_ns = history.facts["phases"].values()
        run_s = (max(phases_ns) - min(phases_ns)) / 1e9
        print(f"  that is {measure(history, directory) / run_s:.1%} of the run's {run_s:.1f} s")
    for terms in () if runs else (20, 200):
        with tempfile.TemporaryDirectory() as folder:
            path = Path(folder, wire.MESSAGES_FILE)
            path.parent.mkdir()
            path.write_bytes(
                b"".join(wire.encode_line(line) for line in generated(terms) if not isinstance(line, Op))
            )
            measure(History([op for op in generated(terms) if isinstance(op, Op)]), Path(folder))


if __name__ == "__main__":
    main()
