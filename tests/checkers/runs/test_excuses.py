"""What checkers excuse: each history that passes, beside the nearest one that must fail."""

from dataclasses import replace

import pytest

from crosswind.checkers.history import History, Op
from crosswind.checkers.judging import judge
from tests.checkers.client_ops import (
    NO,
    UNKNOWN,
    VACUOUS,
    YES,
    add,
    crashed,
    happened,
    seen,
    with_final_reads,
)


def ok(f, value=None, answer=None):
    return f, value, "ok", value if answer is None else answer, None


def info(f, value=None):
    return f, value, "info", value, None


def fail(f, value=None, error=None):
    return f, value, "fail", value, error


def read(answer):
    return ok("read", None, answer)


def send(offset, value):
    return ok("send", [["send", "k", value]], [["send", "k", [offset, value]]])


def poll(*offsets):
    return ok("poll", [["poll"]], [["poll", {"k": [[offset, "abc"[offset]] for offset in offsets]}]])


def look(*answers):
    return ok(
        "txn",
        [["r", key, None] for key, _ in enumerate(answers)],
        [["r", *one] for one in enumerate(answers)],
    )


def in_turn(*steps):
    """Return the history of one client, as it is read from one of Jepsen's files."""
    ops = []
    process = 0
    for f, value, end, answer, error in steps:
        ops.append(Op(len(ops), len(ops), process, "invoke", f, value))
        ops.append(Op(len(ops), len(ops), process, end, f, answer, error=error))
        process += end == "info"
    return History(ops, facts={"nil_reads": "unrecorded"})


SENT = [send(0, "a"), send(1, "b"), send(2, "c")]
BANK = [read({"a": 1, "b": 1}), ok("transfer", {"from": "a", "to": "b", "amount": 1})]
WROTE = ok("write", 1)
LOCKED = ok("acquire", None, 1)
BOTH = [["append", 0, 1], ["append", 1, 1]]
# The model and its flags, the common beginning, an end that is excused, and one that is not.
EXCUSES = {
    "crashed write, not failed": ("register", [], [info("write", 2), read(2)], [fail("write", 2), read(2)]),
    "crashed write, only once": (
        "register",
        [WROTE, info("write", 2)],
        [read(1), read(2)],
        [read(2), read(1)],
    ),
    "crashed cas": ("cas-register", [WROTE], [info("cas", [1, 3]), read(3)], [info("cas", [2, 3]), read(3)]),
    "failed cas": (
        "cas-register",
        [WROTE, read(1)],
        [fail("cas", [1, 2])],
        [fail("cas", [1, 2], "mismatch")],
    ),
    "unrecorded nil": ("register", [WROTE, read(1)], [read(None)], [ok("delete"), WROTE, read(None)]),
    "revisions": ("register", [ok("write", 5, 1), ok("write", 6, 2)], [read(6)], [read(2)]),
    "answer OK": ("register", [], [ok("write", "a", "OK"), read("a")], [ok("write", "a", "b"), read("a")]),
    "versions": (
        "register",
        [ok("write", [None, 1], [5, 1])],
        [ok("read", [None, None], [4, 1])],
        [ok("read", [None, None], [5, 2])],
    ),
    "empty text": (
        "kv",
        [],
        [ok("get", [0, None], [0, ""])],
        [ok("put", [0, "a"]), ok("get", [0, None], [0, ""])],
    ),
    "crashed dequeue": (
        "queue",
        [ok("enqueue", 1), info("dequeue")],
        [ok("dequeue")],
        [ok("enqueue", 2), ok("dequeue")],
    ),
    "crashed release": ("mutex", [ok("acquire"), info("release")], [ok("acquire")], [ok("acquire")] * 2),
    "refused acquire": ("mutex", [ok("acquire")], [ok("acquire", None, False)], [ok("acquire", None, True)]),
    "same token": ("fenced-mutex", [LOCKED], [LOCKED], [ok("release"), LOCKED]),
    "refusal is no token": (
        "fenced-mutex",
        [LOCKED, *[ok("acquire", None, False)] * 2],
        [LOCKED],
        [ok("release")] * 2,
    ),
    "stale set": ("set-full", [ok("add", 1)], [read([]), read([1])], [read([1]), read([])]),
    "crashed add": ("set-full", [ok("add", 1), info("add", 2)], [read([1])], [read([1, 2]), read([1])]),
    "crashed increment": ("counter-bounds", [ok("add", 1), info("add", 1)], [read(2)], [read(3)]),
    "crashed enqueue": (
        "total-queue",
        [info("enqueue", 1)],
        [ok("drain", None, [1])],
        [ok("drain", None, [1, 1])],
    ),
    "unpolled end": ("log", SENT, [poll(0, 1)], [poll(0, 2)]),
    "unknown offset": ("log", [SENT[0], send(None, "b"), SENT[2]], [poll(0)], [poll(0, 2)]),
    "assign": ("log", [*SENT, poll(0, 1)], [ok("assign"), poll(0)], [fail("assign"), poll(0)]),
    "subscribe": ("log", [*SENT, poll(0, 1)], [ok("subscribe"), poll(0)], [fail("subscribe"), poll(0)]),
    "rebalance": ("log", [*SENT, ok("subscribe")], [poll(1), poll(0)], [poll(1, 0)]),
    "redelivery": ("log at_least_once", SENT, [poll(0, 1), poll(0, 1, 0)], [poll(1, 0)]),
    "dropped account": ("bank", BANK, [read({"b": 2})], [read({"b": 1})]),
    "debt": ("bank negative_balances", BANK, [read({"a": -1, "b": 3})], [read({"a": -1, "b": 2})]),
    "crashed transaction": (
        "list-append",
        [info("txn", BOTH)],
        [look([], []), look([1], [1])],
        [look([1], [])],
    ),
    "crashed writer": (
        "long-fork",
        [look(None, None)],
        [info("txn", [["w", 0, 1]]), look(1, None)],
        [fail("txn", [["w", 0, 1]]), look(1, None)],
    ),
}
# The same, where the excuse leaves the verdict unknown.
DOUBTS = {
    "no argument": ("register", [WROTE, info("write")], [read(2)], [read(2), read(3)]),
    "removed": ("set-full", [ok("add", 1), ok("add", 2), info("remove", 1)], [read([2])], [read([1])]),
    "crashed poll": ("log", [*SENT, info("poll", [["poll"]])], [poll(2)], [poll(0, 2)]),
    "crashed drain": (
        "total-queue",
        [ok("enqueue", 1)],
        [info("drain"), ok("dequeue")],
        [ok("dequeue"), info("drain")],
    ),
    "unrecorded id": ("unique-ids", [ok("generate"), ok("generate", None, 1)], [], [ok("generate", None, 1)]),
}


@pytest.mark.parametrize("name", EXCUSES | DOUBTS)
def test_an_excuse_goes_no_further(name):
    words, begun, *ends = (EXCUSES | DOUBTS)[name]
    model, *flags = words.split()
    verdicts = [judge(in_turn(*begun, *end), model, **dict.fromkeys(flags, True)).valid for end in ends]
    assert verdicts == [YES if name in EXCUSES else UNKNOWN, NO]


GONE = fail("read", None, '["key-does-not-exist", "none"]')
KEYED = [ok("add", ["a", 1]), ok("read", ["a", None], ["a", [1]])]


@pytest.mark.parametrize(
    ("model", "plain", "more", "warning"),
    [
        ("register", [GONE, WROTE, read(1), fail("read", None, "leader not found")], GONE, "did not exist"),
        ("register", [WROTE, ok("delete"), GONE, WROTE, read(1)], GONE, "did not exist"),
        ("cas-register", [WROTE, read(1)], fail("cas", [1, 2], "not-found"), "did not exist"),
        ("set-full", [ok("broadcast", 1), read([1])], read(None), "returned nil after a write"),
        ("set-full", [ok("add", 1), read([1])], ok("add", 2), "a loss would not show"),
        ("set-final", KEYED, ok("add", ["b", 1]), "nothing about 1 object, such as b"),
        ("log", [SENT[0], poll(0)], SENT[1], "a loss would not show"),
        ("bank", [BANK[0], *BANK], BANK[0], "the same balances"),
    ],
)
def test_a_yes_says_what_it_passed_over(model, plain, more, warning):
    clean = judge(in_turn(*plain), model)
    warned = judge(in_turn(*plain, more), model)
    assert (clean.valid, clean.warnings, warned.valid) == (YES, (), YES)
    assert warning in warned.warnings[0]


def test_a_store_that_shows_nothing_does_not_pass():
    assert judge(in_turn(read({}), BANK[1], read({})), "bank").valid is VACUOUS
    assert judge(in_turn(ok("txn", [["w", 0, 1]]), *[look(None, None)] * 2), "long-fork").valid is VACUOUS


@pytest.mark.parametrize("model", ["set-full", "set-final"])
def test_a_final_read_without_elements_is_not_passed_over(model):
    begun = (add(1, 1), seen("read", [1], 2))
    assert (
        judge(with_final_reads(2, *begun, seen("read", None, 3), nil_reads="unrecorded"), model).valid is NO
    )
    assert "got no answer" in judge(with_final_reads(2, *begun, crashed("read", None, 3)), model).warnings[0]


def test_an_unmarked_read_beside_the_final_one_is_named():
    history = happened(add(1, 1), seen("read", [], 2, 4), seen("read", [1], 3, 5))
    assert "read #2 overlaps the final read" in judge(history, "set-final").warnings[0]


def test_each_key_keeps_its_final_reads():
    history = in_turn(KEYED[0], ok("read", ["a", None], ["a", []]), KEYED[1])
    for final, valid in (([4], YES), ([2, 4], NO)):
        assert judge(replace(history, facts={"final_reads": {"ops": final}}), "set-full").valid is valid
