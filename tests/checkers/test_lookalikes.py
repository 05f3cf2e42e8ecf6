"""A violation keeps its verdict, and gets a hint if two keys or values only look alike."""

import pytest

from crosswind.checkers.history import History, Op
from crosswind.checkers.judging import judge

LOOKALIKES = [
    ("Ann", "ann", "upper and lower case"),
    ("caf\xe9", "cafe\u0301", "their Unicode form"),
    ("ann", "ann ", "spaces or invisible characters"),
    ("a\u200bnn", "ann", "spaces or invisible characters"),
    ("a b", "a\xa0b", "spaces or invisible characters"),
    ("CAF\xc9", " cafe\u0301", "their spelling"),
]
# For each model, calls that write under one key and read under another: a function, its argument and its result.
WRITE_THEN_READ = {
    "register": lambda one, other: [("write", [one, 5], [one, 5]), ("read", [other, None], [other, 5])],
    "kv": lambda one, other: [("put", [one, "x"], [one, "x"]), ("get", [other, None], [other, "x"])],
    "rw-register": lambda one, other: [
        ("txn", [["w", one, 5]], [["w", one, 5]]),
        ("txn", [["r", other, None]], [["r", other, 5]]),
    ],
    "list-append": lambda one, other: [
        ("txn", [["append", one, 5]], [["append", one, 5]]),
        ("txn", [["r", other, None]], [["r", other, [5]]]),
    ],
}


def judged(model, calls):
    ops = []
    for function, argument, result in calls:
        ops.append(Op(len(ops), len(ops), 0, "invoke", function, argument))
        ops.append(Op(len(ops), len(ops), 0, "ok", function, result))
    return judge(History(ops), model)


def hints(verdict):
    return [warning for warning in verdict.warnings if "differ only in" in warning]


@pytest.mark.parametrize("model", WRITE_THEN_READ)
@pytest.mark.parametrize(("one", "other", "cause"), [*LOOKALIKES, (1, "1", "their type")])
def test_a_key_that_looks_like_another_is_named(model, one, other, cause):
    verdict = judged(model, WRITE_THEN_READ[model](one, other))
    assert verdict.valid == "no"
    assert any("two keys" in hint and cause in hint for hint in hints(verdict))


def test_a_partition_of_a_log_that_looks_like_another_is_named():
    send = ("send", [["send", "Orders", 5]], [["send", "Orders", [0, 5]]])
    poll = ("poll", [["poll"]], [["poll", {"orders": [[0, 5]]}]])
    assert "two keys" in hints(judged("log", [send, poll]))[0]


@pytest.mark.parametrize(("model", "function"), [("register", "write"), ("set-full", "add")])
@pytest.mark.parametrize(("written", "seen", "cause"), LOOKALIKES)
def test_a_value_that_looks_like_a_written_one_is_named(model, function, written, seen, cause):
    result = seen if model == "register" else [seen]
    verdict = judged(model, [(function, written, written), ("read", None, result)])
    assert verdict.valid == "no"
    assert cause in hints(verdict)[0]


def test_a_hint_shows_the_difference_that_the_eye_cannot_see():
    [hint] = hints(judged("register", WRITE_THEN_READ["register"]("caf\xe9", "cafe\u0301")))
    assert r'"cafe\u0301"' in hint


def test_lookalikes_that_have_no_part_in_the_violation_get_no_hint():
    register = WRITE_THEN_READ["register"]
    sound_calls = register("Ann", "Ann") + register("ann", "ann")
    assert judged("register", sound_calls).valid == "yes"
    verdict = judged("register", sound_calls + register("bob", "eve"))
    assert verdict.valid == "no"
    assert not hints(verdict)
