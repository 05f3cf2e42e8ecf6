"""Which conditions of a finding the hunt finds needless, and how many runs it spends on that."""

import pytest

from crosswind.harness.hunt.follow_up import REPEATS, follow_up
from crosswind.nemesis.nemesis import Step
from crosswind.nemesis.schedule import to_json
from crosswind.reports.hunt.groups import Case
from crosswind.reports.hunt.journal import Attempt, Failure, Mix, Options, Outcome
from crosswind.reports.hunt.names import Name, harms
from tests.harness.hunt.test_hunt import STORE, any_machine  # noqa: F401

POINT = {"phase": "load", "point": "after write log", "nodes": "node-2", "harm": "power", "torn": False}
FAULTS = [
    ("pause", "one", {}),
    ("stop", "one", {}),
    ("latency", "all", {"extra_ms": 400, "jitter_ms": 0}),
    ("crash-point-power", "all", POINT),
    ("kill", "all", {"lose_unsynced": False}),
]


def followed(fails, blamed, **given):
    """Return a case after all its runs. fails: (the kinds of fault, the mix) -> whether a run fails"""

    def outcome(attempt, steps):
        kinds = {step["nemesis"] for step in steps}
        if attempt.number > 1 and not fails(kinds, attempt.mix):
            return Outcome(attempt, "yes")
        name = Name(
            "lost-write", harms(kinds) or ("none",), "after-write-log" if "crash-point-power" in kinds else ""
        )
        return Outcome(attempt, "no", failure=Failure(name, "", "", "", steps, blamed, "set"))

    steps = [
        Step(number, 5 * number + at_s, nemesis, action, target, {"pick": 0.5, **options})
        for number, (nemesis, target, options) in enumerate(FAULTS)
        for at_s, action in ((1, "inject"), (2, "heal"))
    ]
    mix = Mix(
        "register+set", tuple(fault[0] for fault in FAULTS), 3, 1, 25, back_to_back=True, keys=1, quiet_s=5
    )
    case = Case(outcome(Attempt(1, mix), to_json(steps)))
    while attempt := follow_up(Options(STORE, 1, **given), case, len(case.follow_ups) + 2):
        case.follow_ups.append(outcome(attempt, attempt.schedule))
    return case


@pytest.mark.slow
@pytest.mark.parametrize("blamed", [0, 3, 4])
@pytest.mark.parametrize(
    ("needs", "name"),
    [
        ([{"pause"}], "pause"),
        ([{"stop"}, {"kill"}], "kill+stop"),
        ([{"crash-point-power", "power-off"}], "power-off"),
        ([{"crash-point-power"}], "power-off/after-write-log"),
    ],
)
def test_a_name_has_only_what_the_failure_needs(needs, name, blamed):
    case = followed(lambda kinds, mix: all(kinds & any_of for any_of in needs), blamed)
    smallest = case.smallest.attempt.mix
    assert str(case.failure.name) == f"lost-write/{name}"
    assert (smallest.workload, smallest.shapes) == ("set", ())


@pytest.mark.slow
@pytest.mark.parametrize("blamed", [0, 3, 4])
def test_a_failure_that_needs_no_fault_is_found_beside_the_original(blamed):
    case = followed(lambda *_: True, blamed)
    assert case.failure.faults == 1
    assert case.fault_free_names == ["lost-write/none"]


def test_a_shape_and_a_second_workload_stay_if_they_are_needed():
    smallest = followed(lambda _, mix: mix.quiet_s and len(mix.workloads) == 2, 4).smallest.attempt.mix
    assert str(smallest) == "register+set, kill, 3 nodes, quiet time"


def test_a_failure_that_never_comes_back_gets_one_guess_and_its_repeats():
    purposes = [it.attempt.purpose for it in followed(lambda *_: False, 4).follow_ups]
    assert purposes == ["shrink", *["repeat"] * REPEATS]


def test_a_repeat_allows_each_fault_a_slow_failover(tmp_path):
    store = "class Slow:\n    ports, failover_s = {'a': 1}, 10\n    def start(self, node, nodes): ...\n"
    client = (
        "    class Client:\n        def __init__(self, node, nodes): ...\n        def add(self, it): ...\n"
    )
    (tmp_path / "slow.py").write_text(store + client + "        def members(self): ...\n")
    steps = [
        Step(0, at_s, "pause", action, "one", {"pick": 0.5})
        for at_s, action in ((1, "inject"), (1.1, "heal"))
    ]
    failure = Failure(Name("lost-write", ("pause",), ""), "", "", "", to_json(steps), 0, "set")
    case = Case(
        Outcome(Attempt(1, Mix("set", ("pause",), 3, 1, 60, back_to_back=True)), "no", failure=failure)
    )
    attempt = follow_up(Options(str(tmp_path / "slow.py"), 1), case, 2)
    assert (attempt.purpose, attempt.times) == ("repeat", 4)


def test_an_included_fault_is_the_first_to_be_tried_alone():
    case = followed(lambda kinds, _: "stop" in kinds, 4, include=("stop",))
    assert case.follow_ups[0].attempt.mix.nemeses == ("stop",)
