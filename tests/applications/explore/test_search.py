"""How a search spends its time: the order of trials, early ends, grouped failures, and jobs."""

import contextlib
import os
import random
import signal
import subprocess
import sys
import time
from collections import Counter
from dataclasses import replace
from pathlib import Path

import psutil
import pytest

import crosswind
from crosswind.applications.explore.faults.points import Selection
from crosswind.applications.explore.faults.priority import likely_first
from crosswind.applications.explore.faults.recovery import after_the_fault
from crosswind.applications.explore.running import attempt, runner
from crosswind.applications.report import text
from crosswind.applications.report.page import write_report
from crosswind.applications.results.grouping import grouped_failures
from crosswind.applications.results.result import FAULTS, Exploration, Message, Outcome, Point, Trial
from crosswind.harness.defaults import SESSION
from crosswind.harness.errors import PlanError
from crosswind.reports.account import Account
from tests.applications.explore.test_explore import Store, opens_an_account, real, replies, retried, visit
from tests.applications.explore.test_explore_faults import explored

pytestmark = pytest.mark.usefixtures("sampled_last_round", "only_the_search")


@pytest.fixture(autouse=True)
def in_own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(runner, "PATIENCE_S", 0.3)


def exchange(number, name, **facts):
    request = Message(0, "worker", "db", "request", name, number, "redis", name == "PING", None)
    return [request, replace(request, side="reply", label=f"{name} -> ok", **facts)]


@pytest.mark.parametrize("seed", range(5))
def test_writes_come_first_and_each_name_before_any_gets_a_second_trial(seed):
    names = ["POLL", "POLL", "POLL", "PING", "GET", "GET", "INCR", "INCR"]
    random.Random(seed).shuffle(names)
    run = [it for at, name in enumerate(names) for it in exchange(at, name, harmless=name in ("POLL", "GET"))]
    planned = Selection("all", "", "", 9, "").plan([run], (), Account())
    ordered = likely_first(planned, run, {("worker", "db", "reply", "POLL -> ok")})
    assert Counter(ordered) == Counter(planned)
    assert [str(it) for it in ordered[:2]] == [
        f"lose-reply worker -> db: {it} -> ok" for it in ("INCR", "GET")
    ]
    assert {it.request for it in ordered[2:4]} == {"POLL", "PING"}
    assert ordered[4].request == "INCR"
    waits = [it.fault in ("hang", "late-reply") for it in ordered]
    assert waits == sorted(waits)


@pytest.mark.parametrize(
    ("only", "skip", "expected"),
    [("GET", "", ["GET"]), ("", "^hang.*SET", ["GET"]), ("GET -> ok$|then .*SET", "", ["GET", "SET"])],
)
def test_a_second_fault_obeys_only_and_skip(only, skip, expected):
    recovery = {
        Point("close", "worker", "db", "GET -> ok"): [(it, 1) for it in replies("GET -> ok", "SET -> ok")]
    }
    pairs = Selection("hang", only, skip, 9, "").pairs(recovery, (), Account())
    assert [pair.then.request for pair in pairs] == expected


def test_a_second_fault_spares_the_injected_error():
    request, error = exchange(1, "GET")
    run = [replace(request, fault="error-reply"), replace(error, label="GET -> error"), *exchange(2, "GET")]
    assert [it.label for it, _ in after_the_fault(run)] == ["GET", "GET -> ok"]


def test_failures_with_one_symptom_at_one_exchange_are_one_entry(tmp_path):
    result = Exploration("Shop", "order", False, "pytest", 1, False)
    for line, total in [
        ("lose-reply a -> db: INCR -> ok", 2),
        ("lose-reply a -> db: LPUSH -> ok", 2),
        ("crash a -> db: INCR -> ok", 0),
        ("close a -> db: INCR", 2),
    ]:
        result.record(Trial(Point.parse(line), Outcome.FAIL, error=f"{crosswind.new_key()} has {total}"))
    groups = [[it.point.fault for it in group] for group in grouped_failures(result)]
    assert groups == [["lose-reply", "close"], ["lose-reply"], ["crash"]]
    assert text.summary(result).count("\nFAIL") == 3
    assert "also  close" in text.summary(result)
    page = write_report(result, tmp_path).read_text()
    assert page.count('<section id="failure-') == 3
    assert page.count("CROSSWIND_TRIAL=") == 4


def test_a_failure_says_when_its_fault_struck_and_which_line_raised():
    trial = Trial(
        Point.parse("close a -> db: INCR"), Outcome.FAIL, error="twice", where="test_a.py:7: assert once"
    )
    row, where = text.lines_of([trial])
    assert row.endswith("INCR (before the request arrives)  [twice]")
    assert where.strip() == trial.where


@pytest.mark.parametrize("option", [{"jobs": 0}, {"jobs": "many"}, {"time_limit_s": 0}, {"fail_fast": "no"}])
def test_a_bad_limit_is_refused(option):
    with pytest.raises(PlanError, match=f"{next(iter(option))}=.*expected"):
        crosswind.explore(Store, visit, **option)


@real
def test_fail_fast_ends_at_the_first_failure_and_tries_the_write_first(monkeypatch):
    def scenario(app, key):
        retried(app, "GET", key)
        assert not retried(app, "INCR", key)

    monkeypatch.setitem(SESSION, "fail_fast", "yes")
    result = explored(Store, scenario, "lose-request,lose-reply")
    assert [trial.name for trial in result.trials] == ["lose-reply client -> db: INCR -> ok"]
    assert result.failures
    assert result.account.count(FAULTS).missed == 3
    assert "first failure" in result.gaps[0]


@real
def test_a_failure_is_confirmed_once_and_another_one_too():
    retries = Counter()
    clusters = set()

    def scenario(app, key):
        clusters.add(app.directory)
        for command in ("INCR", "DECR", "PERSIST", "DEL"):
            retries[command] += (was_retried := bool(retried(app, command, key)))
            if was_retried:
                raise AssertionError("gone" if command == "DEL" else "twice")

    result = explored(Store, scenario, "lose-request")
    assert sorted(retries.values()) == [1, 1, 2, 2]
    assert retries["DEL"] == 2
    assert len(clusters) <= 5
    assert len(result.failures) == 4
    assert [it.is_repeat for it in result.failed] == [False, False, True, True]
    assert text.summary(result).count("unconfirmed") == 2


@real
def test_the_time_limit_ends_a_trial_that_hangs():
    def scenario(app, key):
        retried(app, "SET", key, 1)

    result = explored(Store, scenario, "hang", time_limit_s=2, timeout_s=600)
    assert result.validity.value == "vacuous"
    assert not result.trials
    assert not result.complete
    assert "time_limit_s=2 was used up" in text.summary(result)


@real
@pytest.mark.parametrize("is_buggy", [False, True])
def test_a_search_that_is_cut_short_is_no_complete_pass_and_loses_no_failure(is_buggy):
    retries = []

    def scenario(app, key):
        for command in ("INCR", "DECR"):
            if retried(app, command, key):
                retries.append(command)
                if len(retries) == 2:
                    signal.raise_signal(signal.SIGUSR1)  # as the time limit does
                assert not is_buggy

    result = explored(Store, scenario, "lose-reply", time_limit_s=600)
    assert [trial.outcome for trial in result.trials] == ["FLAKY" if is_buggy else "ok"]
    assert result.validity.value == ("unknown" if is_buggy else "yes")
    assert not result.complete
    assert ("before it could confirm" if is_buggy else "1 of 2 faults") in text.headline(result)


@real
def test_three_jobs_give_the_result_of_one(tmp_path):
    def scenario(app, key):
        (tmp_path / f"{os.getpid()}.pid").touch()
        visit(app, key)

    one, three = (explored(Store, scenario, "lose-request,lose-reply", jobs=it) for it in (1, 3))
    assert [(trial.name, trial.outcome) for trial in three.trials] == [
        (trial.name, trial.outcome) for trial in one.trials
    ]
    assert three.complete
    assert len(three.failures) == 1
    assert not three.warnings
    forks = {int(it.stem) for it in tmp_path.glob("*.pid")} - {os.getpid()}
    assert len(forks) == 3
    assert not any(map(psutil.pid_exists, forks))


@real
@pytest.mark.long
def test_a_job_can_begin_with_a_trial_of_the_first_run():
    result = explored(Store, opens_an_account, "lose-reply", jobs=2)
    assert [failure.point.first_run for failure in result.failures] == [True]
    assert not result.warnings


@real
@pytest.mark.parametrize(
    ("trouble", "outcome", "complete"),
    [(TimeoutError, "ok", False), (AssertionError, "FLAKY", True), (None, "ok", True)],
)
def test_what_goes_wrong_only_in_a_job_is_no_failure(trouble, outcome, complete):
    explorer = os.getpid()

    def scenario(app, key):
        if retried(app, "SET", key, 1) and os.getpid() != explorer:
            if trouble:
                raise trouble("no answer")
            os._exit(1)

    result = explored(Store, scenario, "lose-request", jobs=2)
    assert ([trial.outcome for trial in result.trials], result.complete) == ([outcome], complete)
    assert bool(result.warnings) == (trouble is None)


@real
@pytest.mark.parametrize(("stalls", "outcome"), [(1, "ok"), (9, "FLAKY")])
def test_a_deadline_that_a_stall_has_broken_is_no_failure(monkeypatch, stalls, outcome):
    left = list(range(stalls))

    @contextlib.contextmanager
    def stalling():
        yield ([2.0] if left else [])

    def scenario(app, key):
        if retried(app, "SET", key, 1) and left:
            left.pop()
            raise crosswind.NotInTime("too late")

    monkeypatch.setattr(attempt, "stalls", stalling)
    [trial] = explored(Store, scenario, "lose-request").trials
    assert trial.outcome == outcome
    assert "stalled for 2.0 s" in trial.notes[-1]


STUCK = """
import os, pathlib, time
import crosswind
from tests.applications.explore.test_explore import Store, retried

def scenario(app, key):
    if retried(app, "SET", key, 1):
        pathlib.Path(f"{os.getpid()}.stuck").write_text(str(app.directory))
        time.sleep(600)

def test_stuck():
    crosswind.explore(Store, scenario, "lose-request,lose-reply", watch_s=0.01, jobs=2)
"""


def until(condition):
    deadline_s = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline_s
        time.sleep(0.05)


def is_alive(process):
    with contextlib.suppress(psutil.NoSuchProcess):
        return process.is_running() and process.status() != psutil.STATUS_ZOMBIE
    return False


@real
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_nothing_is_left_after_a_signal_and_ctrl_c_prints_the_summary(tmp_path, number):
    Path("test_stuck.py").write_text(STUCK)
    environment = os.environ | {"PYTHONPATH": str(Path(__file__).parents[3])}
    command = [sys.executable, "-m", "pytest", "test_stuck.py"]
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True) as process:
        try:
            until(lambda: sum(bool(it.read_text()) for it in tmp_path.glob("*.stuck")) == 2)
            started = psutil.Process(process.pid).children(recursive=True)
        finally:
            process.send_signal(number)
        said = process.communicate()[0]
    directories = [Path(it.read_text()) for it in tmp_path.glob("*.stuck")]
    until(
        lambda: not any(map(is_alive, started)) and not any(directory.exists() for directory in directories)
    )
    if number == signal.SIGINT:
        assert "interrupted after 0 of 2 faults" in said
        assert Path(said.partition("Report: ")[2].splitlines()[0]).is_file()


@pytest.mark.slow
def test_an_interrupted_job_never_returns_into_the_test():
    program = """
import os
from crosswind.applications.explore.search import jobs

def interrupted(*_):
    raise KeyboardInterrupt

jobs._serve = interrupted
try:
    jobs.Jobs(None).start(2)
    os.wait(), os.wait()
finally:
    print("cleanup")
"""
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "cleanup\n"
