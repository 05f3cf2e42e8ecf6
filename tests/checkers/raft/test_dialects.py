"""The simulator's traffic gets the same verdict in any dialect, once the user has written what Crosswind asks for.

python -m tests.checkers.raft.test_dialects 0 2000
"""

import sys
from collections import Counter
from functools import lru_cache
from itertools import count
from random import Random

import pytest
from msgspec import structs

from crosswind import ClusterError, Raft
from crosswind import _raft_messages as wire
from crosswind.clusters.wire.remedy import PLACEHOLDER
from tests.checkers.raft.test_simulated_messages import SEEDS
from tests.checkers.raft.transcripts import verdicts_on
from tests.checkers.raft.wiretap import first_alarm, simulate
from tests.clusters.wire.dialects import Dialect
from tests.clusters.wire.remedies import follow
from tests.clusters.wire.traffic import Wire
from tests.clusters.wire.transports import Http, Lines, send

# A simulation costs more than a dialect, so several seeds share one.
DIALECTS_PER_SIMULATION = 10
# A real run confirms its mapping after a few writes.
REHEARSED_ENTRIES = 6
MAX_REMEDIES = 8
# The mutants that docs/benchmarks/raft-rules.md lists with an alarm.
REVEALED = (
    "vote-in-memory",
    "vote-forgotten",
    "double-vote",
    "silent-step-down",
    "answer-before-durable",
    "ack-before-fsync",
    "half-quorum",
    "any-log",
    "empty-start",
    "eager-truncate",
    "own-last-index",
    "old-snapshot",
    "stale-cache",
    "figure-eight",
    "nameless-log",
    "index-only",
    "applied-again",
    "early-read",
    "sessions-in-memory",
    "late-copy",
    "sessionless-snapshot",
)


@lru_cache(maxsize=1)
def traffic_of(seed, mutant):
    """Return a simulated run, its nodes, and its messages. If the wiretap cannot pair them, all are one-way."""
    rng = Random(seed)
    trial, wiretap = simulate(rng, seed, mutant)
    setup, *messages, _ = wiretap.lines(rng, is_lossy=False)
    requests = {message.call: message for message in messages if isinstance(message.body, wire.Request)}
    replies = [message for message in messages if isinstance(message.body, wire.Reply)]
    if not all(reply.call is not None and reply.call in requests for reply in replies):
        one_way = [structs.replace(message, call=None) for message in messages]
        return trial, setup.voters, sorted(one_way, key=lambda message: message.seen_ns)

    unanswered = dict(requests)
    calls = []
    numbers = count(-1, -1)
    for reply in replies:
        # The simulated network may deliver a request twice. That is like a second call.
        request = requests[reply.call]
        unanswered.pop(reply.call, None)
        number = next(numbers)
        body = (
            wire.InstallSnapshotReply(reply.body.term)
            if isinstance(request.body, wire.InstallSnapshot)
            else reply.body
        )
        calls += [structs.replace(request, call=number), structs.replace(reply, call=number, body=body)]
    return trial, setup.voters, sorted([*calls, *unanswered.values()], key=lambda message: message.seen_ns)


def rehearsal_in(messages):
    for position, message in enumerate(messages):
        body = message.body
        if isinstance(body, wire.AppendEntries) and body.entries and body.leader_commit >= REHEARSED_ENTRIES:
            return messages[: position + 1]
    return messages


def judge(traffic, transport):
    """Run, and follow each remedy, as a user would. Return the last verdicts and the messages that led to them."""
    trial, nodes, messages = traffic
    ports = {node: {"raft": 1} for node in nodes}
    raft = Raft(**transport.arguments, operation=transport.dialect.operation)
    refusals = []
    while len(refusals) < MAX_REMEDIES:
        try:
            send(Wire(raft, ports), transport, rehearsal_in(messages)).recorder.check_confirmed()
        except ClusterError as error:
            refusal = str(error)
        else:
            target = send(Wire(raft, ports), transport, messages)
            target.now_ns = trial.facts["phases"]["end"]
            verdicts = verdicts_on(target.flush(), trial.recorder.ops, trial.facts).values()
            refusal = next((verdict.summary for verdict in verdicts if verdict.valid == "unknown"), None)
            if refusal is None or first_alarm(verdicts):
                return verdicts, refusals
        refusals.append(refusal)
        assert "Raft(…, " in refusal, refusals
        raft = follow(raft, refusal.replace(PLACEHOLDER, transport.dialect.says_yes()))
    raise AssertionError(f"the remedies do not help: {refusals}")


def draw_transport(seed):
    rng = Random(f"{seed}/dialect")
    return rng.choice((Http, Lines, Lines))(Dialect.draw(rng))


def check_correct_traffic(seed):
    """Return how many remedies it took."""
    transport = draw_transport(seed)
    verdicts, refusals = judge(traffic_of(seed // DIALECTS_PER_SIMULATION, None), transport)
    others = [verdict.summary for verdict in verdicts if verdict.valid != "yes"]
    assert others == [], (seed, others, refusals)
    return len(refusals)


@pytest.mark.parametrize(
    "seeds",
    [
        pytest.param(range(50), marks=pytest.mark.slow),
        pytest.param(range(50, 500), marks=pytest.mark.long),
    ],
    ids=len,
)
def test_correct_traffic_passes_in_any_dialect(seeds):
    assert sum(map(check_correct_traffic, seeds)) > 0


@pytest.mark.long
@pytest.mark.parametrize("mutant", REVEALED)
def test_a_mutant_is_revealed_in_any_dialect(mutant):
    def alarm_in(seed, transport):
        verdicts, _ = judge(traffic_of(seed, mutant), transport)
        return first_alarm(verdicts)

    # Heartbeats without their fields may hide a bug in one run, so such a dialect may need another.
    hiding = [draw_transport(f"{mutant}/{number}") for number in range(DIALECTS_PER_SIMULATION)]
    for seed in SEEDS:
        if alarm_in(seed, Lines(Dialect())):
            hiding = [transport for transport in hiding if not alarm_in(seed, transport)]
        if not hiding:
            break
    assert [transport.dialect for transport in hiding] == []


def main(first, end):
    outcomes = Counter()
    for seed in range(int(first), int(end)):
        try:
            outcomes[f"passed after {check_correct_traffic(seed)} remedies"] += 1
        except AssertionError as error:
            outcomes["wrong"] += 1
            print(f"seed {seed}: {draw_transport(seed).dialect}\n  {error}", flush=True)
        if (seed + 1) % 200 == 0 or seed + 1 == int(end):
            print(f"up to seed {seed}: {dict(sorted(outcomes.items()))}", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
