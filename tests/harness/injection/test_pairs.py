"""Pairs of faults: which exist, their order and proof on a model in virtual time, and a bug that needs one."""

import asyncio
import shlex
from dataclasses import replace
from itertools import product

import pytest

from crosswind.checkers.runs.coverage import coverage
from crosswind.checkers.runs.pairs import made_pairs, proven_pairs
from crosswind.checkers.verdict import Validity
from crosswind.harness.errors import PlanError
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import run_plan
from crosswind.nemesis import NEMESES, does_of
from crosswind.nemesis.bursts import pairs
from crosswind.nemesis.pairs import AFTER, DURING, SAME, Pair, is_fragile, takes_away, ways
from crosswind.nemesis.schedule import ScheduleError, from_json, repeated, to_json, write
from crosswind.system.loading import word_of
from tests.harness.injection.test_back_to_back import Model, play
from tests.systems.stores import described as stores


def plan_of(*words, **more):
    return Plan("register", words, 1, system=word_of(stores.Led), **more)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
@pytest.mark.parametrize(
    "word",
    ["kill-during-pause@same", "pause-during-kill@others", "kill-after-kill@same", "stop-after-pause@others"],
)
def test_a_pair_has_its_order_and_its_node_and_so_has_its_replay(word, seed):
    pair = Pair.parse(word)
    injector, drawn, _ = play((word,), seed, time_limit_s=3)
    schedule = from_json(to_json(injector.schedule))
    _, replayed, _ = play(pair[:1], schedule=schedule, cluster=Model(election_s=1.4))
    for history in (drawn, replayed):
        first, second = history.faults()
        assert (first.word, second.word) == pair[:2]
        assert len(first.nodes) == 1
        assert (first.nodes[0] in second.nodes) == (pair.on == SAME)
        assert (
            second.healed_ns <= first.heal_ns if pair.when == DURING else second.inject_ns == first.healed_ns
        )
        assert proven_pairs(history) == [word]


def test_a_pair_without_a_place_takes_both_in_turn():
    _, history, _ = play(("kill-during-pause", "lose-reply"), time_limit_s=20)
    assert set(proven_pairs(history)) == {"kill-during-pause@same", "kill-during-pause@others"}
    assert coverage(history).valid is Validity.YES
    assert "proven pairs" in coverage(history).summary


class SlowToDie(Model):
    async def kill(self, nodes, lose_unsynced=False):
        await asyncio.sleep(9)
        return await super().kill(nodes)


@pytest.mark.parametrize(
    ("word", "cluster", "said"),
    [
        ("kill-during-pause", SlowToDie, "pause (step 0) ended before kill was in force"),
        ("kill-after-pause", SlowToDie, "kill came too late: it took effect 9"),
        ("kill-during-lose-reply", lambda: Model(lost_replies=[0] * 9), "lose-reply (step 0) had no effect"),
    ],
)
def test_a_pair_without_proof_is_not_green(word, cluster, said):
    _, history, _ = play((word,), cluster=cluster(), time_limit_s=3)
    assert not proven_pairs(history)
    assert said in made_pairs(history)[0][1]
    assert coverage(history).valid is Validity.VACUOUS
    assert "lose-reply" in word or f"{word} is not proven: {said}" in coverage(history).summary


def test_a_node_that_cannot_start_under_the_first_half_gets_its_chance():
    class NeedsAll(Model):
        async def start_nodes(self, nodes):
            async with asyncio.timeout(30):
                while self.out - set(nodes):
                    await asyncio.sleep(0.1)
            return await self.resume(nodes)

    injector, history, _ = play(("kill-during-pause@others",), cluster=NeedsAll(), time_limit_s=3)
    assert not injector.errors
    assert proven_pairs(history)


def test_a_schedule_repeats_pairs_and_a_half_alone_is_a_single_fault(tmp_path):
    injector, _, _ = play(("kill-during-pause@same",), time_limit_s=3)
    steps = from_json(to_json(injector.schedule))
    assert len(proven_pairs(play(("kill",), schedule=from_json(to_json(repeated(steps, 3, 1))))[1])) == 3
    _, history, _ = play(("kill",), schedule=pairs(steps)[1])
    assert [it.word for it in history.faults()] == ["kill"]
    assert "pairs" not in history.facts["back_to_back"]
    write(steps, tmp_path / "pair.json")
    assert plan_of("none", schedule=str(tmp_path / "pair.json")).back_to_back
    with pytest.raises(ScheduleError, match="follows is 3, expected an object such as"):
        from_json([it | {"follows": 3} for it in to_json(steps)])


@pytest.mark.slow
@pytest.mark.parametrize("nodes", [1, 3, 5])
def test_no_pair_leaves_a_node_without_data_in_a_minority(nodes):
    roles = {f"n{at}": "node" for at in range(nodes)}
    fragile = [name for name, fault in NEMESES.items() if is_fragile(fault)]
    each = (it for one, two in product(fragile, NEMESES) for it in ((one, two), (two, one)))
    found = [
        way for it, when in product(each, (DURING, AFTER)) for way in ways(Pair(*it, when), NEMESES, roles)
    ]
    assert Pair("partition", "membership", DURING, SAME) in found
    assert (Pair("partition", "membership", DURING, "others") in found) == (nodes == 5)
    for pair in found:
        assert not set(pair[:2]) <= set(fragile)
        assert nodes == 5 or pair.on == SAME or not all(takes_away(does_of(it)) for it in pair[:2])


def test_a_plan_keeps_its_pairs_in_its_line_and_its_file():
    plan = plan_of("stop", "kill-during-pause@same")
    assert plan.nemeses == ("stop", "pause", "kill")
    assert plan.back_to_back
    assert "--nemesis=stop,kill-during-pause@same" in shlex.split(plan.command)
    assert Plan.from_json(plan.to_json()) == plan == replace(plan)
    assert replace(plan, nemeses=("kill",)).turns == ()


def test_user_defined_faults_join_and_their_files_keep_their_names(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("mine.py", "kill-after-write.py"):
        (tmp_path / name).write_text(
            "class Flood:\n def inject(self, node): ...\n def heal(self, node): ...\n"
        )
    assert plan_of("kill-after-write.py:Flood").turns == ()
    assert plan_of("mine.py:Flood-during-latency@same").turn_words == ["Flood-during-latency@same"]
    assert plan_of("kill-after-mine.py:Flood").turn_words == ["kill-after-Flood"]
    with pytest.raises(PlanError, match="leave a majority alone"):
        plan_of("kill-during-mine.py:Flood")


@pytest.mark.parametrize(
    ("word", "said"),
    [
        ("kil-during-pause", "did you mean kill"),
        ("kill-after-latency", "no node has to recover from latency"),
        ("pause-during-kill@same", "pause can have no effect on a node under kill"),
        ("kill-during-churn", "churn cannot be aimed"),
    ],
)
def test_a_pair_that_cannot_be_is_refused_with_its_reason(word, said):
    with pytest.raises(PlanError, match=said):
        plan_of(word)


JOURNAL = """
import json, sys, time, urllib.request
from http.server import BaseHTTPRequestHandler, HTTPServer

class Careful:
    ports, distrusts_future = {"http": 7000}, False
    def start(self, node, nodes):
        at = node.listen["http"]
        return [sys.executable, __file__, at.host, str(at.port), f"{node.directory}/log", str(self.distrusts_future)]
    class Client:
        def __init__(self, node, nodes): self.url = f"http://{node.host}:{node.port}/"
        def add(self, element): urllib.request.urlopen(self.url + str(element), timeout=2).read()
        def members(self): return json.load(urllib.request.urlopen(self.url, timeout=2))

class Distrustful(Careful):
    distrusts_future = True

if __name__ == "__main__":
    log = open(sys.argv[3], "a+", buffering=1)
    log.seek(0)
    kept = [it for at, it in map(json.loads, log) if at <= time.time() or sys.argv[4] == "False"]
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            if self.path != "/":
                kept.append(int(self.path[1:]))
                print(json.dumps([time.time(), kept[-1]]), file=log)
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps(kept if self.path == "/" else None).encode())
    HTTPServer.request_queue_size = 64
    HTTPServer((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
"""


@pytest.mark.long  # on a busy machine, a restart may take longer than the clock was set back
@pytest.mark.parametrize(
    ("store", "faults", "validity"),
    [
        ("Distrustful", ("kill-during-clock",), "no"),
        ("Distrustful", ("kill",), "yes"),
        ("Careful", ("kill-during-clock",), "yes"),
    ],
)
def test_a_store_that_drops_entries_of_the_future_fails_only_under_the_pair(
    store, faults, validity, tmp_path
):
    file = tmp_path / "journal.py"
    file.write_text(JOURNAL)
    plan = Plan("set", faults, 1, system=f"{file}:{store}", nodes=1, time_limit_s=3, back_to_back=True)
    assert run_plan(plan, tmp_path).validity == validity
