import asyncio

import pytest

from crosswind._polling import until


@pytest.mark.parametrize("is_async", [False, True])
def test_it_returns_the_first_answer_that_is_done_or_else_the_last(is_async):
    answers = iter(range(10))

    async def ask_async():
        return next(answers)

    ask = ask_async if is_async else answers.__next__
    assert asyncio.run(until(ask, 60, 0, what="one")) == 1
    assert asyncio.run(until(ask, 60, 0, lambda answer: answer > 4, what="five")) == 5
    assert asyncio.run(until(ask, 0, 60, lambda answer: False, what="nothing")) == 6
