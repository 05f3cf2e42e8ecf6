"""Plans the default tests of a class with `raft`, with which its hunt begins. Most of them are scenarios.

A scenario always has a cluster of its own, because a broken rule leaves logs behind that would break further ones.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from msgspec.structs import replace

from crosswind.harness.hunt.planner.tally import Candidate, Tally
from crosswind.harness.hunt.planner.workloads import choose_workloads
from crosswind.reports.hunt.journal import Mix

# Raft's log is compared with the answers of these workloads, and a scenario can read exactly what it wrote.
_WORKLOADS = ("append", "register")


def default_test_mix(tally: Tally, rng: Random, candidates: Sequence[Candidate], max_s: float) -> Mix | None:
    """Return the next default test, or None if no further one is due and fits into the time."""
    tests = due_tests(tally, candidates, max_s)
    if not tests:
        return None
    mix = tests[0]
    return mix if tally.space.allows(mix) else _with_chosen_workload(tally, rng, mix)


def due_tests(tally: Tally, candidates: Sequence[Candidate], max_s: float) -> list[Mix]:
    """Return the default tests that still have to begin, in their order. A test gets at most one second try."""
    first_tests = []
    last_tests = []
    for test in tally.space.tests:
        (fault,) = test.nemeses
        if (fault, test.nodes) not in candidates or test.time_limit_s > max_s:
            continue
        is_scenario = tally.space.runs_alone(fault)
        tries = tally.uses[fault] if is_scenario else tally.test_runs[test.test]
        if tries == 0:
            first_tests.append(test)
        elif tries > 1:
            continue
        elif not is_scenario and test.test in tally.vacuous_tests:
            # Its faults were healed by the clock, perhaps while the system was stuck. Back to back, each lasts until a
            # write succeeds, or until the system has had `catch_up_s`.
            first_tests.append(replace(test, back_to_back=True, not_given=()))
        elif is_scenario and tally.is_due(fault) and not tally.runs_without_effect[fault]:
            # Something other than the system has spoiled the first try, such as a stall of the machine.
            last_tests.append(test)
    return first_tests + last_tests


def scenario_mix(tally: Tally, rng: Random, fault: str, nodes: int) -> Mix:
    """Return a drawn run of one scenario. Unlike the scenario's test, it has a workload and a seed of its own."""
    test = next(test for test in tally.space.tests if test.nemeses == (fault,))
    return _with_chosen_workload(
        tally, rng, replace(test, test="", nodes=nodes, seed=rng.randrange(1, 1_000_000))
    )


def _with_chosen_workload(tally: Tally, rng: Random, mix: Mix) -> Mix:
    workload = choose_workloads(tally, rng, mix.nemeses, mix.nodes, max_workloads=1, preferred=_WORKLOADS)
    return replace(mix, workload=workload)
