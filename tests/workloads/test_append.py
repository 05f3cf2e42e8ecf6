from __future__ import annotations

from collections import Counter
from random import Random

from crosswind.system.orchestrator.client import Answer
from crosswind.workloads.append import APPENDS_A_LIST, LIVE_LISTS, Lists
from tests.workloads.test_register import outcome


def test_one_seed_one_load() -> None:
    def draws(seed: int) -> list[object]:
        workload = Lists()
        rng = Random(seed)
        return [workload.draw(rng) for _ in range(500)]

    assert draws(7) == draws(7)
    assert draws(7) != draws(8)


def test_a_share_of_appends_of_unique_elements_to_a_few_short_lists() -> None:
    workload = Lists()
    rng = Random(7)
    ops = [workload.draw(rng) for _ in range(5000)]
    appends = [value for f, value in ops if f == "append"]
    elements = [element for _, element in appends]
    assert 0.55 < len(appends) / len(ops) < 0.65
    assert elements == list(range(1, len(elements) + 1))
    assert all(type(element) is int for element in elements)
    assert max(Counter(key for key, _ in appends).values()) == APPENDS_A_LIST
    assert {value[0] for _, value in ops[:100]} == {"k0", "k1", "k2", "k3"}
    for at in range(0, 5000, 50):
        assert len({value[0] for _, value in ops[at : at + 50]}) <= LIVE_LISTS + 2
    assert all(value[1] is None for f, value in ops if f == "read")


def test_final_reads_cover_every_list_ever_written() -> None:
    """After any number of operations, so that the newest list is among them."""
    workload = Lists()
    rng = Random(7)
    written: dict[str, None] = {}
    for _ in range(1500):
        f, (key, _) = workload.draw(rng)
        if f == "append":
            written[key] = None
        assert workload.final_reads() == [("read", [key, None]) for key in written]
    assert len(written) > LIVE_LISTS


def test_what_was_never_written_stays_as_it_was_read() -> None:
    items = ("x", "", "012", "1_0", " 7", "7")
    seen = outcome(Lists(), "read", ["k0", None], lambda _: Answer("n", 5, items=items))
    assert seen == ("ok", ["k0", [*items[:-1], 7]])


def test_who_only_reads_draws_reads() -> None:
    workload = Lists()
    rng = Random(3)
    assert {workload.draw(rng, reads_only=True)[0] for _ in range(200)} == {"read"}
    assert workload.final_reads() == []
