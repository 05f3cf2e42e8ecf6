"""Finds the races of docs/found/found.md and examples/races, and repeats each ten times. No twin may raise an alarm.

pip install -r tests/findings/requirements.txt
pytest -n 0 -s tests/findings/races.py -k oauth

RQ's race needs `pip install rq==1.10.1`. Its twin is the same scenario with the RQ of requirements.txt.
"""

import importlib.metadata
import sys
from pathlib import Path

import pytest
from race_cases import CASES, RQ_WORKER

import crosswind

sys.path.append(str(Path(__file__).parents[2] / "examples" / "races"))
coupon, cache, job, django, seats = (
    importlib.import_module(f"test_{name}") for name in ("coupon", "cache", "job", "django", "seats")
)

MOST_TRIALS = 30
REPLAYS = 10


class Servers(crosswind.System):
    roles = {"db": crosswind.Postgres(fsync="off"), "redis": crosswind.Redis()}


class Queue(crosswind.System):
    roles = {
        "redis": crosswind.Redis(),
        "worker": crosswind.Program([sys.executable, *RQ_WORKER, "redis://{redis}"], ready="Listening on"),
    }


class AsyncpgShop(coupon.Shop):
    def __init__(self, locks):
        super().__init__(locks)
        self.roles["api"] = crosswind.Program(
            "{python} -m coupons_asyncpg", port=8000, env=self.roles["api"].env
        )


# {name: (a function from `twin` to the system and its scenario, what the failure says)}
EXAMPLES = {
    "coupon": (lambda twin: (coupon.Shop(twin), coupon.redeem_twice), "'yes', 'yes'"),
    "asyncpg": (lambda twin: (AsyncpgShop(twin), coupon.redeem_twice), "'yes', 'yes'"),
    "cache": (
        lambda twin: (cache.Catalogue, cache.read_with_a_lock if twin else cache.read_during_a_change),
        "old price",
    ),
    "celery": (
        lambda twin: (job.Site, job.sign_up_and_then_enqueue if twin else job.sign_up),
        "no such user",
    ),
    "get_or_create": (lambda twin: (django.Blog(twin), django.tag_twice), "2 rows"),
    "node": (lambda twin: (seats.Theatre(twin), seats.book_twice), "'booked', 'booked'"),
}
ROWS = CASES | EXAMPLES


def case(name, *, twin):
    """Return a system and its scenario."""
    if name in EXAMPLES:
        return EXAMPLES[name][0](twin)
    if name == "rq" and (importlib.metadata.version("rq") == "1.10.1") == twin:
        pytest.skip("this needs the other version of RQ")

    def scenario(app, key):
        CASES[name][0](app, key, twin)

    return Queue if name == "rq" else Servers, scenario


@pytest.mark.parametrize("name", ROWS)
@pytest.mark.usefixtures("sampled_last_round")
def test_the_race_is_found_and_repeats(name):
    system, scenario = case(name, twin=False)
    said = ROWS[name][1]
    with pytest.raises(crosswind.ExplorationFailed, match=said) as found:
        crosswind.explore(system, scenario, "race", budget_s=180)
    result = found.value.result
    order = result.failures[0].order
    with crosswind.start(system) as app:
        with app.in_order():  # warms up
            scenario(app, crosswind.new_key())
        for _ in range(REPLAYS):
            with pytest.raises(AssertionError, match=said), app.in_order(order):
                scenario(app, crosswind.new_key())
    print(f"{name}: found in {len(result.trials)} trials; {order} failed {REPLAYS} times of {REPLAYS}")
    assert len(result.trials) <= MOST_TRIALS


@pytest.mark.parametrize("name", ROWS)
@pytest.mark.usefixtures("sampled_last_round")
def test_the_twin_passes(name):
    # Oscar's checkout has more than 150 orders, and a busy machine needs seconds for each.
    result = crosswind.explore(*case(name, twin=True), "race", switches=1, budget_s=900)
    assert result.complete
    print(f"{name}: the twin passed {len(result.trials)} trials")
