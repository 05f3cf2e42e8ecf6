"""The drill of a leader's keys: values that are empty or as large as allowed, and a list of several pages.

The workloads write only small numbers, since their checkers need each value to be unique.
"""

from __future__ import annotations

import itertools
from random import Random
from typing import Any

import grpc

from crosswind.clusters.machine.clock import VirtualClock
from crosswind.clusters.orchestrator.simulation.drills.expect import DrillError, expect_equal
from crosswind.clusters.orchestrator.simulation.drills.leader import Options, ScriptedLeader
from crosswind.system.orchestrator.pages import read_whole
from crosswind.system.orchestrator.pb import orchestrator_pb2 as pb

# The limits as the manual gives them, in bytes.
LONGEST_KEY = "é" * 512
MAX_VALUE_BYTES = 1024 * 1024
VALUES = ("", "0", 'é\n"')
CLIENT = "client"


def drill(rng: Random) -> None:
    """Raise DrillError if a key does not give back what was written to it, or a limit is not kept."""
    client = _Client()
    for number, (value, expected) in enumerate(itertools.product((None, *VALUES), repeat=2)):
        key = str(number)
        if value is not None:
            client.write(pb.PutRequest(key=key, value=value))
        swapped = client.write(pb.CompareAndSetRequest(key=key, expected=expected, value="new")).swapped
        expect_equal(
            f"the result of a CAS that expects {expected!r} and finds {value!r}", swapped, value == expected
        )
        answer = client.read(key)
        expect_equal(
            "a register", answer.value if answer.HasField("value") else None, "new" if swapped else value
        )

    items = [*VALUES, "x" * MAX_VALUE_BYTES, *rng.sample(VALUES, len(VALUES))]
    for item in items:
        client.write(pb.AppendRequest(key=LONGEST_KEY, value=item))
    client.leader.restore()
    expect_equal("a list of several pages", list(client.read(LONGEST_KEY).items), items)

    for flaw, request in {
        "a key that is too long": pb.PutRequest(key=LONGEST_KEY + "x"),
        "a value that is too long": pb.PutRequest(value="x" * (MAX_VALUE_BYTES + 1)),
        "a request for another cluster": pb.PutRequest(cluster_id="another"),
        "a request for yet another cluster": pb.PutRequest(cluster_id="yet another"),
    }.items():
        expect_equal(f"the answer to {flaw}", client.write(request), grpc.StatusCode.INVALID_ARGUMENT)


class _Client:
    """A client with a session at a leader whose follower acknowledges everything at once."""

    def __init__(self) -> None:
        self.leader = ScriptedLeader(Options())
        self.leader.elect()
        self._sequences = itertools.count()
        self._ask(pb.OpenSessionRequest(client_id=CLIENT))

    def write(self, request: pb.PutRequest | pb.AppendRequest | pb.CompareAndSetRequest) -> Any:
        request.command.client_id = CLIENT
        request.command.sequence = next(self._sequences)
        return self._ask(request)

    def read(self, key: str) -> pb.ReadResponse:
        async def read_page(first_item: int) -> Any:
            return self._ask(pb.ReadRequest(key=key, first_item=first_item))

        return VirtualClock().loop.run_until_complete(read_whole(read_page))

    def _ask(self, request: Any) -> Any:
        answers: list[Any] = []
        self.leader.ask(request, answers.append)
        self.leader.commit(self.leader.last_index)
        if not answers:
            raise DrillError(f"the leader does not answer a {type(request).__name__}")
        return answers[0]
