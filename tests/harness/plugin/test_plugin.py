"""The pytest plugin as seen from its command line: which runs it adds, and what it says about bad options.

Most tests run nothing: `--collect-only` lists the runs.
"""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from crosswind.checkers.verdict import Validity, Verdict
from crosswind.clusters.errors import ClusterError
from crosswind.harness.planning.plan import Plan
from crosswind.harness.plugin import items
from crosswind.harness.plugin.options import plans
from crosswind.harness.run import Result
from crosswind.nemesis import NEMESES
from crosswind.reports.stored.record import RecordError
from crosswind.workloads import WORKLOADS

pytestmark = pytest.mark.slow

Says = tuple[int, str]
QUICK = ("--cluster=sim", "--workload=append", "--nemesis=none", "--time-limit=3", "--seed=7")


class CommandLine:
    """pytest in a project that has a test of its own and Crosswind installed."""

    def __init__(self, pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> None:
        self._pytester = pytester
        self._monkeypatch = monkeypatch
        pytester.makeini("[pytest]\ntestpaths = tests\n")
        tests = pytester.mkdir("tests")
        (tests / "test_other.py").write_text("def test_other(): pass\n")

    def __call__(self, *args: str, **variables: str) -> Says:
        with self._monkeypatch.context() as patch:
            _forget_options(patch)
            for name, value in variables.items():
                patch.setenv(name, value)
            done = self._pytester.runpytest_inprocess("--collect-only", "-q", "-p", "no:cacheprovider", *args)
        return int(done.ret), done.stdout.str() + done.stderr.str()


def _forget_options(patch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.startswith("CROSSWIND_")]:
        patch.delenv(name)


@pytest.fixture
def pytest_says(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> CommandLine:
    return CommandLine(pytester, monkeypatch)


def runs(text: str) -> list[str]:
    return [line.removeprefix("crosswind::") for line in text.splitlines() if line.startswith("crosswind::")]


def test_a_workload_and_a_nemesis_are_one_run_and_no_other_test(pytest_says: CommandLine) -> None:
    code, text = pytest_says("--workload=append", "--nemesis=partition", "--seed=7")
    assert code == 0, text
    assert runs(text) == ["append-partition-local-s7"]
    assert "test_other" not in text


def test_a_planted_bug_by_its_id(pytest_says: CommandLine) -> None:
    code, text = pytest_says("--workload=append", "--nemesis=kill", "--mutant=c01", "--seed=7")
    assert code == 0, text
    assert runs(text) == ["append-kill-local-s7-figure-eight"]


def test_commas_and_repeats(pytest_says: CommandLine) -> None:
    """A comma between nemeses puts them into one run; everything else makes more runs."""
    flags = ("--workload=append,register", "--nemesis=partition,pause", "--nemesis=kill", "--seed=1,2")
    code, text = pytest_says(*flags)
    assert code == 0, text
    assert runs(text) == [
        f"{workload}-{nemesis}-local-s{seed}"
        for seed in (1, 2)
        for workload in ("append", "register")
        for nemesis in ("partition+pause", "kill")
    ]


@pytest.mark.parametrize(
    ("spellings", "field", "values"),
    [
        (
            "--time-limit=30 --time-limit=30. --time-limit=3e1 --time-limit=30s --time-limit=.5m",
            "time_limit_s",
            [30],
        ),
        ("--time-limit=20,10m", "time_limit_s", [20, 600]),
        (
            "--consistency=causal --consistency-model=causal --consistency-models=causal",
            "consistency",
            ["causal"],
        ),
        ("--consistency=causal,serializable", "consistency", ["causal", "serializable"]),
        (
            "--consistency-model=causal,serializable --consistency-models=causal,serializable",
            "consistency",
            ["causal,serializable"],
        ),
    ],
)
def test_spellings_give_the_same_plans(pytester, spellings, field, values):
    pytester.makepyfile(
        store="class Store:\n ports = {'db': 1}\n def start(self, node, nodes): ...\n"
        " class Client:\n  def txn(self, steps): ..."
    )
    for word in spellings.split():
        config = pytester.parseconfig("--system=store.py", "--workload=txn", "--nemesis=kill", word)
        assert [getattr(plan, field) for plan in plans(config, 1)] == values, word


def test_the_help_names_all_workloads_and_faults(pytest_says):
    ours = "".join(pytest_says("--help")[1].partition("Crosswind: runs")[2].split())
    assert ",".join(WORKLOADS) in ours
    assert ",".join(NEMESES) in ours


def test_command_line_over_environment_over_ini(pytest_says: CommandLine) -> None:
    ini = ("-o", "crosswind_seed=1", "-o", "crosswind_workload=register")
    assert runs(pytest_says("--nemesis=kill", *ini)[1]) == ["register-kill-local-s1"]
    assert runs(pytest_says("--nemesis=kill", *ini, CROSSWIND_SEED="2")[1]) == ["register-kill-local-s2"]
    by_flag = pytest_says("--nemesis=kill", "--seed=3", *ini, CROSSWIND_SEED="2")
    assert runs(by_flag[1]) == ["register-kill-local-s3"]


def test_a_project_without_runs_notices_nothing(pytest_says: CommandLine) -> None:
    """Neither without flags, nor with flags that only tune runs, nor with a marker `nemesis` of its own."""
    for args in ((), ("--seed=4",), ("-m", "nemesis", "-o", "markers=nemesis: the project's own")):
        _, text = pytest_says(*args)
        assert runs(text) == [], text
        assert "crosswind: seed" not in text
        assert ("test_other" in text) is ("-m" not in args)


def test_the_plugin_imports_nothing_heavy_until_a_run_is_asked_for() -> None:
    code = (
        "import sys, pytest; known = set(sys.modules); import crosswind.harness.plugin;"
        "print(*sorted({name.split('.')[0] for name in set(sys.modules) - known}))"
    )
    said = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout
    assert not {"grpc", "aiohttp", "numpy", "jinja2", "docker", "boto3", "asyncio"} & set(said.split()), said


def test_a_project_keeps_its_own_flags(pytester: pytest.Pytester, pytest_says: CommandLine) -> None:
    """Ours are then called --crosswind-NAME, also in the command that repeats a run."""
    pytester.makeconftest("def pytest_addoption(parser):\n    parser.addoption('--seed')\n")
    code, text = pytest_says("--seed=theirs")
    assert code == 0, text
    assert "test_other" in text
    code, text = pytest_says("--workload=append", "--nemesis=kill", "--seed=theirs", "--crosswind-seed=7")
    assert code == 0, text
    assert runs(text) == ["append-kill-local-s7"]
    assert (
        Plan("append", ("kill",), 7).command == "pytest --workload=append --nemesis=kill --crosswind-seed=7"
    )


def test_lf_repeats_the_runs_that_failed(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> None:
    _forget_options(monkeypatch)
    pytester.makepyfile("def test_other(): pass\n")
    broken = (
        "--workload=append",
        "--nemesis=none",
        "--cluster=sim",
        "--time-limit=3",
        "--rate=0.1",
        "--seed=7",
    )
    pytester.runpytest_inprocess(*broken).assert_outcomes(failed=1)
    again = pytester.runpytest_inprocess("--lf")
    again.assert_outcomes(failed=1)
    again.stdout.fnmatch_lines(["FAILED crosswind::append-none-simulator-s7*"])


def test_xdist_s_workers_share_the_drawn_seed(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    _forget_options(monkeypatch)
    flags = [flag for flag in QUICK if not flag.startswith(("--seed", "--workload"))]
    done = pytester.runpytest_subprocess("--workload=append,register", *flags, "-n", "2")
    done.assert_outcomes(passed=2)
    seeds = {line.split()[0].split("-s")[-1] for line in done.outlines if "PASS " in line}
    assert len(seeds) == 1
    assert f"crosswind: seed {seeds.pop()};" in done.stdout.str()


@pytest.mark.parametrize(
    ("args", "says"),
    [
        (("--workload=apend",), "ERROR: --workload=apend: no such workload; there are: append, register"),
        (
            ("--nemesis=partition,,kill",),
            "ERROR: --nemesis=partition,,kill: expected comma-separated names or numbers",
        ),
        (("--nemesis=kill", "--seed=x"), "ERROR: --seed=x: 'x': expected a whole number"),
        (
            ("--nemesis=kill", "--nodes=2"),
            "ERROR: --nodes=2 --cluster=local: the control plane of this cluster has 1 or 3 or 5",
        ),
        (
            ("--nemesis=kill", "--time-limit=9d"),
            "ERROR: --time-limit=9d: '9d' is not valid; expected a time such as 30s",
        ),
        (("--cluster=dcoker",), "ERROR: --cluster=dcoker: no such cluster; there are: local, docker"),
    ],
)
def test_bad_options_get_one_line(pytest_says: CommandLine, args: tuple[str, ...], says: str) -> None:
    code, text = pytest_says(*args)
    assert code == 4, text
    assert any(line.startswith(says) for line in text.splitlines()), text
    assert "Traceback" not in text


@pytest.mark.parametrize("validity", Validity)
def test_only_yes_passes(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch, validity: Validity
) -> None:
    _forget_options(monkeypatch)
    counts = {"ok": 0, "fail": 0, "info": 0}
    plan = Plan("append", ("none",), 7)
    result = Result(plan, pytester.path, validity, (), counts, leader_changes=0, duration_s=0.0)
    monkeypatch.setattr(items, "run_plan", lambda *_: result)
    monkeypatch.setattr(items, "failure", lambda path: "FAIL  the reason\nand more")
    done = pytester.runpytest_inprocess(*QUICK)
    done.assert_outcomes(**{"passed" if validity is Validity.YES else "failed": 1})
    if validity is not Validity.YES:
        done.stdout.fnmatch_lines(["FAILED crosswind::* - the reason*"])


@pytest.mark.parametrize("error", [ClusterError("it has failed"), RecordError("it has failed")])
def test_a_cluster_or_a_disk_that_fails_is_one_clear_line(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch, error: Exception
) -> None:
    def fail(*_: object) -> None:
        __tracebackhide__ = True
        raise error from None

    _forget_options(monkeypatch)
    monkeypatch.setattr(items, "run_plan", fail)
    done = pytester.runpytest_inprocess(*QUICK)
    done.assert_outcomes(failed=1)
    lines = done.outlines
    begins = next(at for at, line in enumerate(lines) if line.startswith("____"))
    assert lines[begins + 1].endswith("it has failed")
    assert lines[begins + 2].startswith("====")


def test_the_summary_names_an_error_in_the_users_code(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object) -> None:
        raise KeyError("valeu")

    _forget_options(monkeypatch)
    monkeypatch.setattr(items, "run_plan", fail)
    pytester.runpytest_inprocess(*QUICK).stdout.fnmatch_lines(["FAILED crosswind::* - KeyError('valeu')"])


@pytest.mark.parametrize("is_saved", [False, True])
def test_an_interrupted_run_names_no_report_of_an_earlier_run(pytester, monkeypatch, is_saved):
    _forget_options(monkeypatch)
    latest = pytester.path / "reports/runs/latest"
    latest.parent.mkdir(parents=True)
    latest.symlink_to("earlier")

    def interrupted(*_):
        if is_saved:
            latest.unlink()
            latest.symlink_to("interrupted")
        raise KeyboardInterrupt

    monkeypatch.setattr(items, "run_plan", interrupted)
    done = pytester.runpytest_inprocess(*QUICK, no_reraise_ctrlc=True)
    assert done.ret == pytest.ExitCode.INTERRUPTED
    assert ("latest/report.html" in done.stdout.str()) == is_saved


def test_an_expression_with_the_marker_selects_our_tests_and_the_projects(pytest_says):
    _, text = pytest_says("-m", "nemesis or not slow")
    assert runs(text) != []
    assert "test_other" in text
    assert runs(pytest_says("-m", "not nemesis")[1]) == []


def test_a_project_with_a_class_and_a_marker_of_its_own_gets_a_note(pytest_says):
    settings = ("-o", "markers=nemesis: its own", "-o", "crosswind_system=store.py")
    assert "add --system=store.py" in pytest_says("-v", "-m", "nemesis or not slow", *settings)[1]


def test_a_pass_after_a_stall_shows_the_first_run(pytester, monkeypatch):
    _forget_options(monkeypatch)
    stall = Verdict("recovery", Validity.UNKNOWN, "no write for 25 s", evidence={"host_too_slow": True})
    verdicts = iter([stall, Verdict("recovery", Validity.YES, "fine")])
    monkeypatch.setattr("crosswind.harness.run.judge", lambda run, crash: [next(verdicts)])
    done = pytester.runpytest_inprocess(*QUICK)
    done.assert_outcomes(passed=1)

    folder = pytester.path / "reports/runs"
    last = (folder / "latest").resolve()
    (first,) = set(folder.glob("*-s7*")) - {last}
    done.stdout.fnmatch_lines(
        ["append-none-* PASS[*] *", "*was UNKNOWN: no write for 25 s", f"*/{first.name}/*"]
    )
    for page in (folder / "index.html", last / "report.html"):
        for text in ("PASS*", "no write for 25 s", f"{first.name}/report.html"):
            assert text in page.read_text()
