"""Every option of `crosswind judge` has an effect, or the command says that it has none."""

import json
import subprocess
import sys

import pytest

from crosswind.checkers.history import Op
from crosswind.harness.cli import main
from crosswind.reports.stored.record import RunDirectory

pytestmark = pytest.mark.slow

STALE = [("txn", [["append", 1, 7]], "ok"), ("txn", [["r", 1, []]], "ok"), ("txn", [["r", 1, [7]]], "ok")]
TWICE = [("enqueue", 7, "ok"), ("dequeue", 7, "ok"), ("drain", [7], "ok")]
LOST = [("enqueue", 6, "ok"), ("enqueue", 7, "ok"), ("dequeue", None, "info"), ("drain", [7], "ok")]
WRITTEN = [(f, ["k", 1], "ok") for f in ("write", "write", "read", "read")]


def saved(path, workload, calls, **facts):
    run = RunDirectory(path)
    run.write_run({"status": "done", "plan": {"workload": workload, "system": "mine.py"}, "facts": facts})
    ops = []
    for process, (f, value, kind) in enumerate(calls):
        ops.append(Op(len(ops), len(ops), process, "invoke", f, None if f in ("dequeue", "drain") else value))
        ops.append(Op(len(ops), len(ops), process, kind, f, value))
    run.write_history(ops)
    run.write_results([])
    return str(path)


@pytest.mark.parametrize(
    ("workload", "calls", "delivery", "flags", "valid"),
    [
        ("txn", STALE, None, "", "no"),
        ("txn", STALE, None, "--consistency-model serializable", "yes"),
        ("txn", STALE, "at-least-once", "", "no"),
        ("queue", TWICE, None, "", "no"),
        ("queue", TWICE, None, "--at-least-once", "yes"),
        ("queue", TWICE, "at-least-once", "", "yes"),
        ("queue", LOST, None, "", "yes"),
        ("queue", LOST, None, "--at-least-once", "no"),
        ("queue", LOST, "at-least-once", "", "no"),
        ("queue", LOST, "at-least-once", "--auto-ack", "yes"),
    ],
)
def test_options_reach_the_model_of_a_run(tmp_path, capsys, workload, calls, delivery, flags, valid):
    run = saved(tmp_path, workload, calls, delivery=delivery)
    stored = (tmp_path / "results.json").read_bytes()
    main(["judge", run, "--format=json", *flags.split()])
    assert json.loads(capsys.readouterr().out)["verdicts"][-1]["valid"] == valid
    assert (tmp_path / "results.json").read_bytes() == stored


@pytest.mark.parametrize(
    ("workload", "flags", "named"),
    [
        ("txn", "--at-least-once", "--at-least-once"),
        ("txn", "--consistency-model strongest", "strongest"),
        ("txn", "--order time", "--order"),
        ("txn", "--input edn", "--input"),
        ("txn", "--certificate", "--certificate"),
        ("register", "--unkeyed", "--unkeyed"),
        ("register", "--initial 0", "--initial"),
        ("txn", "--model list-append --initial null", "--initial"),
        ("txn", "--model counter --initial null", "--initial"),
    ],
)
def test_other_options_are_refused_in_one_line(tmp_path, capsys, workload, flags, named):
    assert main(["judge", saved(tmp_path, workload, STALE), *flags.split()]) == 64
    (line,) = capsys.readouterr().err.splitlines()
    assert named in line


@pytest.mark.parametrize("model", [[], ["--model=total-queue"]])
def test_explain_shows_operations_and_a_needless_budget_is_named(tmp_path, capsys, model):
    assert main(["judge", saved(tmp_path, "queue", TWICE), "--explain", "--budget=1s", *model]) == 1
    printed = capsys.readouterr().out
    assert "process 1  dequeue: ok 7" in printed
    assert "--budget has no effect" in printed


@pytest.mark.skipif(sys.platform != "linux", reason="needs ulimit -v and /proc")
def test_a_small_file_needs_little_address_space_on_any_number_of_cores(tmp_path):
    file = saved(tmp_path, "register", WRITTEN) + "/history.jsonl"
    code = (
        "from crosswind.harness.cli import main; code = main(); import numpy, os;"
        " print(code, 'threads', len(os.listdir('/proc/self/task')))"
    )
    limited = ["sh", "-c", 'ulimit -v 500000; exec "$@"', "sh", sys.executable, "-c", code]
    printed = subprocess.check_output([*limited, "judge", file, "--model=register"], text=True)
    assert printed.endswith("\n0 threads 1\n")
