"""The recorder writes each operation at once, in one order, or ends the run."""

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from crosswind.checkers.formats.jsonl import read_ops, read_records
from crosswind.harness.clients.recorder import Recorder
from crosswind.system.interface import Address

pytestmark = pytest.mark.slow


def test_threads_write_one_ordered_history_and_keep_none_of_it(tmp_path):
    recorder = Recorder()
    path = tmp_path / "history.jsonl"
    recorder.write_to(path)

    def work(process):
        for value in [1 << 70, "ü\n", Address("a:1"), {"k": [None]}] * 100:
            yield recorder.invoke(process, "write", value, None)
            yield recorder.complete(process, "ok", "write", value, "n1")

    with ThreadPoolExecutor(8) as threads:
        made = {op.index: op for ops in threads.map(list, map(work, range(8))) for op in ops}
    lines = [line for _, line in read_records(path)]
    recorder.close()
    assert [line["index"] for line in lines] == list(range(6400))
    assert lines == sorted(lines, key=lambda line: line["time_ns"])
    assert {op.index: op for op in read_ops(path)} == made
    assert (recorder.ops, recorder.counts) == ([], {"ok": 3200})


FILLS = """
import pathlib, resource
from crosswind.harness.clients.recorder import Recorder, RecordError
recorder = Recorder()
recorder.write_to(pathlib.Path("history.jsonl"))
resource.setrlimit(resource.RLIMIT_FSIZE, (1000, 1000))
for process, value in enumerate(["fits", "x" * 1000, "would fit"]):
    try:
        recorder.invoke(process, "write", value, None)
    except RecordError as error:
        print(error)
recorder.nemesis("invoke", "kill", {"action": "heal"})
"""


def test_a_full_disk_stops_clients_but_no_heal_and_leaves_whole_lines(tmp_path):
    said = subprocess.check_output([sys.executable, "-c", FILLS], cwd=tmp_path, text=True).splitlines()
    assert [line.partition(":")[0] for line in said] == ["history.jsonl cannot be written"] * 2
    assert [op.value for op in read_ops(tmp_path / "history.jsonl")] == ["fits"]
