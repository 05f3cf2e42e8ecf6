"""What is done around every judge: arguments, initial states, keys, timeouts, faults and the order of
lines."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from crosswind.checkers.formats.reading import read_history
from crosswind.checkers.history import History, HistoryError
from crosswind.checkers.judging import judge
from crosswind.checkers.linear.operations import UNKNOWN as UNKNOWN_VALUE
from crosswind.checkers.verdict import Validity
from tests.checkers.build import Did, fault, history, ops

YES = Validity.YES
NO = Validity.NO
UNKNOWN = Validity.UNKNOWN
VACUOUS = Validity.VACUOUS


def one_by_one(*calls: tuple[Any, ...]) -> History:
    """One process each: (f, argument), and the answer or how it ended (fail, info) with an error."""
    did = []
    for at, (f, argument, *end) in enumerate(calls):
        kind: Any = end[0] if end and end[0] in ("fail", "info") else "ok"
        more = {"error": end[1]} if len(end) > 1 else {}
        result = end[0] if end and kind == "ok" else None
        did.append(Did(at, f, argument, 2 * at, 2 * at + 1, kind, result, **more))
    return history(ops(*did))


# Arguments that only the completion has


@pytest.mark.parametrize(
    ("model", "command", "look"),
    [
        ("register", ("write", None, 5), ("read", None, 5)),
        ("set", ("add", None, 5), ("contains", None, [5, True])),
        ("set-full", ("add", None, 5), ("read", None, [5])),
        ("queue", ("enqueue", None, 5), ("dequeue", None, 5)),
        ("counter", ("add", None, 5), ("read", None, 5)),
        ("counter-bounds", ("add", None, 5), ("read", None, 5)),
        ("fetch-add", ("fetch-add", None, [5, 0]), ("read", None, 5)),
        ("kv", ("put", ["k", None], ["k", "x"]), ("get", ["k", None], ["k", "x"])),
        ("total-queue", ("enqueue", None, 5), ("dequeue", None, 5)),
    ],
)
def test_an_argument_may_be_in_the_completion_only(model: str, command: Any, look: Any) -> None:
    assert judge(one_by_one(command, look), model).valid is YES


def test_the_answer_of_a_fetch_add_is_no_argument() -> None:
    with pytest.raises(HistoryError, match="op 0: fetch-add with nil; expected a whole number"):
        judge(one_by_one(("fetch-add", None, 0), ("fetch-add", None, 1)), "fetch-add")


@pytest.mark.parametrize(("model", "f", "seen"), [("register", "write", 7), ("set-full", "add", [5, 7])])
def test_a_crashed_operation_without_an_argument_may_explain_anything(model: str, f: str, seen: Any) -> None:
    told = (f, None, 5)
    crashed = (f, None, "info", "timeout")
    assert judge(one_by_one(told, crashed, ("read", None, seen)), model).valid is UNKNOWN
    expected = 5 if model == "register" else [5]
    assert judge(one_by_one(told, crashed, ("read", None, expected)), model).valid is YES
    assert judge(one_by_one(told, (f, None, "fail", "no"), ("read", None, seen)), model).valid is NO
    # So it may where other invocations have one, unless nil is known to be an argument.
    assert judge(one_by_one((f, 5), crashed, ("read", None, seen)), model).valid is UNKNOWN
    assert judge(one_by_one((f, None), crashed, ("read", None, seen)), model).valid is NO


def test_the_holder_of_a_fenced_lock_may_acquire_it_again() -> None:
    """As in Hazelcast, which then returns the same token."""
    acquired = ("acquire", None, 3)
    released = ("release", None)

    def judged(*calls: tuple[Any, ...]) -> Validity:
        run = one_by_one(*calls, ("acquire", None, 4))
        last = 2 * len(calls)
        held = [op if op.index >= last else replace(op, process=99) for op in run.ops]
        return judge(replace(run, ops=held), "fenced-mutex").valid

    assert judged(acquired, acquired, released, released) is YES
    assert judged(acquired, acquired, released) is NO
    assert judged(acquired, released, acquired, released) is NO


@pytest.mark.parametrize("key", [[], ["k"]])
def test_of_values_with_versions_only_the_values_are_judged(key: list[str]) -> None:
    """As in Jepsen's tests of etcd."""

    def versioned(f: str, asked: Any, version: int, answer: Any) -> tuple[Any, ...]:
        values = [None, asked], [version, answer]
        return (f, *([*key, value] if key else value for value in values))

    calls = [versioned("write", 5, 1, 5), versioned("cas", [5, 6], 2, [5, 6])]
    verdict = judge(one_by_one(*calls, versioned("read", None, 2, 6)), "cas-register")
    assert (verdict.valid, len(verdict.warnings)) == (YES, 1)
    assert judge(one_by_one(*calls, versioned("read", None, 1, 5)), "cas-register").valid is NO


def test_a_cas_from_nil_has_no_version() -> None:
    assert judge(one_by_one(("cas", [None, 5]), ("cas", [None, 6])), "cas-register").valid is NO


def test_one_argument_cannot_explain_two_contradictions() -> None:
    calls = [("write", 5), ("cas", None, "info"), ("read", None, 7)]
    assert judge(one_by_one(*calls), "cas-register").valid is UNKNOWN
    verdict = judge(one_by_one(*calls, ("read", None, 8)), "cas-register")
    assert verdict.valid is NO
    assert "such as cas #2; the verdict is no whatever it was" in verdict.warnings[0]


@pytest.mark.parametrize(
    ("model", "f", "seen"), [("register", "write", 7), ("cas-register", "cas", 7), ("set-full", "add", [7])]
)
def test_where_all_calls_crashed_without_an_argument_they_may_have_done_anything(
    model: str, f: str, seen: Any
) -> None:
    run = one_by_one((f, None, "info", "timeout"), ("read", None, seen))
    assert judge(run, model).valid is UNKNOWN


@pytest.mark.parametrize(
    ("model", "f", "command", "looks"),
    [
        ("log", "send", [["send", "a", [0, 1]]], ["poll", [["poll", {"a": [[0, 1], [1, 2]]}]]]),
        ("long-fork", "txn", [["w", "x", 1]], ["txn", [["r", "x", 1], ["r", "y", 2]]]),
    ],
)
def test_micro_operations_may_be_in_the_completion_only(model: str, f: str, command: Any, looks: Any) -> None:
    look = (looks[0], None, looks[1])
    assert judge(one_by_one((f, None, command), (f, None, "info", "timeout"), look), model).valid is UNKNOWN
    assert judge(one_by_one((f, None, command), look), model).valid is NO


def test_an_acknowledged_operation_without_an_argument_leaves_the_verdict_open() -> None:
    for seen in (5, 7):
        verdict = judge(one_by_one(("write", None, 5), ("write", None), ("read", None, seen)), "register")
        assert verdict.valid is UNKNOWN
        assert verdict.summary.startswith("no argument is recorded of 1 operation, such as write #2")


# What an answer may be besides a value


@pytest.mark.parametrize(
    ("model", "calls", "valid"),
    [
        ("register", [("write", 1, "OK"), ("read", None, 1)], YES),
        ("register", [("write", 1, True), ("read", None, 1)], YES),
        ("register", [("write", 1), ("read-init", None, 1)], YES),
        ("register", [("write", 1, 2), ("read", None, 1)], NO),
        ("register", [("write", 5, 1), ("write", 7, 2), ("read", None, 7)], YES),  # revisions
        ("cas-register", [("write", 1), ("cas", [1, 2], True), ("read", None, 2)], YES),
        ("cas-register", [("write", 1), ("cas", [2, 3], False), ("read", None, 1)], YES),
        ("cas-register", [("write", 1), ("cas", [1, 2], False), ("read", None, 1)], NO),
        ("mutex", [("acquire", None, True), ("acquire", None, False), ("release", None)], YES),
        ("mutex", [("acquire", None, True), ("acquire", None, True), ("release", None)], NO),
        ("register", [("write", ["x", 1], ["x", 1]), ("read", ["x", None], ["y", 1])], NO),
        ("kv", [("put", ["x", 1]), ("append", ["x", "a"]), ("get", ["x", None], ["x", "1a"])], NO),
        ("semaphore", [("acquire", 2), ("release", 2), ("acquire", None), ("acquire", 1)], YES),
        ("semaphore", [("acquire", 2), ("acquire", 1)], NO),
        ("semaphore", [("acquire", None, True), ("release", None, True), ("acquire", 2)], YES),
        ("set", [("add", 1), ("add", 1), ("read", None, [1, 1])], NO),
        ("counter", [("add", 5), ("decrement", 2), ("increment", None, 4), ("read", None, 4)], YES),
        ("counter", [("add", 5), ("decrement", 2), ("read", None, 5)], NO),
        ("counter-bounds", [("add", 5), ("decrement", None), ("read", None, 4)], YES),
        ("counter-bounds", [("add", 5), ("decrement", None), ("read", None, 5)], NO),
    ],
)
def test_answers(model: str, calls: Any, valid: Validity) -> None:
    assert judge(one_by_one(*calls), model, initial=2 if model == "semaphore" else None).valid is valid


@pytest.mark.parametrize(
    ("model", "calls", "initial", "complaint"),
    [
        (
            "mutex",
            [("acquire", "x"), ("acquire", "y")],
            None,
            "op 2: acquire of y, but op 0 has x; the mutex model has only one lock",
        ),
        (
            "register",
            [("write", ["x", 1]), ("read", "x", 1)],
            None,
            r"op 2: read of x, but a read has no argument; if that is the key of an object, write \[x, nil\]",
        ),
        ("semaphore", [("acquire", "x")], None, "op 0: acquire of x; expected nil, or a number of permits"),
        (
            "semaphore",
            [("acquire", None)],
            -1,
            "semaphore cannot have the initial state -1; expected its number of permits",
        ),
        (
            "rw-register",
            [("txn", [["w", "x", 1]])],
            UNKNOWN_VALUE,
            "rw-register cannot have an unknown initial state",
        ),
    ],
)
def test_what_a_model_cannot_take_is_refused(model: str, calls: Any, initial: Any, complaint: str) -> None:
    with pytest.raises(HistoryError, match=complaint):
        judge(one_by_one(*calls), model, initial=initial)


def test_a_read_of_nil_after_a_write_is_a_warning_where_nil_may_mean_not_recorded(tmp_path: Path) -> None:
    line = "{:process %d :type :invoke :f :%s :value %s}{:process %d :type :ok :f :%s :value %s}"

    def warned(*calls: tuple[str, ...]) -> bool:
        lines = [line % (at, f, value, at, f, seen) for at, (f, value, seen) in enumerate(calls)]
        (tmp_path / "h").write_text("\n".join(lines))
        verdict = judge(read_history(tmp_path / "h"), "register")
        assert verdict.valid is YES
        return any("1 read returned nil after a write had completed" in each for each in verdict.warnings)

    write = ("write", "1", "1")
    read = ("read", "nil", "1")
    nothing = ("read", "nil", "nil")
    assert warned(write, read, nothing)
    assert not warned(nothing, write, read)
    assert not warned(write, read, ("write", "nil", "nil"), nothing)
    of_x = [(f, *(f"[:x {value}]" for value in values)) for f, *values in (write, read)]
    of_y = "[:y nil]"
    assert not warned(*of_x, ("read", of_y, of_y))
    assert warned(*of_x, ("read", "[:x nil]", "[:x nil]"))


# Initial states and keys


@pytest.mark.parametrize(
    ("model", "initial", "look", "wrong"),
    [
        ("register", 7, ("read", None, 7), 1),
        ("kv", 7, ("get", ["k", None], ["k", 7]), 1),
        ("append", [1, 2], ("read", None, [1, 2]), [2, 1]),
        ("counter", 7, ("read", None, 7), 1),
        ("fetch-add", 7, ("fetch-add", 1, [1, 7]), 1),
        ("set", [1, 2], ("read", None, [2, 1]), [1]),
        ("queue", [1, 2], ("dequeue", None, 1), [2, 1]),
        ("stack", [1, 2], ("pop", None, 2), [2, 1]),
        ("mutex", True, ("release", None), False),
        ("set-final", [1, 2], ("read", None, [2, 1]), [1]),
        ("set-full", [1, 2], ("read", None, [2, 1]), [1]),
        ("counter-bounds", 7, ("read", None, 7), 1),
        ("total-queue", [1], ("dequeue", None, 1), [2]),
    ],
)
def test_an_object_may_begin_with_something(model: str, initial: Any, look: Any, wrong: Any) -> None:
    assert judge(one_by_one(look), model, initial=initial).valid is YES
    assert judge(one_by_one(look), model, initial=wrong).valid is NO
    if model not in ("register", "kv"):  # which hold anything
        with pytest.raises(HistoryError, match=f"{model} cannot have the initial state x; expected "):
            judge(one_by_one(look), model, initial="x")


@pytest.mark.parametrize(
    ("model", "initial", "looks"),
    [
        (
            "kv",
            {"a": "x", "7": "y"},
            [("get", "a", "x"), ("get", 7, "y"), ("put", "a", "z"), ("get", "b", "")],
        ),
        ("cas-register", {"a": 5}, [("cas", "a", [5, 6]), ("read", "a", 6), ("write", "b", 1)]),
        ("counter", {"a": 5}, [("add", "b", 1), ("read", "a", 5), ("read", "b", 1)]),
        ("set-final", {"a": [5]}, [("add", "b", 1), ("add", "a", 6), ("read", "a", [5, 6])]),
    ],
)
def test_each_key_may_begin_with_something_else(model: str, initial: Any, looks: Any) -> None:
    reads = ("get", "read")
    run = one_by_one(*((f, [key, None if f in reads else v], [key, v]) for f, key, v in looks))
    assert judge(run, model, initial=initial, keyed=True).valid is YES
    assert judge(run, model, initial=initial | {"a": [1] if model == "set-final" else 1}).valid is NO
    with pytest.raises(
        HistoryError, match="the history has no key q; an initial state that is a JSON object must map"
    ):
        judge(run, model, initial={"q": initial["a"]})


def test_each_register_of_transactions_may_begin_with_something_else() -> None:
    look = ("txn", [["r", "x", None], ["r", "y", None]], [["r", "x", 5], ["r", "y", 0]])
    write = ("txn", [["w", "x", 1]], [["w", "x", 1]])
    for run, valid in ((one_by_one(look, write), YES), (one_by_one(write, look), NO)):
        assert judge(run, "rw-register", initial={"x": 5, "y": 0}).valid is valid
    found = judge(one_by_one(write, look), "rw-register", initial={"x": 5, "y": 0})
    assert "read x = 5, before T2 wrote x = 1" in found.summary
    with pytest.raises(HistoryError, match="the history has no key q"):
        judge(one_by_one(look), "rw-register", initial={"q": 5})


@pytest.mark.parametrize(
    ("model", "initial", "look", "told"),
    [
        ("queue", [1, 2], ("dequeue", None, 2), "the initial enqueue (value 1) completed before"),
        ("mutex", True, ("acquire", None), "The initial acquire and acquire #0 (process 0) both"),
        ("set-final", [1], ("read", None, []), "element 1 was acknowledged before the final read #0"),
    ],
)
def test_the_initial_state_has_no_number_in_messages(model: str, initial: Any, look: Any, told: str) -> None:
    assert told in judge(one_by_one(look), model, initial=initial).summary


@pytest.mark.parametrize(
    ("model", "write", "read"),
    [
        ("register", ("write", 1), ("read", None, "1")),
        (
            "rw-register",
            ("txn", [["w", "x", 1]], [["w", "x", 1]]),
            ("txn", [["r", "x", None]], [["r", "x", "1"]]),
        ),
    ],
)
def test_a_text_that_looks_like_a_number_is_quoted(model: str, write: Any, read: Any) -> None:
    """Else the message would be: returned 1, but no write of 1 is recorded."""
    assert ' of "1"' in judge(one_by_one(write, read), model).summary.replace("wrote", "of")


def test_a_bank_may_begin_with_balances() -> None:
    run = one_by_one(("transfer", {"from": "a", "to": "b", "amount": 1}), ("read", None, {"a": 0, "b": 3}))
    assert judge(run, "bank", initial={"a": 1, "b": 2}).valid is YES
    assert judge(run, "bank", initial={"a": 1, "b": 3}).valid is NO


def test_each_key_is_an_object_of_its_own() -> None:
    run = [("add", ["x", 1]), ("add", ["y", 2]), ("read", ["x", None], ["x", [1]])]
    found = judge(one_by_one(*run), "set-full")
    assert (found.valid, found.evidence) == (YES, {"objects": 2, "vacuous_objects": 1})
    lost = judge(one_by_one(*run, ("read", ["y", None], ["y", []])), "set-full", keyed=True)
    assert (lost.valid, lost.anomalies[0].message[:15]) == (NO, "y: element 2 of")
    assert judge(one_by_one(*run), "set-full", keyed=False).valid is NO
    with pytest.raises(HistoryError, match=r"op 0: value 1; expected \[key, value\]"):
        judge(one_by_one(("add", 1)), "set-full", keyed=True)


# Timeouts that are recorded as failures


@pytest.mark.parametrize(
    ("model", "f", "look"),
    [
        ("register", "write", ("read", None, 2)),
        ("cas-register", "write", ("cas", [2, 3])),
        ("set", "add", ("read", None, [2])),
        ("queue", "enqueue", ("dequeue", None, 2)),
        ("set-final", "add", ("read", None, [2])),
        ("total-queue", "enqueue", ("dequeue", None, 2)),
    ],
)
def test_a_failed_write_that_was_read_is_named_as_such(model: str, f: str, look: Any) -> None:
    found = judge(one_by_one((f, 2, "fail", ":socket-timeout"), look), model)
    assert found.valid is NO
    assert "recorded as failed (:socket-timeout)" in found.summary
    assert found.warnings[0].startswith(f"{f} #0 failed with a timeout, but may have happened:")
    assert not judge(one_by_one((f, 2, "fail", "duplicate key"), look), model).warnings


def test_a_value_from_the_beginning_asks_for_the_initial_state() -> None:
    found = judge(one_by_one(("read", None, 0), ("write", 3)), "register")
    assert found.summary.count("--initial 0") == 1


@pytest.mark.parametrize(
    ("model", "calls", "state"),
    [
        ("counter", [("read", None, 10), ("add", 3), ("read", None, 13)], "10"),
        ("counter-bounds", [("read", None, 10), ("decrement", 3), ("read", None, 7)], "10"),
        ("fetch-add", [("fetch-add", 3, [3, 10]), ("read", None, 13)], "10"),
        ("set-full", [("add", 1), ("read", None, [7, 1])], "'[7]'"),
        ("queue", [("dequeue", None, 7), ("enqueue", 1), ("dequeue", None, 8)], "'[7,8]'"),
        ("stack", [("pop", None, 7), ("pop", None, 8)], "'[8,7]'"),
        ("mutex", [("release", None), ("acquire", None)], "true"),
        ("register", [("read", None, 0), ("write", 3), ("write", 0)], "0"),
        ("cas-register", [("read", ["x", None], ["x", 0]), ("write", ["x", 0])], """'{"x":0}'"""),
        ("set", [("add", ["x", 1]), ("read", ["x", None], ["x", [1, 2]])], """'{"x":[2]}'"""),
    ],
)
def test_an_initial_state_that_explains_all_is_suggested(model: str, calls: Any, state: str) -> None:
    verdict = judge(one_by_one(*calls), model)
    assert verdict.valid is NO
    told = f"the history may start from another state: with --initial {state} the verdict is yes"
    assert verdict.warnings == (told,)


@pytest.mark.parametrize(
    "calls", [[("read", None, 10), ("add", 3), ("read", None, 3)], [("add", 3), ("read", None, 6)]]
)
def test_no_initial_state_is_suggested_for_other_errors(calls: Any) -> None:
    """Neither where it does not explain all, nor where an addition may have been made twice."""
    verdict = judge(one_by_one(*calls), "counter")
    assert (verdict.valid, verdict.warnings) == (NO, ())


# Faults


def test_successes_during_faults_are_counted() -> None:
    did = [Did(at, "read", None, 10 * at, 10 * at + 5) for at in range(4)]
    for inject, heal, invoked, succeeded in ((8, 27, 2, 2), (8, 13, 1, 0), (8, None, 3, 3), (50, 60, 0, 0)):
        run = history(ops(Did(9, "write", None, 0, 1), *did, faults=fault(1, "kill", ["n1"], inject, heal)))
        verdict = judge(run, "register")
        assert verdict.evidence["under_faults"] == {"faults": 1, "invoked": invoked, "succeeded": succeeded}
        assert bool(verdict.warnings) == (not succeeded)


def test_a_jepsen_nemesis_tells_when_faults_lasted(tmp_path: Path) -> None:
    client = "{:process %d :type :invoke :f :read}{:process %d :type :ok :f :read :value 1}"
    nemesis = "{:process :nemesis :type :info :f :%s}"

    def succeeded(*happened: str | int) -> list[int]:
        texts = [client % (each, each) if isinstance(each, int) else nemesis % each for each in happened]
        (tmp_path / "h").write_text("\n".join(texts))
        figures = judge(read_history(tmp_path / "h"), "register").evidence.get("under_faults", {})
        return [figures[name] for name in ("faults", "succeeded")] if figures else []

    assert succeeded(0) == []
    assert succeeded(0, "start-partition", "start-partition", 1, 2, "stop-partition", 3) == [1, 2]
    assert succeeded(0, "kill", 1, "pause", 2, "resume", 3, "start", 4) == [2, 3]
    assert succeeded(0, "start", 1, "stop", 2, "check-offsets", 3) == [1, 1]
    assert succeeded("isolate", "heal-all", 1) == [1, 0]


# The order of the lines, and that of :time

W = "{:process %d :type :%s :f :write :value %d :time %d}"
R = "{:process %d :type :%s :f :read :value %s :time %d}"


def in_order(folder: Path, order: Any, *lines: str) -> History:
    (folder / "h").write_text("\n".join(lines))
    return read_history(folder / "h", order=order)


def test_lines_written_when_operations_ended_are_judged_in_both_orders(tmp_path: Path) -> None:
    late = (
        W % (0, "invoke", 1, 10), W % (0, "ok", 1, 20),
        W % (1, "invoke", 2, 25), W % (1, "ok", 2, 30),
        R % (2, "invoke", "nil", 21), R % (2, "ok", "1", 32),
    )  # fmt: skip
    assert judge(in_order(tmp_path, "lines", *late), "register").valid is NO
    assert judge(in_order(tmp_path, "time", *late), "register").valid is YES
    verdict = judge(in_order(tmp_path, None, *late), "register")
    assert (verdict.valid, verdict.evidence["by_order"]) == (UNKNOWN, {"lines": "no", "time": "yes"})
    assert "1 line of the file has an earlier :time than a line above" in verdict.warnings[0]
    assert f"{tmp_path / 'h'}:5" in verdict.warnings[0]


def test_times_may_be_seconds(tmp_path: Path) -> None:
    lines = (W % (0, "invoke", 1, 7), W % (0, "ok", 1, 8), R % (1, "invoke", "nil", 7), R % (1, "ok", "1", 9))
    seconds = [line.replace(":time ", ":time 0.") for line in lines]
    found = in_order(tmp_path, "time", *seconds)
    assert [op.time_ns for op in found.ops] == [700_000_000, 700_000_001, 800_000_000, 900_000_000]
    assert in_order(tmp_path, None, *seconds).by_time is not None


@pytest.mark.parametrize(
    "time", ['#inst "2020-01-01T00:00:00.0%02d-00:00"', '"2020-01-01T00:00:00.0%02dZ"', "17000000000%02d.5"]
)
def test_times_may_be_dates_or_fractions_of_milliseconds(tmp_path: Path, time: str) -> None:
    """These were taken for no times, and what contradicted them went unseen."""
    late = (
        (0, "invoke", 10),
        (0, "ok", 20),
        (1, "invoke", 25),
        (1, "ok", 30),
        (2, "invoke", 21),
        (2, "ok", 32),
    )
    lines = [
        (W % (process, kind, process + 1, 0) if process < 2 else R % (2, kind, "1", 0))[:-2] + time % at + "}"
        for process, kind, at in late
    ]
    assert judge(in_order(tmp_path, None, *lines), "register").evidence["by_order"] == {
        "lines": "no",
        "time": "yes",
    }


def test_small_steps_back_that_change_nothing_are_no_warning(tmp_path: Path) -> None:
    """Genuine Jepsen histories have them: here two invocations, and two completions, change places."""
    lines = (
        W % (0, "invoke", 1, 10), R % (1, "invoke", "nil", 9), W % (0, "ok", 1, 21), R % (1, "ok", "1", 20),
    )  # fmt: skip
    found = in_order(tmp_path, None, *lines)
    assert found.by_time is None
    assert [op.time_ns for op in found.ops] == [10, 11, 21, 22]
    assert [op.time_ns for op in in_order(tmp_path, "time", *lines).ops] == [9, 10, 20, 21]


def test_times_of_a_process_that_go_back_give_no_order(tmp_path: Path) -> None:
    lines = (
        W % (0, "invoke", 1, 10),
        W % (0, "ok", 1, 20),
        R % (0, "invoke", "nil", 15),
        R % (0, "ok", "1", 30),
    )
    verdict = judge(in_order(tmp_path, None, *lines), "register")
    assert verdict.valid is YES
    assert "the times give no order" in verdict.warnings[0]
    with pytest.raises(HistoryError, match="the next operation of process 0 has the earlier time 15"):
        in_order(tmp_path, "time", *lines)
