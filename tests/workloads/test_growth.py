"""Workloads grow in step with the run."""

import asyncio
from random import Random

from crosswind.workloads.answers import many, number
from crosswind.workloads.compact import Numbers
from crosswind.workloads.set import Sets


class Store(list):
    async def add(self, element):
        self.append(element)

    async def members(self):
        return self


def test_reads_of_a_set_thin_out_but_go_on():
    async def sizes(operations):
        workload = Sets()
        rng = Random(1)
        store = Store()
        drawn = (workload.draw(rng, reads_only=n % 4 == 3) for n in range(operations))
        answers = [await workload.call(store, *operation) for operation in drawn]
        assert workload.is_complete(store)
        assert not workload.is_complete(store[1:])
        return [len(answer) for answer in answers if isinstance(answer, list)]

    short = asyncio.run(sizes(2000))
    long = asyncio.run(sizes(20_000))
    assert sum(long) < 10 * sum(short)
    assert long[-1] > 18_000


def test_numbers_behave_as_a_set():
    rng = Random(2)
    for _ in range(300):
        numbers = Numbers()
        added = rng.choices(range(6), k=rng.randrange(4))
        for element in added:
            numbers.add(element)
        others = rng.sample([*range(-2, 8), "1", None], 8)
        assert (list(numbers), len(numbers)) == (sorted(set(added)), len(set(added)))
        assert numbers.issubset(others) == set(added).issubset(others)


def test_a_list_is_converted_as_each_of_its_values():
    values = [1, True, 2.0, None, "3", "-3", "03", " 3", "1_0", "x", b"4", b"04", b"\xff"]
    for pair in ([a, b] for a in values for b in values):
        assert repr(many("members", pair)) == repr([number(value) for value in pair])
