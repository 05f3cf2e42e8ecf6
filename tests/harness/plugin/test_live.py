"""The line that shows a run's progress."""

from __future__ import annotations

import os
import termios
import time
from collections.abc import Callable
from io import StringIO
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from crosswind.harness.clients.recorder import Recorder
from crosswind.harness.planning.plan import Plan
from crosswind.harness.plugin.live import Board, Publisher, Tally, abreast, describe
from crosswind.harness.status_line import CLEAR
from crosswind.harness.trial import Progress


def watching(status):
    return SimpleNamespace(status=status, saw_leader=any(it["role"] == "leader" for it in status.values()))


def progress() -> Progress:
    plan = Plan("append", ("pause",), 7)
    recorder = Recorder()
    for process in range(3):
        recorder.invoke(process, "append", ["k", process], None)
    recorder.complete(0, "ok", "append", ["k", 0], "cp-aws-1", witness=3)
    recorder.complete(1, "info", "append", ["k", 1], "cp-aws-1", error="timed out")
    recorder.complete(2, "fail", "append", ["k", 2], "cp-aws-1", error="not the leader")
    watch = watching({"cp-gcp-1": {"role": "leader", "term": 4, "last_log_index": 9}})
    harm: Any = SimpleNamespace(now=["pause leader"])
    began_ns = time.monotonic_ns() - 12_000_000_000
    return Progress(plan, "load", began_ns, recorder, watch, harm, lambda: began_ns + 12_000_000_000)


def test_the_line_shows_time_operations_leader_and_faults() -> None:
    assert describe(progress()) == (
        "append-pause-local-s7 · 12s · load · cp-gcp-1@4 · fault: pause leader · "
        "3 op/s · ok 1 redirected 1 fail 0 info 1"
    )


def test_the_line_of_a_run_that_has_just_started() -> None:
    said = describe(Progress(Plan("append", ("none",), 7), began_ns=5, now_ns=lambda: 5))
    assert said == "append-none-local-s7 · 0s · start"


def test_the_line_has_only_the_leaders_that_a_system_has():
    now = progress()
    now.watch = watching({"a": {"role": "up", "term": 0}})
    assert " · load · fault: pause one · " in describe(now)
    now.watch = watching({"a": {"role": "leader", "term": 1}, "b": {"role": "leader", "term": 2}})
    assert " · a leads, b leads · fault: pause leader · " in describe(now)
    now.watch.status = {}
    assert " · no leader · " in describe(now)


def until(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.005)


@pytest.fixture
def quickly(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("crosswind.harness.plugin.live.TERMINAL_INTERVAL_S", 0.01)
    monkeypatch.setattr("crosswind.harness.plugin.live.PLAIN_INTERVAL_S", 0.01)


@pytest.mark.usefixtures("quickly")
def test_a_terminal_shows_one_changing_line_and_clears_it(tmp_path: Path) -> None:
    (tmp_path / "1.txt").write_text("first run")
    (tmp_path / "2.txt").write_text("second run")
    stream = StringIO()
    board = Board(tmp_path, stream, is_terminal=True)
    until(lambda: CLEAR + "first run  |  second run" in stream.getvalue())
    board.close()
    assert stream.getvalue().endswith(CLEAR)
    assert "\n" not in stream.getvalue()


@pytest.mark.usefixtures("quickly")
def test_the_line_is_as_wide_as_the_terminal_it_goes_to(tmp_path: Path) -> None:
    """Not as wide as stdout's, which pytest captures."""
    (tmp_path / "1.txt").write_text("x" * 300)
    ours, theirs = os.openpty()
    termios.tcsetwinsize(theirs, (24, 150))
    with os.fdopen(theirs, "w") as stream:
        board = Board(tmp_path, stream, is_terminal=True)
        shown = b""
        while "…" not in shown.decode(errors="ignore"):
            shown += os.read(ours, 4096)
        board.close()
    os.close(ours)
    assert len(shown.decode(errors="ignore").split("\x1b[2K")[1].rstrip("\r")) == 149


@pytest.mark.usefixtures("quickly")
def test_other_streams_get_a_line_for_each_run(tmp_path: Path) -> None:
    (tmp_path / "1.txt").write_text("first run")
    (tmp_path / "2.txt").write_text("second run")
    stream = StringIO()
    board = Board(tmp_path, stream, is_terminal=False)
    until(lambda: "\nfirst run\nsecond run\n" in stream.getvalue())
    board.close()
    assert "\x1b" not in stream.getvalue()


@pytest.mark.usefixtures("quickly")
def test_a_run_that_has_ended_is_not_shown(tmp_path: Path) -> None:
    publisher = Publisher(tmp_path)
    publisher.show(progress())
    assert [path.read_text()[:21] for path in tmp_path.glob("*.txt")] == ["append-pause-local-s7"]
    publisher.clear()
    publisher.clear()
    stream = StringIO()
    Board(tmp_path, stream, is_terminal=False).close()
    assert stream.getvalue() == ""


def test_several_runs_share_a_line() -> None:
    assert abreast(["one", "two"], 80) == "one  |  two"
    assert abreast(["a" * 90], 80) == "a" * 79 + "…"
    shared = abreast(["a" * 90, "b" * 90], 80)
    assert shared == "a" * 36 + "…  |  " + "b" * 36 + "…"


def test_a_narrow_terminal_shows_the_leader_and_the_faults() -> None:
    line = "append-kill-etcd-s1 · 11s · load · b@3 · fault: kill leader, pause leader · 45 op/s · ok 280 redirected 0"
    assert (
        abreast([line], 100)
        == "append-kill-etcd-s1 · 11s · load · b@3 · fault: kill leader, pause leader · 45 op/s"
    )
    assert abreast([line], 60) == "11s · load · b@3 · fault: kill leader, pause leader"
    assert abreast([line], 40) == "11s · load · b@3 · fault: kill leader, …"


@pytest.mark.usefixtures("quickly")
def test_many_tests_have_one_line_of_counts(tmp_path: Path) -> None:
    (tmp_path / "1.txt").write_text("first run")
    (tmp_path / "2.txt").write_text("second run")
    stream = StringIO()
    board = Board(tmp_path, stream, is_terminal=False, tally=Tally(total=55, done=12, failed=3))
    until(lambda: "\n12 of 55 tests done, 3 failed, 2 running\n" in stream.getvalue())
    board.close()
    assert "first run" not in stream.getvalue()
