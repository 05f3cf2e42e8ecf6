"""Random histories, judged by us and by the benchmark's Porcupine, which shares no line with us."""

import shutil
from collections import Counter
from random import Random

import pytest

from benchmarks.checkers.__main__ import speed
from benchmarks.checkers.commands import Measured, build_porcupine, crosswind, porcupine
from benchmarks.checkers.recording import cut
from crosswind.checkers.formats.jsonl import write_ops
from crosswind.checkers.formats.reading import read_history
from crosswind.checkers.history import Op
from crosswind.checkers.judging import judge


def drawn(rng, model, stale):
    """Yield the operations of a store whose reads are stale with this probability."""
    states = {key: [[] if model == "append" else None] for key in "xy"}
    values = 10**6 if model == "append" else rng.choice((2, 5, 10**6))
    processes = list(range(rng.randint(2, 6)))
    pending = {}
    done = {}
    for at in range(rng.choice((90, 300))):
        client = rng.randrange(len(processes))
        if client in done:
            kind, f, value = done.pop(client)
            kind = "info" if rng.random() < 0.03 else kind
            yield Op(at, at, processes[client], kind, f, value)
            processes[client] += len(processes) * (kind == "info")
        elif client in pending:
            f, key, value = pending.pop(client)
            kind = "fail" if f == "cas" and value[0] != states[key][-1] else "ok"
            if f == "read":
                value = rng.choice(states[key][-4:]) if rng.random() < stale else states[key][-1]
            elif kind == "ok":
                states[key].append(
                    [*states[key][-1], value] if f == "append" else value[1] if f == "cas" else value
                )
            done[client] = kind, f, [key, value]
        else:
            f = rng.choice(("read", "append") if model == "append" else ("read", "read", "write", "cas"))
            key = rng.choice("xy")
            new = rng.randrange(values)
            value = {"read": None, "cas": [states[key][-1], new]}.get(f, new)
            pending[client] = f, key, value
            yield Op(at, at, processes[client], "invoke", f, [key, value])


@pytest.mark.skipif(not shutil.which("go"), reason="needs Go")
@pytest.mark.slow
def test_the_same_verdicts(tmp_path):
    program = build_porcupine(tmp_path)
    path = tmp_path / "history"
    verdicts = Counter()
    for seed in range(300):
        model = "cas-register" if seed % 3 else "append"
        write_ops(path, drawn(Random(seed), model, stale=0.08))
        theirs = porcupine(program, model, path).verdict
        assert judge(read_history(path, compact=True), model).valid == theirs, seed
        verdicts[model, theirs] += 1
    assert len(verdicts) == 4
    assert min(verdicts.values()) > 15, verdicts


@pytest.mark.slow
def test_the_beginning_of_a_valid_history_is_valid(tmp_path):
    write_ops(tmp_path / "whole", drawn(Random(1), "append", stale=0))
    cut(tmp_path / "whole", 20, tmp_path / "part")
    assert len(read_history(tmp_path / "part").paired) == 20
    assert crosswind("append", tmp_path / "part", compiled=False).verdict == "yes"


def test_a_loss_is_marked_and_a_timeout_is_only_a_bound():
    fast = Measured("yes", 1, 1, 1)
    slow = Measured("yes", 2, 1, 1)
    none = Measured("timeout", 20, 1, 1)
    assert [speed(fast, slow), speed(slow, fast)] == ["2.00 ×", "**0.50 ×**"]
    assert [speed(slow, none), speed(none, slow)] == ["over 10.0 ×", "**no verdict**"]
