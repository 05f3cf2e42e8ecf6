"""Causal consistency against its definition, its place among the other models, and several models at once."""

import json
import random
from collections import Counter

import pytest

from crosswind.checkers.cli import main
from crosswind.checkers.formats.jsonl import write_ops
from crosswind.checkers.formats.reading import read_history
from crosswind.checkers.history import HistoryError
from crosswind.checkers.judging import judge
from crosswind.checkers.linear.operations import Limits
from crosswind.checkers.transactions import MODELS, transactions
from crosswind.checkers.transactions.consistency import forbids, model_of
from crosswind.checkers.transactions.micro_ops import to_columns
from crosswind.checkers.transactions.strongest import strongest
from crosswind.checkers.transactions.verify import WrongOrderError, verify
from crosswind.harness.planning.plan import Plan
from crosswind.harness.recording import Recording
from tests.checkers.transactions.transaction_histories import (
    at_once,
    history,
    invoked,
    one_after_another,
    transactions_of,
)
from tests.checkers.transactions.transaction_oracle import allows


def replicated(rng, size, *, lists, forgets=0.0, keys="xy", clients=3, crashes=0.1):
    """Return events of a store whose replicas learn of writes late. Unless it forgets some, with their causes."""
    events = []
    writes = []
    pasts = []
    known = [set() for _ in range(clients)]
    processes = list(range(clients))
    for t in range(size):
        client = rng.randrange(clients)
        for other in range(max(0, t - 20), t):
            if rng.random() < 0.2:
                known[client] |= pasts[other]
        seen = {other for other in known[client] if not forgets or rng.random() >= forgets}
        body = []
        own = {}
        for key in rng.sample(keys, rng.randint(1, 2)):
            steps = rng.choice(["r", "r", "w", "rw"])
            if "r" in steps:
                last = max((other for other in seen if key in writes[other]), default=-1)
                values = [each[key] for each in writes[: last + 1] if key in each]
                body.append(["r", key, values if lists else values[-1] if values else None])
            if "w" in steps:
                own[key] = t + 1
                body.append(["append" if lists else "w", key, t + 1])
        writes.append(own)
        known[client].add(t)
        pasts.append(set(known[client]))
        kind = "info" if rng.random() < crashes else "ok"
        events += [(processes[client], "invoke", invoked(body)), (processes[client], kind, body)]
        processes[client] += clients * (kind == "info")
    return events


@pytest.mark.parametrize("kind", ["list-append", "rw-register"])
@pytest.mark.slow
def test_verdicts_and_the_names_of_anomalies_agree_with_the_definitions(kind):
    rng = random.Random(kind)
    lists = kind == "list-append"
    found = Counter()
    for _ in range(600):
        events = replicated(rng, rng.randint(4, 6), lists=lists, forgets=rng.choice([0, 0.3]))
        verdict = transactions(history(events), kind, "causal")
        all_of_them = transactions_of(events)
        assert verdict.valid != "unknown", (verdict.summary, events)
        assert (verdict.valid != "no") == allows("causal", all_of_them, lists), (verdict.summary, events)
        for anomaly in verdict.anomalies:
            assert forbids("causal", anomaly.kind)
        for model in verdict.evidence.get("not", ()):
            assert not allows(model, all_of_them, lists), (model, verdict.summary, events)
        if verdict.valid == "yes":
            assert allows("read-atomic", all_of_them, lists)
            assert allows("strong-session-read-committed", all_of_them, lists)
            found["only causal"] += not allows("strong-session-snapshot-isolation", all_of_them, lists)
        else:
            found.update(anomaly.kind for anomaly in verdict.anomalies)
    assert min(found["only causal"], found["causality-violation-process"]) >= 20, found


def test_a_long_history_of_a_causal_store_with_crashes_holds():
    events = replicated(random.Random(1), 400, lists=False, keys="uvwxyz", clients=6)
    assert transactions(history(events), "rw-register", "causal").valid == "yes"
    assert transactions(history(events), "rw-register", "strong-session-snapshot-isolation").valid == "no"


@pytest.mark.parametrize(
    ("texts", "processes", "write", "valid"),
    [
        (["wx1", "rx"], [0, 0], "w", "no"),  # read your writes
        (["wx1", "rx"], [0, 1], "w", "yes"),
        (["wx1", "rx1", "rx"], [0, 1, 1], "w", "no"),  # monotonic reads
        (["wx1", "wy1", "ry1rx"], [0, 0, 1], "w", "no"),  # monotonic writes
        (["wx1", "wx2", "rx1", "rx2", "rx2", "rx1"], [0, 1, 2, 2, 3, 3], "w", "no"),  # replicas diverge
        (["rxwx1", "rxwx2", "rx2"], [0, 1, 2], "w", "yes"),  # lost update
        (["wx1", "wy1", "rx1ry", "rxry1"], [0, 1, 2, 3], "w", "yes"),  # long fork
        (["wx1?", "rx1wy1", "ry1rx"], [0, 1, 2], "w", "no"),
        (["ax1ay1", "ax2", "rx12ry"], [0, 1, 2], "append", "no"),  # a read sees every element
        (["ax1ay1", "ax2az1", "rz1ry", "rx12"], [0, 1, 2, 3], "append", "yes"),  # an append sees nothing
    ],
)
def test_what_causal_allows(texts, processes, write, valid):
    made = one_after_another(*texts, write=write, processes=processes)
    assert transactions(made, "rw-register" if write == "w" else "list-append", "causal").valid == valid


def test_the_independent_check_refuses_an_order_that_is_not_causal():
    order = [(t, committed) for t in range(4) for committed in (False, True)]
    columns = to_columns(one_after_another("ax1", "ay1", "ry1", "rx", processes=[0, 0, 1, 1]), "list-append")
    verify(columns, model_of("read-atomic"), order, {})
    with pytest.raises(WrongOrderError, match="causally precedes"):
        verify(columns, model_of("causal"), order, {})


def test_causal_follows_from_snapshots_with_sessions():
    assert {model for model in MODELS if forbids(model, "causality-violation-process")} == {
        "causal",
        "strong-session-snapshot-isolation",
        "strong-session-serializable",
        "strong-snapshot-isolation",
        "strict-serializable",
    }
    fork = to_columns(at_once("ax1", "ay1", "rx1ry", "rxry1"), "list-append")
    holding = strongest(fork, (), Limits.of(60)).models
    assert "causal" in holding
    assert "read-atomic" not in holding


STALE = one_after_another("ax1", "rx", processes=[0, 0])


@pytest.mark.parametrize("names", ["serializable,causal", "causal, serializable", ["serializable", "causal"]])
def test_all_named_models_must_hold(names):
    verdict = judge(STALE, "list-append", consistency=names)
    assert verdict.evidence["by_consistency"] == {"serializable": "yes", "causal": "no"}
    assert verdict.valid == "no"
    assert "breaks causal:" in verdict.summary
    right = judge(one_after_another("ax1", "rx"), "list-append", consistency=names)
    assert right.valid == "yes"
    assert right.evidence["certificate"].keys() == {"serializable", "causal"}
    assert judge(one_after_another("ax1", "ax2"), "list-append", consistency=names).valid == "vacuous"


@pytest.mark.parametrize("names", ["", [], "causal,", "causal,casual"])
def test_every_name_must_be_a_model(names):
    with pytest.raises(HistoryError, match="no consistency model"):
        judge(STALE, "list-append", consistency=names)


@pytest.mark.parametrize(
    ("flags", "code"),
    [
        ("--consistency-models serializable,read-atomic", 0),
        ("--consistency-models serializable,causal", 1),
        ("--consistency-model=serializable", 0),
        ("--consistency-model causal --consistency serializable", 1),
    ],
)
def test_the_command_takes_several_models(tmp_path, flags, code):
    write_ops(tmp_path / "history", STALE.ops)
    assert main([str(tmp_path / "history"), "--model=list-append", *flags.split()]) == code


def test_a_run_keeps_several_models_together(tmp_path):
    (tmp_path / "store.py").write_text(
        "class Store:\n    ports = {'db': 1}\n    def start(self, node, nodes): ...\n"
        "    class Client:\n        def txn(self, steps): return steps\n"
    )
    plan = Plan(
        "txn", ("none",), 1, system=str(tmp_path / "store.py"), consistency=["serializable", "causal"]
    )
    assert Plan.from_json(plan.to_json()).consistency == "serializable,causal"
    assert "consistency-models=serializable,causal" in plan.command


@pytest.mark.parametrize("model", ["causal", "strong-session-serializable"])
@pytest.mark.parametrize(
    ("timed_out", "reader", "verdict"), [("r", 0, "no"), ("r", 1, "yes"), ("w", 0, "yes")]
)
def test_a_session_goes_on_after_a_timeout(tmp_path, model, timed_out, reader, verdict):
    """A read of nil after the session's own write is wrong, unless that write is the one that timed out."""
    write = [["w", "x", 1]]
    other = [["r", "y", None]]
    read = [["r", "x", None]]
    first, second = (write, other) if timed_out == "r" else (other, write)
    calls = [(0, first, "ok"), (0, second, "info"), (reader, read, "ok"), (2, [["r", "x", 1]], "ok")]
    ops = [
        {"process": process, "type": kind, "f": "txn", "value": value}
        for process, value, end in calls
        for kind in ("invoke", end)
    ]
    (tmp_path / "h.json").write_text(json.dumps(ops))
    assert judge(read_history(tmp_path / "h.json"), "rw-register", consistency=model).valid.value == verdict


def test_a_recorded_session_goes_on_after_a_timeout():
    recording = Recording()
    with recording("txn", [["w", "x", 1]]):
        pass
    with pytest.raises(TimeoutError), recording("txn", [["r", "y", None]]):
        raise TimeoutError
    with recording("txn", [["r", "x", None]]):
        pass
    with pytest.raises(AssertionError, match=r"^no"):
        recording.check("rw-register", consistency="causal")
