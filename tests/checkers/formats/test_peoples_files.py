"""Histories as people's programs and spreadsheets write them."""

import csv
import io
import json
import re
from pathlib import Path

import pytest

from crosswind.checkers.formats.reading import FORMATS, read_history
from crosswind.checkers.history import HistoryError
from crosswind.checkers.judging import judge


@pytest.fixture
def read(tmp_path):
    def read(content, **options):
        path = tmp_path / "history"
        path.write_bytes(content.encode() if isinstance(content, str) else content)
        return read_history(path, **options)

    return read


@pytest.mark.parametrize("between", ["\n", " "])
def test_final_reads_are_listed_by_their_invocations(read, between):
    lines = [
        "{:process 0, :type :invoke, :f :read, :value nil, :final? false}",
        "{:process :nemesis, :type :info, :f :stop, :final? true}",
        "{:process 1, :type :invoke, :f :read, :value nil, :final? true}",
        "{:process 2, :type :invoke, :f :read, :value nil}",
        "{:process 2, :type :ok, :f :read, :value [], :final? true}",
    ]
    assert read(between.join(lines)).facts["final_reads"] == {"ops": [2, 3]}
    assert "final_reads" not in read(lines[0]).facts


def as_json(records):
    return "\n".join(map(json.dumps, records))


def as_edn(records):
    return "\n".join(
        "{"
        + ", ".join(f":{k} {':' + v if k in ('type', 'f') else json.dumps(v)}" for k, v in one.items())
        + "}"
        for one in records
    ).replace("null", "nil")


def as_csv(records, **dialect):
    text = io.StringIO()
    writer = csv.DictWriter(text, records[0], **dialect)
    writer.writeheader()
    writer.writerows(records)
    return text.getvalue()


def op_maps(clock="time", spell=int):
    """Return a history that is right by its lines, and has a stale read by its times."""
    calls = [(3, "write", 41, 8), (3, "read", 41, 14), (4, "write", 42, 11)]
    return [
        {"process": process, "type": kind, "f": f, "value": value, clock: spell(began + ended)}
        for process, f, value, began in calls
        for ended, kind in enumerate(("invoke", "ok"))
    ]


@pytest.mark.parametrize("write", [as_json, as_edn, as_csv])
@pytest.mark.parametrize("clock", ["time", "Timestamp", "time_ns", "uhr"])
def test_times_count_in_any_spelling(read, write, clock):
    for spell in (int, str, "{}.5".format, "09:00:{:02}".format, "2031-05-06T07:08:09.{:09}Z".format):
        verdict = judge(read(write(op_maps(clock, spell))), "register")
        assert verdict.evidence == {"by_order": {"lines": "yes", "time": "no"}}
        assert clock in verdict.warnings[0]


def test_a_request_number_is_no_clock(read):
    assert judge(read(as_json(op_maps("request", lambda time: (time + 1) // 3))), "register").valid == "yes"


def test_unreadable_or_missing_times_are_not_dropped_silently(read):
    text = as_json(op_maps("time", "1/{}/31".format))
    with pytest.raises(HistoryError, match=r":1:1: time '1/8/31'.*--order lines"):
        read(text)
    assert judge(read(text, order="lines"), "register").valid == "yes"
    gap = as_json(op_maps("time", lambda time: None if time == 9 else time))
    assert "the times give no order" in judge(read(gap), "register").warnings[0]


def test_every_way_to_save_a_history_gives_the_same_operations(read):
    records = op_maps()
    table = as_csv(records)
    for saved in (
        table.upper(),
        table.replace("value", "result"),
        f"```csv\n{table}```\n",
        "// exported\n" + as_json(records).replace(": 3,", ": 3.0,"),
        table.replace(",", " , ").replace("41", "41.0"),
        table.replace("\r\n", "\r").encode("utf-8-sig"),
        table.replace("\r\n", ",,\n,,,\n"),
        as_csv(records, delimiter="\t", quoting=csv.QUOTE_ALL).encode("utf-16"),
        ("sep=;\nPrüfung;;\n\n" + as_csv(records, delimiter=";")).encode("cp1252"),
        as_json(records).upper(),
        as_edn(records).upper(),
        as_edn(records).replace(":ok", ":OK"),
        as_edn(records).replace(":process", ":client-id"),
    ):
        assert read(saved).ops == read(as_json(records)).ops, saved


def test_cells_become_values(read):
    long = list(range(30_000))
    cells = {"007": "007", "1,5": 1.5, "TRUE": True, "[:a nil]": ["a", None], "a\nb": "a\nb", str(long): long}
    rows = [{"process": at, "type": "invoke", "f": "write", "value": cell} for at, cell in enumerate(cells)]
    assert [op.value for op in read(as_csv(rows, delimiter=";")).ops] == list(cells.values())
    digits = "op,key,value,start,end\nappend,k,1,1,2\nappend,k,2,3,4\nget,k,{},5,6"
    assert [judge(read(digits.format(seen)), "kv").valid for seen in (12, 21, "")] == ["yes", "no", "no"]


def call(op, began, ended, output=None, **more):
    return {
        "ClientId": 0,
        "Input": {"Op": op, "Key": "k", **more},
        "Call": began,
        "Output": output,
        "Return": ended,
    }


@pytest.mark.parametrize(
    ("second", "seen", "valid"),
    [
        (call("Put", 3, 6, Value="b"), "a", "no"),
        (call("Put", 3, 6, Value="b"), {"Value": "b"}, "yes"),
        (call("put", 3, 7, Value="b"), "a", "yes"),
        (call("put", 3, 7, Value="b"), None, "no"),
        (call("put", 3, 7, Value="b"), {"Value": "a", "Found": False}, "no"),
        (call("put", 3, 7, Value="b"), {"Err": "ErrNoKey"}, "no"),
        (call("put", 3, None, Value="b"), "b", "yes"),
        (call("put", 9, None, Value="b"), "b", "no"),
        (call("put", 3, 2**63 - 1, Value="b"), "a", "yes"),
        (call("put", 3, 4, {"Unknown": True}, Value="b"), "a", "yes"),
        (call("put", 3, 4, {"Status": "fail"}, Value="b"), "b", "no"),
        (call("cas", 3, 4, {"Ok": True}, Old="a", New="b"), "b", "yes"),
        (call("cas", 3, 4, {"Ok": False}, Old="a", New="b"), "a", "no"),
        (call("cas", 3, 4, False, Old="c", New="b"), "a", "yes"),
    ],
)
def test_call_records_are_judged_by_their_times(read, second, seen, valid):
    records = [call("get", 7, 8, seen, Value=""), second, call("put", 1, 2, Value="a")]
    assert judge(read(as_json(records)), "kv").valid == valid


def test_events_are_paired_by_their_ids(read):
    put = {"Kind": False, "Id": 5, "Value": {"Op": "put", "Key": "k", "Value": "a"}}
    get = {"Kind": False, "Id": 6, "Value": {"Op": "get", "Key": "k"}}
    done, seen = ({"Kind": True, "Id": number, "Value": {"Value": ""}} for number in (5, 6))
    assert judge(read(json.dumps([put, get, done, seen])), "kv").valid == "yes"
    assert judge(read(json.dumps([put, done, get, seen])), "kv").valid == "no"


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("type,f,value\ninvoke,cas,[1,2]", ":2: more cells"),
        ('type,f,value\n\ninvoke,write,"1\nok,write,1', ":3: not a row"),
        ("process,f,value\n1,read,2", "a column named `type`"),
        ("type,f,value\ninvoke,write,#REF!", "a spreadsheet's error"),
        ('{"value": NaN}\n{}', ":1: not a line of JSON"),
        ("type,f,value,Value\n", "same name"),
        ("type,f,time\ninvoke,read,1.7E+18", "rounded"),
        ("type;f;time\ninvoke;read;900\nok;read;1.000", "decimals or thousands"),
        ("type,f,value\ninvoke,read,['a']", "neither JSON nor EDN"),
        pytest.param("type,f,value\ninvoke,write," + "[" * 200 + "]" * 200, "too deep", id="deep"),
        (json.dumps(call(1, 1, 2)), "expected the name"),
        (json.dumps(call("get", 3, 2)), "before its call"),
        (json.dumps(call("get", 1, 2, {"Data": 1})), "a field 'data'"),
        (json.dumps(call("get", 1, 2, {"Ok": False})), "Ok=false"),
        ('{"Kind": true, "Id": 1}', "one call and then one return"),
    ],
)
def test_ambiguous_files_are_refused(read, text, complaint):
    with pytest.raises(HistoryError, match=complaint):
        read(text)


def test_only_the_operations_of_a_log_need_to_be_utf_8(read):
    log = b'Zeit\xfcberschreitung\nINFO  jepsen.util - 4\t:invoke\t:write\t"%s"\n'
    assert [op.value for op in read(log % "ü".encode()).ops] == ["ü"]
    with pytest.raises(HistoryError, match=":2: "):
        read(log % b"\xfc")


def test_the_page_lists_every_format_and_its_examples_agree(read):
    page = (Path(__file__).parents[3] / "docs/reference/history-files.md").read_text(encoding="utf-8")
    assert set(re.findall(r"^\| `(\S+)`", page.split("\n## ")[1], re.MULTILINE)) == set(FORMATS)
    one, other = map(read, re.findall(r"```(?:json|csv)\n(.*?)```", page, re.DOTALL))
    assert one.ops == other.ops
    assert judge(one, "kv").valid == "yes"
