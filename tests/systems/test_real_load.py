"""A real load that is stopped early, or whose clients run in other processes."""

import sys
from pathlib import Path

import pytest

from crosswind.checkers.history import History
from crosswind.checkers.judging import judge
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.clock import HostClock
from crosswind.harness.planning.plan import Plan
from crosswind.harness.trial import Trial

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(sys.platform != "linux", reason="a user's own system needs Linux"),
]

SERVICE = Path(__file__).with_name("service.py")
VARIANTS = """
import os, runpy
Service = runpy.run_path({service!r})["Service"]

class Refused(Exception):
    def __init__(self, *, code):
        super().__init__(f"code {{code}}")

class Moody(Service):
    failed = (Refused,)

    class Client(Service.Client):
        async def new_id(self):
            number = self.ask("new_id")
            if number % 10 == 8:
                raise Refused(code=7)
            if number % 10 == 9:
                raise ConnectionResetError("lost")
            return (part for part in (os.getpid(), number))

class Dying(Service):
    failed = (Exception,)

    class Client(Service.Client):
        def new_id(self):
            return os._exit(1)
"""


def trial_until(enough, folder, workload, system, nemesis="none", **options):
    plan = Plan(
        workload, (nemesis,), 1, system=system, nodes=1, time_limit_s=600, network="proxies", **options
    )
    trial = Trial(plan, HostClock(), lambda progress: enough(progress) and trial.stop("enough"))
    trial.run_on_this_host(folder / "nodes")
    return trial


def busy(progress):
    return progress.recorder.counts["ok"] > 100


@pytest.fixture
def variants(tmp_path):
    (tmp_path / "variants.py").write_text(VARIANTS.format(service=str(SERVICE)))
    return tmp_path / "variants.py"


def test_a_trial_that_is_stopped_in_a_fault_heals_and_reads(tmp_path):
    trial = trial_until(lambda now: now.harm and now.harm.now, tmp_path, "register", str(SERVICE), "pause")
    facts = trial.facts
    faults = list(History(trial.recorder.ops).faults())
    assert (facts["stopped_early"], facts["still_harmed"], facts["recovered"]) == ("enough", [], True)
    assert faults[-1].healed_ns is not None
    assert facts["final_reads"]["answered"] == facts["final_reads"]["wanted"] > 0


@pytest.mark.parametrize(("name", "verdict"), [("Service", "yes"), ("Buggy", "no")])
def test_client_processes_give_one_history_with_the_same_verdict(name, verdict, tmp_path):
    trial = trial_until(busy, tmp_path, "counter", f"{SERVICE}:{name}", rate=1000, client_processes=2)
    assert judge(History(trial.recorder.ops), "counter-bounds").valid.name.lower() == verdict


def test_outcomes_come_back_from_client_processes_which_end_with_the_run(variants, tmp_path):
    trial = trial_until(busy, tmp_path, "unique-ids", f"{variants}:Moody", rate=1000, client_processes=2)
    ops = trial.recorder.ops
    assert {(op.type, op.error) for op in ops} >= {("fail", "Refused: code 7"), ("info", "lost")}
    pids = {op.value[0] for op in ops if op.type == "ok"}
    assert [Path(f"/proc/{pid}").exists() for pid in pids] == [False, False]


def test_a_client_process_that_dies_ends_the_run(variants, tmp_path):
    with pytest.raises(ExceptionGroup) as raised:
        trial_until(busy, tmp_path, "unique-ids", f"{variants}:Dying", client_processes=1)
    assert raised.group_contains(ClusterError, match="a client process has ended")
