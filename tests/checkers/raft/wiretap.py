"""Records the simulator's messages as an imperfect observer would, and judges them by the rules for any Raft.

    python -m tests.checkers.raft.wiretap 0 5000           # the correct code
    python -m tests.checkers.raft.wiretap 0 200 all        # each mutant, until its first alarm

It listens from outside, as a mutant is planted, so sweeps do not pay for it. The watchdog is off.
"""

from __future__ import annotations

import contextlib
import json
import sys
from collections import Counter
from dataclasses import dataclass, replace
from random import Random
from unittest.mock import patch

from msgspec import structs

from crosswind import _raft_messages as wire
from crosswind.checkers import OF_RAFT
from crosswind.checkers.history import History
from crosswind.checkers.raft.messages.recording import Recording
from crosswind.checkers.raft.messages.verdicts import by_messages
from crosswind.clusters.machine.clock import VirtualClock
from crosswind.clusters.machine.loop import StormError
from crosswind.clusters.orchestrator.simulation import raft_links
from crosswind.harness import simulation
from crosswind.harness.planning.plan import Plan
from crosswind.harness.trial import Trial
from crosswind.system.orchestrator.mutants import MUTANTS, planted
from crosswind.system.orchestrator.raft import messages as raft
from crosswind.system.orchestrator.raft.node import RaftNode

SECOND_NS = 1_000_000_000


@dataclass
class Flight:
    """A message on its way. Its observer may see it at any time from `sent_ns` until `read_ns`."""

    sender: str
    receiver: str
    boot: int
    message: raft.Message
    call: int
    sent_ns: int
    read_ns: int | None = None


class Wiretap:
    def __init__(self, cluster):
        self.cluster = cluster
        self.flights = {}  # by the message's id and its receiver
        self._calls = {}  # {id of a reply: its call, and the reply, so that the id stays its own}

    @contextlib.contextmanager
    def listening(self):
        send = self.cluster.network.send
        on_message = RaftNode.on_message

        def sending(sender, receiver, size_bytes, kind, deliver, *args):
            message = args[-1] if args else None
            if isinstance(message, raft.Message):
                call, _ = self._calls.get(id(message), (len(self.flights), None))
                boot = self.cluster.peer(sender).boot
                flight = Flight(sender, receiver, boot, message, call, self.cluster.now_ns())
                self.flights[id(message), receiver] = flight
            send(sender, receiver, size_bytes, kind, deliver, *args)

        def reading(node, now_ns, sender, message):
            flight = self.flights[id(message), node.config.node_id]
            flight.read_ns = flight.read_ns or self.cluster.now_ns()
            earlier_count = len(node.outputs.messages)
            on_message(node, now_ns, sender, message)
            for outgoing in node.outputs.messages[earlier_count:]:
                if isinstance(outgoing.message, (raft.RequestVoteReply, raft.AppendEntriesReply)):
                    self._calls[id(outgoing.message)] = (flight.call, outgoing.message)

        with (
            patch.object(self.cluster.network, "send", sending),
            patch.object(RaftNode, "on_message", reading),
        ):
            yield

    def lines(self, rng, *, is_lossy, **setup):
        """Yield a recording. The seed decides how late each message is seen, and what the observer cannot tell."""
        end_ns = self.cluster.now_ns()
        pairs_calls = rng.random() < 0.75
        knows_boots = rng.random() < 0.5
        lossy_from_ns = rng.randrange(end_ns) if is_lossy else 2 * end_ns
        loss = rng.choice((0.02, 0.3, 0.9))
        yield wire.Setup(tuple(self.cluster.nodes), tells_operations=True, **setup)
        for flight in self.flights.values():
            if flight.read_ns is None and rng.random() < 0.5:
                continue  # It was lost before it passed the observer.
            latest_ns = (flight.read_ns or flight.sent_ns + 2 * SECOND_NS) - 1
            seen_ns = rng.choice((flight.sent_ns, latest_ns, rng.randint(flight.sent_ns, latest_ns)))
            if seen_ns >= lossy_from_ns and rng.random() < loss:
                yield wire.Gap(seen_ns, "the observer lost it", flight.sender, flight.receiver)
                continue
            yield wire.Message(
                flight.sender,
                flight.receiver,
                seen_ns,
                body_of(flight.message),
                call=flight.call if pairs_calls else None,
                sender_boot=flight.boot if knows_boots else 0,
            )
        yield wire.End(end_ns)


def body_of(message):
    """Return a message as a recording has it, with the operation of each entry."""
    body = raft_links.body_of(message)
    if not isinstance(body, wire.AppendEntries):
        return body
    pairs = zip(body.entries, message.entries, strict=True)
    entries = tuple(structs.replace(recorded, operation=operation_of(entry)) for recorded, entry in pairs)
    return structs.replace(body, entries=entries)


def operation_of(entry):
    with contextlib.suppress(ValueError, KeyError):
        command = json.loads(entry.command)
        return command["op"].replace("put", "write"), command["key"], command["value"]
    return None


def simulate(rng, seed, mutant):
    """Return the trial of one seed, and the wiretap that has listened to it."""
    workload = rng.choice(("append", "register"))
    nodes = rng.choice((3, 3, 3, 3, 5))
    plan = Plan(
        workload,
        ("swarm",),
        seed,
        cluster="simulator",
        nodes=nodes,
        mutant=mutant,
        time_limit_s=6,
        rate=8,
        concurrency=5,
    )
    clock = VirtualClock()
    steps = simulation.schedule_of(plan)
    trial = Trial(plan, clock, lambda progress: None, steps)
    tuning = replace(simulation.tuning(plan, steps), inside=False, workers=False)
    cluster = simulation.cluster_of(plan, clock, tuning, keeps_events=False)
    wiretap = Wiretap(cluster)
    # The mutant comes first. Otherwise it could replace the method at which the wiretap listens, and lose messages.
    with (
        planted(mutant),
        patch.object(simulation, "planted", contextlib.nullcontext),
        wiretap.listening(),
        contextlib.suppress(StormError),
    ):
        simulation.run_in_simulator(trial, cluster, None)
    return trial, wiretap


def verdicts_of(seed, mutant=None, **setup):
    """Simulate one seed. Return the verdicts on a whole recording, and those on one with gaps."""
    rng = Random(seed)
    trial, wiretap = simulate(rng, seed, mutant)

    def judged(*, is_lossy):
        recording = Recording(lambda: wiretap.lines(rng, is_lossy=is_lossy, **setup))
        history = History(trial.recorder.ops, facts=trial.facts, raft=recording)
        return [by_messages(name, history) for name in OF_RAFT]

    return judged(is_lossy=False), judged(is_lossy=True)


def first_alarm(verdicts):
    anomalies = [anomaly for verdict in verdicts for anomaly in verdict.anomalies]
    return min(anomalies, key=lambda anomaly: anomaly.time_ns, default=None)


def main(first, end, *mutants):
    for mutant in MUTANTS if mutants == ("all",) else mutants or [None]:
        outcomes = Counter()
        for seed in range(int(first), int(end)):
            whole, lossy = verdicts_of(seed, mutant)
            outcomes.update(verdict.valid.value for verdict in whole)
            if alarm := first_alarm(whole) or first_alarm(lossy):
                print(f"{mutant}, seed {seed}: {alarm.kind}: {alarm.message}", flush=True)
                break
        else:
            print(f"{mutant or 'the correct code'}: no alarm; verdicts: {dict(outcomes)}", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
