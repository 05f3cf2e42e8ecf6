"""`explore` reaches every outcome of a generated program that the interpreter lists, and no other."""

import pytest

from tests.truth import interpreter, judged
from tests.truth.compare import compare_seed, compare_seeds, shared_servers, summary
from tests.truth.programs import Program

pytestmark = pytest.mark.usefixtures("sampled_last_round")


@pytest.fixture(scope="module")
def servers():
    with shared_servers() as addresses:
        yield addresses


def data(outcomes):
    return {it.rpartition(" | ")[2] for it in outcomes}


def test_the_interpreter_knows_what_a_retry_does():
    source = "def A(db):\n    try:\n        db.add('x', 1)\n    except Reset:\n        db.add('x', 1)\n"
    assert data(interpreter.required(Program(source, faults=("lose-request",)))) == {"x=1"}
    assert data(interpreter.required(Program(source, faults=("lose-reply",)))) == {"x=1", "x=2"}
    assert data(interpreter.required(Program(source, faults=("close",)))) == {"x=1", "no data"}
    assert data(interpreter.required(Program(source, faults=("lose-request",), depth=2))) == {
        "x=1",
        "no data",
    }


@pytest.mark.parametrize(("read", "totals"), [("get", {"x=1", "x=2"}), ("get_for_update", {"x=2"})])
def test_the_interpreter_knows_a_lost_update(read, totals):
    body = f"(db):\n    with db.transaction():\n        db.set('x', db.{read}('x') + 1)\n"
    program = Program(f"def A{body}def B{body}", "postgres", switches=1)
    assert data(interpreter.required(program)) == data(interpreter.possible(program)) == totals


# Quick programs of several families.
@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, 16, 33, 56, 86, 91, 93, 94, 99, 120])
def test_a_generated_program(servers, seed):
    comparison = compare_seed(seed, servers)
    assert not comparison.problems, str(comparison)


@pytest.mark.long
@pytest.mark.parametrize("seed", [1, 33, 91, 99, 117, 120])
def test_a_generated_program_with_three_jobs(servers, seed):
    comparison = compare_seed(seed, servers, jobs=3)
    assert not comparison.problems, str(comparison)


@pytest.mark.parametrize(
    "seed",
    [pytest.param(seed, marks=pytest.mark.slow if seed < 4 else pytest.mark.long) for seed in range(24)],
)
def test_the_stores_find_what_is_wrong_with_a_generated_program_and_nothing_else(seed):
    program = judged.generate(seed)
    wrong = judged.truth(program)
    found, result = judged.judged(program)
    assert judged.agree(wrong, found), f"{program}\nwrong: {wrong}, found: {found}"
    assert not result.unconfirmed


def test_the_judged_programs_have_each_defect_and_sound_twins():
    truths = {(seed % 2, *judged.truth(judged.generate(seed))) for seed in range(24)}
    assert truths == {(0,), (0, "state"), (0, "replies"), (1,), (1, "acknowledged")}


@pytest.mark.long
def test_300_programs(servers):
    comparisons = list(compare_seeds(range(300), servers, processes=4))
    print(summary(comparisons))
    if disagreements := [str(comparison) for comparison in comparisons if comparison.problems]:
        pytest.fail("\n\n".join([summary(comparisons), *disagreements]), pytrace=False)
    assert sum(bool(comparison.gaps) for comparison in comparisons) <= 30, (
        "more than a tenth have used an excuse"
    )
