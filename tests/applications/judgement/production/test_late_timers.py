"""A timer that fires just after a race is no late work of that race."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from crosswind.harness.scripted.schedule import Trace
from crosswind.harness.scripted.together import InOrder

TIMER = "INSERT outbox"


@pytest.mark.parametrize(
    ("statements", "is_late_work"),
    [
        ([TIMER, "COMMIT"], False),
        (["COMMIT"], True),
        ([TIMER, "COMMIT", "COMMIT"], True),
        ([TIMER, "UPDATE orders", "COMMIT"], True),
    ],
)
def test_only_the_commit_of_a_timer_belongs_to_it(statements, is_late_work):
    reply = {"side": "reply", "source": "api-1", "target": "db", "routine": False, "harmless": False}
    log = [
        {**reply, "number": number, "label": f"{statement} -> ok", "statement": statement}
        for number, statement in enumerate(statements)
    ]
    order = Mock(roles={"api-1": "api"}, background={("api", TIMER)}, trace=Trace())
    order._traps.log = AsyncMock(return_value=log)
    asyncio.run(InOrder._note_late_work(order))
    assert bool(order.trace.doubts) is is_late_work
