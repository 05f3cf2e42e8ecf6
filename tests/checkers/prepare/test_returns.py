"""Every model judges what a user's methods return, through `history.expect` and through `model =`."""

from types import SimpleNamespace

import pytest

from crosswind.checkers.history import History, Op
from crosswind.checkers.judging import JUDGES
from crosswind.checkers.linear.operations import IMPOSSIBLE, Model
from crosswind.checkers.own.asserts import own_verdicts
from crosswind.checkers.own.operations import completion_value
from crosswind.harness.judging.own_checks import own_checks


def history(calls):
    """Make a history of (method, argument, result, process), one after another. The last call is a final read."""
    ops = []
    for f, value, result, *process in calls:
        for kind, said in (("invoke", value), ("ok", completion_value(value, result))):
            ops.append(Op(len(ops), len(ops), sum(process), kind, f, said))
    return History(ops, facts={"own_workload": True, "final_reads": {"ops": [len(ops) - 2]}})


def case(model, *calls, right, wrong):
    """The last call is (method, argument, process); it returns `right` or `wrong`."""
    *before, (f, value, *process) = calls
    twins = [[*before, (f, value, result, *process)] for result in (right, wrong)]
    return pytest.param(model, *twins, id=f"{model} {f} {value} {right}")


def batch(*events):
    return [{"from": 0, "events": list(events)}]


def reads(x, y):
    return [["r", "x", x], ["r", "y", y]]


WRITE = ("write", 1, "OK")
ADD = ("add", 1, True)
ADDS = [("add", ["k", 1], 1), ("add", ["j", 2], 1)]
SEND = ("send", [["send", "a", 7]], [["send", "a", [0, 7]]])
MOVE = {"from": 0, "to": 1, "amount": 2}
CASES = [
    case("register", WRITE, ("read", None), right=1, wrong=2),
    case("register", ("put", ["k", 1], None), ("get", "k"), right=1, wrong=None),
    case("register", ("write", ["k", 1], None), ("read", ["k", None]), right=1, wrong=None),
    case("register", ("write", ["k", 1], None), ("delete", "k", True), ("read", "k"), right=None, wrong=1),
    case("cas-register", WRITE, ("cas", [1, 2]), right=True, wrong=False),
    case("cas-register", ("write", ["k", 1], None), ("cas", ["k", 3, 2]), right=False, wrong=True),
    case("kv", ("put", ["k", "a"], 1), ("append", ["k", "b"], 2), ("get", "k"), right="ab", wrong="a"),
    case("kv", ("put", ["k", "a"], 1), ("cas", ["k", "a", "b"]), right=True, wrong=False),
    case("append", ("append", 1, 1), ("append", 5, 2), ("read", None), right=[1, 5], wrong=[5, 1]),
    case("counter", ("add", 3, 3), ("increment", None, 4), ("read", None), right=4, wrong=3),
    case("fetch-add", ("fetch-add", 5, 0), ("fetch-add", 1), right=5, wrong=0),
    case("fetch-add", ("add", 5, [5, 0]), ("fetch-and-add", 1), right=[1, 5], wrong=[1, 0]),
    case("fetch-add", ("fetch-add", ["k", 5], 0), ("fetch-add", ["k", 1]), right=5, wrong=0),
    case("set", ADD, ("read", None), right=[1], wrong=[]),
    case("set", ADD, ("contains", 1), right=True, wrong=False),
    case("set", ADD, ("contains", 2), right=[2, False], wrong=[2, True]),
    case("set", *ADDS, ("contains", ["k", 2]), right=False, wrong=True),
    case("queue", ("enqueue", 1, 1), ("enqueue", 7, 2), ("dequeue", None), right=1, wrong=7),
    case("stack", ("push", ["s", 1], 1), ("push", ["s", 7], 2), ("pop", "s"), right=7, wrong=1),
    case("mutex", ("acquire", None, True), ("acquire", None, 1), right=False, wrong=True),
    case("mutex", ("lock", None, True), ("unlock", None, True), ("unlock", None), right=False, wrong=True),
    case("reentrant-mutex", *[("acquire", None, True)] * 2, ("acquire", None, 1), right=False, wrong=True),
    case("semaphore", ("acquire", 1, True), ("acquire", 1, 1), right=False, wrong=True),
    case("fenced-mutex", ("acquire", None, 5), ("release", None, None), ("acquire", None), right=6, wrong=4),
    case("fenced-mutex", ("lock", ["l", None], 5), ("lock", ["l", None], 1), right=False, wrong=6),
    case(
        "list-append",
        ("txn", [["append", "x", 1]], None),
        ("transact", [["r", "x", None]]),
        right=[["r", "x", [1]]],
        wrong=[["r", "x", []]],
    ),
    case(
        "rw-register",
        ("txn", [["w", "x", 1]], [["w", "x", 1]]),
        ("txn", reads(None, None)),
        right=reads(1, None),
        wrong=reads(None, None),
    ),
    case(
        "phantom",
        ("txn", [["insert", 1, None]], [["insert", 1, None]]),
        ("txn", [["r", [0, 9], None]]),
        right=[["r", [0, 9], [1]]],
        wrong=[["r", [0, 9], []]],
    ),
    case("set-final", ADD, ("read", None), right=[1], wrong=[]),
    case("set-full", ADD, ("read", None), right=[1], wrong=[]),
    case("set-full", *ADDS, ("read", "j"), right=[2], wrong=[1]),
    case("counter-bounds", ("add", 3, "OK"), ("read", None), right=3, wrong=2),
    case("counter-final", ("add", 3, "OK"), ("read", None), right=3, wrong=2),
    case("total-queue", ("enqueue", 1, "id"), ("drain", None), right=[1], wrong=[]),
    case("total-queue", ("enqueue", 1, "id"), ("dequeue", None), right=1, wrong=None),
    case(
        "log",
        SEND,
        ("assign", ["a"], None),
        ("poll", [["poll"]]),
        right=[["poll", {"a": [[0, 7]]}]],
        wrong=[["poll", {"a": [[1, 7]]}]],
    ),
    case(
        "watch",
        ("publish", "a", 3),
        ("publish", "b", 4),
        ("poll", None),
        right=batch([3, "a"], [4, "b"]),
        wrong=batch([4, "b"]),
    ),
    case(
        "jobs",
        ("submit", {"job": "a", "records": [1, 2]}, None),
        ("state", {"job": "a"}, "succeeded"),
        ("output", {"job": "a"}),
        right=[2, 1],
        wrong=[1],
    ),
    case("unique-ids", ("generate", None, 1), ("generate", None), right=2, wrong=1),
    case(
        "bank", ("read", None, [5, 5]), ("transfer", MOVE, True), ("read", None), right=[3, 7], wrong=[3, 5]
    ),
    case(
        "long-fork",
        ("write", [["w", "x", 1]], "OK"),
        ("write", [["w", "y", 1]], None),
        ("read", reads(None, None), reads(1, None)),
        ("read", reads(None, None)),
        right=reads(1, 1),
        wrong=reads(None, 1),
    ),
]


def test_no_model_lacks_a_case():
    assert {one.values[0] for one in CASES} == set(JUDGES)


@pytest.mark.parametrize(("model", "right", "wrong"), CASES)
def test_a_model_judges_what_methods_return(model, right, wrong):
    for calls, valid in ((right, "yes"), (wrong, "no")):
        ((name, check),) = own_checks(SimpleNamespace(model=model), ())
        (stated,) = own_verdicts(name, check, history(calls))
        names = {f: f"my_{f}" for f, *_ in calls}
        renamed = history([(names[f], *rest) for f, *rest in calls])
        (expected,) = own_verdicts(name, lambda it, names=names: it.expect(model, **names), renamed)
        assert (stated.valid, expected.valid) == (valid, valid), stated.summary


@pytest.mark.parametrize(("result", "valid"), [(6, "yes"), (3, "no")])
def test_a_model_of_ones_own_gets_every_result(result, valid):
    def step(state, op):
        return state * op.argument if op.result == state * op.argument else IMPOSSIBLE

    calls = history([("times", 2, 2), ("times", 3, result)])
    (verdict,) = own_verdicts("mine", lambda it: it.expect(Model("product", "", 1, step)), calls)
    assert verdict.valid == valid
