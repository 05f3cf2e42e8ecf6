"""The workload `log` on a broker with one bug at a time, and on its correct twin."""

import asyncio
from random import Random

import pytest

from crosswind import Fail
from crosswind.checkers.judging import judge
from crosswind.checkers.runs.coverage import coverage
from crosswind.workloads.answers import ShapeError
from crosswind.workloads.log import Logs
from tests.systems.stores.broker import Broker, InGroup, Plain, Transactional
from tests.workloads.rig import run

pytestmark = pytest.mark.slow

EXACTLY = "exactly-once"
AT_LEAST = "at-least-once"
AT_MOST = "at-most-once"


class AutoCommit(Plain):
    subscribe = InGroup.subscribe


def history_of(kind, broker, *, lost=0.0, seed=1, **how):
    """lost: the share of replies that are lost during the load"""
    rng = Random(seed)
    losing = [lost]

    class Client(kind):
        def __init__(self, node, nodes):
            self.at = node.name

        def ask(self, method, *arguments):
            answer = getattr(broker, method)(self, *arguments)
            if rng.random() < losing[0]:
                raise ConnectionError("the reply was lost")
            return answer

        def close(self):
            broker.leave(self)

    workload = Logs(without=Logs.optional - set(dir(kind)))
    workload.catch_up_s, workload.competing_consumers = 3, how.get("competing_consumers", False)
    end = how.pop("before_the_end", lambda: None)
    return run(workload, Client, seed=seed, before_the_end=lambda: (losing.insert(0, 0), end()), **how)


def found(history):
    """Return the kinds of anomalies; none only if all is green."""
    verdict = judge(history, "log")
    if not verdict.anomalies:
        assert (verdict.valid, verdict.evidence["unpolled"]) == ("yes", 0), verdict
        assert coverage(history).valid == "yes", coverage(history)
    return set(verdict.evidence.get("anomalies", ()))


@pytest.mark.parametrize("lost", [0, 0.05])
@pytest.mark.parametrize(
    ("kind", "delivery"), [(Plain, None), (InGroup, None), (InGroup, EXACTLY), (Transactional, EXACTLY)]
)
def test_a_correct_broker_passes_with_every_record_judged(kind, delivery, lost):
    for seed in range(2):
        assert found(history_of(kind, Broker(), lost=lost, seed=seed, delivery=delivery)) == set()


@pytest.mark.parametrize(
    ("kind", "bugs", "delivery", "anomaly"),
    [
        (Plain, "drops", AT_LEAST, "lost"),
        (InGroup, "drops no-offsets", None, "lost"),
        (Plain, "stores-twice", None, "conflict"),
        (InGroup, "stores-twice", AT_LEAST, None),
        (Plain, "reverses", AT_LEAST, "reordered"),
        (Transactional, "shows-aborted", AT_LEAST, "unexpected"),
        (Transactional, "shows-open", None, "precommitted-read"),
        (InGroup, "joins-at-the-end", None, "group-skipped"),
        (InGroup, "joins-at-the-end", AT_LEAST, "group-skipped"),
        (Transactional, "commits-at-poll", None, "group-skipped"),
        (InGroup, "forgets-offsets", None, None),
        (InGroup, "forgets-offsets", AT_MOST, "redelivered"),
        (Transactional, "forgets-offsets", EXACTLY, "redelivered"),
        (Transactional, "no-fencing", EXACTLY, "redelivered"),
        (InGroup, "no-fencing", EXACTLY, "redelivered"),
        (AutoCommit, "commits-at-poll", AT_MOST, None),
        (AutoCommit, "commits-at-poll", AT_LEAST, "group-skipped"),
        (AutoCommit, "commits-at-poll joins-at-the-end", AT_MOST, "group-skipped"),
    ],
)
def test_a_bug_is_found_unless_the_class_allows_it(kind, bugs, delivery, anomaly):
    kinds = found(history_of(kind, Broker(*bugs.split()), lost=0.03, delivery=delivery))
    assert anomaly in kinds if anomaly else not kinds


class Dealer(Broker):
    """Deals single records out to the members, and again after `again_s` unless they have committed."""

    def __init__(self, again_s):
        super().__init__()
        self.again_s = again_s
        self.due_s = {}
        self.dealt = {}

    def subscribe(self, who, *_):
        self.dealt[who] = []

    def poll(self, who):
        if who not in self.dealt:
            return super().poll(who)
        now_s = asyncio.get_running_loop().time()
        super().assign(who, dict.fromkeys(range(4), 0))
        records = [it for some in iter(lambda: Broker.poll(self, who), []) for it in some]
        self.dealt[who] = [it for it in records if self.due_s.get(it, 0) <= now_s][::2]
        self.due_s |= dict.fromkeys(self.dealt[who], now_s + self.again_s)
        return self.dealt[who]

    def commit(self, who):
        self.due_s |= dict.fromkeys(self.dealt[who], float("inf"))


@pytest.mark.parametrize(("again_s", "anomalies"), [(2.5, set()), (float("inf"), {"group-skipped"})])
def test_the_drain_waits_for_what_competing_consumers_have_abandoned(again_s, anomalies):
    history = history_of(InGroup, Dealer(again_s), lost=0.05, delivery=AT_LEAST, competing_consumers=True)
    assert found(history) == anomalies


def test_records_that_a_crashed_poll_may_have_taken_get_a_warning():
    verdict = judge(history_of(AutoCommit, Broker("commits-at-poll"), lost=0.05), "log")
    assert verdict.valid == "yes"
    assert "polls that crashed may have taken" in verdict.warnings[0]


def test_a_transaction_that_broke_off_before_its_commit_is_not_excused_by_its_timeout():
    class Commits(Transactional):
        def send(self, key, value):
            offset = super().send(key, value)
            if value % 20 == 0:
                self.commit()
                raise TimeoutError("timed out")
            return offset

    verdict = judge(history_of(Commits, Broker()), "log")
    assert "unexpected" in verdict.evidence["anomalies"]
    assert not verdict.warnings


def test_the_drain_finds_a_tail_that_was_lost_before_any_poll():
    broker = Broker()
    broker.poll = lambda who: [] if broker.chances["drops"] > 30 else Broker.poll(broker, who)

    def truncate():
        del broker.poll, broker.logs[2][-10:]

    assert "lost" in found(history_of(Plain, broker, before_the_end=truncate))


@pytest.mark.parametrize(
    ("silent", "said"),
    [
        (lambda broker, who: True, "a consumer from offset 0 got no record of partition 0"),
        (lambda broker, who: who in broker.members, "the group got no record of partition 0"),
        (lambda broker, who: who.at == "b", "at b, a consumer from offset 0 got no record"),
    ],
)
def test_a_drain_that_does_not_finish_is_unknown(silent, said):
    broker = Broker()

    def stall():
        broker.poll = lambda who: [] if silent(broker, who) else Broker.poll(broker, who)

    verdict = coverage(history_of(InGroup, broker, before_the_end=stall))
    assert verdict.valid == "unknown"
    assert f"a drain did not finish: {said}" in verdict.summary


def test_a_follower_that_refuses_polls_need_not_be_drained():
    class Follower(Plain):
        def poll(self):
            if self.at == "b":
                raise Fail("not the leader")
            return super().poll()

    assert found(history_of(Follower, Broker())) == set()


def test_transactions_that_poll_each_other_are_a_cycle():
    class Slow(Transactional):
        async def poll(self):
            await asyncio.sleep(0.03)
            return super().poll()

    assert "G1c" in found(history_of(Slow, Broker("shows-open")))


@pytest.mark.parametrize(
    ("methods", "said"),
    [
        ({"poll": lambda self: [(0, 1)]}, r"Client.poll returned .*\(partition, offset, value\)"),
        ({"send": lambda *_: "ok"}, "Client.send returned 'ok'; expected the record's offset"),
        ({"begin": lambda self: None}, "has `begin` but no `commit`"),
    ],
)
def test_a_mistake_in_the_client_is_named(methods, said):
    with pytest.raises(ShapeError, match=said):
        history_of(type("Wrong", (Plain,), methods), Broker())
