"""The workload `watch` and its checker, on a seeded log that loses replies, compacts, and may have one bug."""

import asyncio
from random import Random

import pytest

from crosswind.checkers.history import History, HistoryError, Op
from crosswind.checkers.judging import judge
from crosswind.checkers.verdict import Validity
from crosswind.system.interface import Compacted, Fail
from crosswind.workloads.answers import ShapeError
from crosswind.workloads.watch import MAX_WATCHERS, Watches
from crosswind.workloads.workload import Unfinished


class Log:
    def __init__(self, seed, bug):
        self.rng = Random(seed)
        self.bug = bug
        self.events = []
        self.newest = 0
        self.oldest = 0
        self.trouble = 0.03

    def fails(self, bug):
        return bug == self.bug and self.rng.random() < 0.3

    def may_raise(self, error):
        if self.rng.random() < self.trouble:
            raise error


class Client:
    uncertain = (OSError,)

    def __init__(self, log):
        self.log = log

    async def publish(self, element):
        log = self.log
        log.may_raise(Fail())
        log.may_raise(OSError())
        for _ in range(1 + log.fails("applies twice")):
            log.newest += 0 if log.fails("reuses a position") else log.rng.randint(1, 3)
            log.events.append((log.newest, element))
        if log.rng.random() < 0.05:
            log.oldest = max(log.oldest, log.newest - 5)
        if log.fails("applies a refused one"):
            raise Fail
        log.may_raise(OSError())
        return log.newest

    async def watch(self, position):
        self.position = position + self.log.fails("resumes late") - (self.log.bug == "resumes early")
        self.stalled = False

    async def poll(self):
        log = self.log
        self.stalled |= bool(log.trouble) and log.fails("stalls")
        if self.stalled:
            return []
        if self.position < log.oldest and log.bug != "hides compaction":
            raise Compacted(log.oldest)
        events = [one for one in log.events if one[0] >= max(self.position, log.oldest)][
            : log.rng.randint(1, 9)
        ]
        self.position = events[-1][0] + 1 if events else self.position
        log.may_raise(OSError())
        wrong = {
            "drops": events[1:],
            "repeats": events + events[-1:],
            "reverses": events[::-1],
            "invents": [(position, -element) for position, element in events],
        }
        return wrong[log.bug] if log.bug in wrong and log.fails(log.bug) else events


def history(*calls):
    """Return calls (f, argument, type, answer), one after another."""
    rows = [row for f, asked, kind, answer in calls for row in (("invoke", f, asked), (kind, f, answer))]
    return History(ops=[Op(index, index, index // 2, *row) for index, row in enumerate(rows)])


async def judged(seed, bug=None, concurrency=6, length=300):
    log = Log(seed, bug)
    workload = Watches()
    calls = []
    workload.catch_up_s = 0
    clients = [Client(log) for _ in range(concurrency)]

    async def call(slot, f, value):
        try:
            outcome = "ok", await workload.call(clients[slot], f, value)
        except Fail:
            outcome = "fail", None
        except OSError as error:
            outcome = "info", error.value if isinstance(error, Unfinished) else None
            clients[slot] = Client(log)
        calls.append((f, workload.recorded(value), *outcome))

    for _ in range(length):
        slot = log.rng.randrange(concurrency)
        await call(slot, *workload.draw(log.rng, reads_only=slot < 2))
    log.trouble = 0
    for slot, client in enumerate(clients):
        if last := workload.last(client):
            await call(slot, *last)
    if bug == "loses its end":
        log.events.pop()
    await call(0, *workload.final_reads()[0])
    return judge(history(*calls), "watch")


def test_a_correct_log_passes():
    for seed in range(25):
        verdict = asyncio.run(judged(seed))
        assert verdict.valid is Validity.YES, (seed, verdict.summary)
        assert verdict.evidence["compacted"]


@pytest.mark.parametrize(
    ("bug", "kind"),
    [
        ("drops", "skipped-event"),
        ("resumes late", "skipped-event"),
        ("hides compaction", "skipped-event"),
        ("resumes early", "old-event"),
        ("repeats", "duplicate-event"),
        ("applies twice", "duplicate-event"),
        ("reverses", "reordered-event"),
        ("invents", "unexpected-event"),
        ("applies a refused one", "unexpected-event"),
        ("reuses a position", "conflicting-events"),
        ("stalls", "stalled-watch"),
        ("loses its end", "lost-event"),
    ],
)
def test_each_bug_is_named(bug, kind):
    for seed in range(3):
        assert kind in asyncio.run(judged(seed, bug)).evidence["anomalies"], seed


def test_the_history_does_not_grow_with_the_clients():
    evidence = asyncio.run(judged(1, concurrency=200, length=1000)).evidence
    assert evidence["deliveries"] < MAX_WATCHERS * evidence["events"]


PUBLISHED = [("publish", element, "ok", 10 * element) for element in (1, 2, 3)]


def polled(*elements, how=None, **more):
    return "poll", how, "ok", [{"from": 0, "events": [[10 * one, one] for one in elements], **more}]


def test_a_gap_is_shown_by_two_operations():
    [anomaly] = judge(history(*PUBLISHED, polled(1, 3)), "watch").anomalies
    assert anomaly.ops == (2, 6)
    assert "event 2 at position 20 was acknowledged to publish #2" in anomaly.message


@pytest.mark.parametrize(
    ("calls", "expected"),
    [
        ([*PUBLISHED, polled()], Validity.VACUOUS),
        ([*PUBLISHED, polled(how="replay", compacted=99)], Validity.VACUOUS),
        ([*PUBLISHED, polled(1, 2, how="catch-up", silent_s=1)], Validity.UNKNOWN),
        ([*PUBLISHED[::-1], polled(1, 2, 3)], Validity.NO),
        ([("publish", 2, "info", 2), *PUBLISHED[::2], polled(1, 3)], Validity.YES),
        ([("publish", 2, "info", 2), *PUBLISHED[::2], polled(1, 3), polled(1, 2)], Validity.NO),
    ],
)
def test_verdicts_at_the_edges(calls, expected):
    assert judge(history(*calls), "watch").valid is expected


def test_answers_of_another_shape_are_refused():
    class Flat(Client):
        async def poll(self):
            return [1, 2]

    with pytest.raises(ShapeError, match=r"\(position, element\)"):
        asyncio.run(Watches().call(Flat(Log(1, None)), "poll", None))
    with pytest.raises(HistoryError, match="list of batches"):
        judge(history(("poll", None, "ok", [1, 2])), "watch")
