"""What a file does not tell is not invented: values that are missing, and the order of a set."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from crosswind.checkers.formats.reading import read_history
from crosswind.checkers.history import HistoryError
from crosswind.checkers.judging import JUDGES, judge

HISTORIES = Path(__file__).parents[2] / "histories"
WITHOUT_ARGUMENTS = ("mutex", "reentrant-mutex", "semaphore", "unique-ids")


@pytest.fixture(params=[False, True], ids=["whole", "compact"])
def read(tmp_path, request):
    def read(text):
        (tmp_path / "history").write_text(text)
        return read_history(tmp_path / "history", compact=request.param)

    return read


def edn(*calls):
    return "".join(
        f"{{:process 0, :type :{kind}, :f :{f}, :value {value}}}\n"
        for f, *values in calls
        for kind, value in zip(("invoke", "ok"), values, strict=True)
    )


@pytest.mark.parametrize("model", [model for model in JUDGES if model not in WITHOUT_ARGUMENTS])
@pytest.mark.parametrize("blank", [None, "", ["k", None]])
@pytest.mark.parametrize("nil_reads", [None, "unrecorded"])
def test_no_model_decides_without_values(model, blank, nil_reads):
    full = read_history(HISTORIES / f"{model}-valid.edn")
    empty = replace(full, ops=[replace(op, value=blank) for op in full.ops], facts={"nil_reads": nil_reads})
    try:
        verdict = judge(empty, model)
    except HistoryError as error:
        assert "op " in str(error) or "element" in str(error)
    else:
        assert verdict.valid == "vacuous"
        assert "no operation has a recorded value" in verdict.summary


@pytest.mark.parametrize(("model", "write"), [("list-append", "append"), ("rw-register", "w")])
def test_transactions_without_values_are_vacuous(read, model, write):
    calls = [("txn", *[f"[[:{f} :x nil]]"] * 2) for f in (write, "r")]
    assert judge(read(edn(*calls)), model).valid == "vacuous"


def test_one_value_is_enough_to_be_judged(read):
    table = "client,op,key,value,start,end\n1,put,x,{},1,2\n2,get,x,{},3,4\n"
    cells = [("", ""), ("a", ""), ("", "a"), ("0", "0")]
    assert [judge(read(table.format(*two)), "kv").valid for two in cells] == ["vacuous", "no", "no", "yes"]
    assert judge(read("client,op,value,start,end\n1,increment,,1,2\n2,read,,3,4\n"), "counter").valid == "no"


@pytest.mark.parametrize("timed", [False, True])
@pytest.mark.parametrize("form", ["json", "edn", "csv"])
def test_a_field_that_may_hold_the_values_is_named(read, form, timed):
    steps = [(kind, f) for f in ("write", "read") for kind in ("invoke", "ok")]
    maps = [
        {"process": 0, "type": kind, "f": f, "payload": 1} | ({"time": at} if timed else {})
        for at, (kind, f) in enumerate(steps)
    ]
    lines = {
        "json": map(json.dumps, maps),
        "edn": (
            "{" + ", ".join(f":{k} {(':' if type(v) is str else '')}{v}" for k, v in one.items()) + "}"
            for one in maps
        ),
        "csv": (",".join(map(str, row)) for row in [maps[0], *(one.values() for one in maps)]),
    }
    verdict = judge(read("\n".join(lines[form])), "register")
    assert verdict.valid == "vacuous"
    assert "the field `payload` is not used" in verdict.summary


def test_a_no_names_a_field_that_may_explain_it(read):
    verdict = judge(read("client,op,data,result,start,end\n1,put,5,,1,2\n2,get,,5,3,4\n"), "register")
    assert "`data`" in f"{verdict.summary} {verdict.warnings}"


def test_a_first_row_without_its_start_is_told_as_such(read):
    with pytest.raises(HistoryError, match=":2: the record has no call time"):
        read("client,op,value,start,end\n1,put,5,,2\n")


def test_reads_without_values_are_not_called_unanswered(read):
    verdict = judge(read(edn(("write", 1, 1), ("read", "nil", "nil"))), "register")
    assert (verdict.valid, verdict.summary) == (
        "vacuous",
        "no read has a recorded value, so nothing could be wrong",
    )


APPENDS = [("txn", *[f"[[:append :x {element}]]"] * 2) for element in (2, 1)]
SENDS = ("send", "[[:send :a 2] [:send :a 1]]", "[[:send :a [3 2]] [:send :a [4 1]]]")
PUBLISHES = [("publish", 2, 3), ("publish", 1, 4)]


@pytest.mark.parametrize(
    ("model", "calls"),
    [
        ("list-append", [*APPENDS, ("txn", "[[:r :x nil]]", "[[:r :x <2 1>]]")]),
        ("rw-register", [("txn", "<[:w :x 1] [:r :x nil]>", "<[:w :x 1] [:r :x 1]>")]),
        ("append", [("append", 2, 2), ("append", 1, 1), ("read", "nil", "<2 1>")]),
        (
            "append",
            [*[("append", f"[:k {n}]", f"[:k {n}]") for n in (2, 1)], ("read", "[:k nil]", "[:k <2 1>]")],
        ),
        ("cas-register", [("write", 2, 2), ("cas", "<2 1>", "<2 1>")]),
        ("kv", [("put", "<2 1>", "<2 1>"), ("get", "[2 nil]", "[2 1]")]),
        ("fetch-add", [("fetch-add", 2, "<2 0>")]),
        ("log", [SENDS, ("poll", "[[:poll]]", "[[:poll {:a <[3 2] [4 1]>}]]")]),
        ("log", [SENDS, ("poll", "[[:poll]]", "[[:poll {:a [<3 2>]}]]")]),
        ("watch", [*PUBLISHES, ("poll", "nil", "[{:from 0, :events <[3 2] [4 1]>}]")]),
        ("watch", [*PUBLISHES, ("poll", "nil", "[{:from 0, :events [<3 2> [4 1]]}]")]),
        ("bank", [("read", "nil", "[2 2]"), ("transfer", "{}", "{}"), ("read", "nil", "<3 1>")]),
    ],
)
def test_a_set_is_refused_where_the_order_counts(read, model, calls):
    text = edn(*calls)
    assert judge(read(text.replace("<", "[").replace(">", "]")), model).valid == "yes"
    with pytest.raises(HistoryError, match=r"op \d+: .*#\{"):
        judge(read(text.replace("<", "#{").replace(">", "}")), model)


@pytest.mark.parametrize("model", ["set", "set-full", "set-final"])
@pytest.mark.parametrize(("members", "valid"), [("2 1", "yes"), ("2 3", "no")])
def test_a_set_is_read_where_the_order_does_not_count(read, model, members, valid):
    assert (
        judge(read(edn(("add", 2, 2), ("add", 1, 1), ("read", "nil", f"#{{{members}}}"))), model).valid
        == valid
    )
