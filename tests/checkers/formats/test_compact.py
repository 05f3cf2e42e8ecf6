"""Long files: reading in pieces and judging from columns, against the general way; and the limit on memory."""

import gzip
import json
import random
import subprocess
import sys

import pytest

from crosswind.checkers.formats import reading
from crosswind.checkers.formats.reading import read_history
from crosswind.checkers.history import Call, HistoryError, Op
from crosswind.checkers.judging import judge
from crosswind.checkers.linear import objects
from crosswind.checkers.models import LINEAR_MODELS
from crosswind.checkers.table import Table

VALUES = [None, 1, 2, 1.0, True, False, "1", "", "a b", [1, 2], [1, True], [[":r", 1, None]], {"a": 1}]
ODDITIES = {
    "value": VALUES,
    "process": [0, 1, "nemesis", ":nemesis", "c", -1],
    "type": ["ok", "invoke", "info", "OK"],
    "f": ["read", ":write", "delete"],
    "time": [0, 50, None, 7.5],
    "index": [0, None],
    "error": ["timeout", "no such key", "mismatch", ["a", 1]],
    "final?": [True],
    "key": [1, "k"],
    "other": [3],
}


def op_maps(rng, model):
    """Return a short history that is mostly valid and mostly usual."""
    keys = rng.choice([[None], [0, 1], ["x", "y"]])
    states = {}
    pending = {}
    processes = [0, 1, 2]
    found = []
    jitter = rng.choice([0, 0, 1, 2])
    for at in range(rng.randrange(1, 50)):
        client = rng.randrange(3)
        process = processes[client]
        if client in pending:
            f, key, value = pending.pop(client)
            kind = rng.choice(["ok"] * 12 + ["info", "fail"])
            if f == "read":
                value = states.get(key) if rng.random() < 0.95 else None
            elif f == "cas" and states.get(key) != value[0]:
                kind = "fail"
            elif rng.random() < 0.95:
                states[key] = (
                    [*states.get(key, []), value] if f == "append" else value[1] if f == "cas" else value
                )
            processes[client] += 3 * (kind == "info")
        else:
            f = rng.choice(["read", "append"] if model == "append" else ["read", "write", "cas"])
            key = rng.choice(keys)
            kind = "invoke"
            value = {"read": None, "cas": [states.get(key), at]}.get(f, 10**12 + at)
            pending[client] = f, key, value
        value = value if key is None else [key, value]
        time = at + rng.randint(0, jitter)
        found.append(
            {"process": process, "type": kind, "f": f, "value": value, "time": time, "index": 2 * at}
        )
        if rng.random() < 0.03:
            found.append(
                found[-1] | {"process": "nemesis", "type": "info", "f": "start", "index": 2 * at + 1}
            )
    for field in rng.sample(list(ODDITIES), rng.choice([0, 0, 1, 2])):
        rng.choice(found)[field] = rng.choice(ODDITIES[field])
    return found


def edn(value, field=None):
    if isinstance(value, dict):
        return "{" + ", ".join(f":{key} {edn(item, key)}" for key, item in value.items()) + "}"
    if isinstance(value, list):
        return f"[{' '.join(map(edn, value))}]"
    return "nil" if value is None else f":{value}" if field in ("type", "f") else json.dumps(value)


def ours(op):
    return json.dumps(op).replace('"time"', '"time_ns"')


def saved(rng, lines):
    text = rng.choice(["\n", "\n", "\r\n", "\n\n", "\n \n"]).join(lines)
    raw = (rng.choice(["%s\n"] * 6 + ["%s", "\ufeff%s", "[%s]\n", "# title\n%s", "%s\n{"]) % text).encode()
    return gzip.compress(raw) if rng.random() < 0.1 else raw


def saved_as_array(rng, lines):
    return (
        rng.choice(["[%s]"] * 6 + ["[\n%s\n]\n", "[%s,]", "[%s"]) % rng.choice([",", ",\n"]).join(lines)
    ).encode()


def outcome(function, *arguments, **options):
    try:
        return repr(function(*arguments, **options))
    except HistoryError as error:
        return str(error)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "save"), [(edn, saved), (json.dumps, saved), (ours, saved), (json.dumps, saved_as_array)]
)
def test_a_compact_history_is_read_and_judged_like_any_other(line, save, tmp_path, monkeypatch):
    monkeypatch.setattr(reading, "PIECE_BYTES", 700)
    path = tmp_path / "history"
    of_tables = set()

    def judged(model, order, compact):
        history = read_history(path, order=order, compact=compact)
        verdict = judge(history, model)
        if isinstance(history.ops, Table):
            of_tables.add(verdict.valid)
        return list(history.ops), list(history.calls()), history.facts, verdict, verdict.certificate

    for seed in range(150):
        rng = random.Random(seed)
        asked = rng.choice(["append", "cas-register"]), rng.choice([None] * 6 + ["lines", "time"])
        path.write_bytes(save(rng, map(line, op_maps(rng, asked[0]))))
        assert outcome(judged, *asked, True) == outcome(judged, *asked, False), seed
    assert of_tables >= {"yes", "no"}


@pytest.mark.parametrize("model", LINEAR_MODELS.values(), ids=LINEAR_MODELS)
def test_usual_calls_mean_what_the_general_rules_say(model, monkeypatch):
    calls = [
        Call(Op(0, 0, 0, "invoke", f, invoked), Op(1, 1, 0, kind, f, completed, error=error))
        for f in sorted(model.functions | {"get", "put", "delete"})
        for kind, error in (("ok", None), ("info", None), ("fail", "mismatch"), ("fail", "empty"))
        for invoked in (None, 1, "a", True, [1, 2])
        for completed in (invoked, None, 2, False, [1, 1.0])
    ]
    short = [outcome(objects.objects, model, [call], keyed=False) for call in calls]
    monkeypatch.setattr(objects, "_fast_path", lambda model, name: (name, 0))
    assert short == [outcome(objects.objects, model, [call], keyed=False) for call in calls]


PEAK = """
import re, sys
from crosswind.checkers.cli import main
code = main(sys.argv[1:])
print(re.search(r"VmHWM:\\s*(\\d+)", open("/proc/self/status").read())[1])
sys.exit(code)
"""


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
@pytest.mark.parametrize(
    ("line", "around", "gap"), [(edn, "%s", "\n"), (json.dumps, "# read as a whole\n[%s]", ",")]
)
def test_the_memory_limit_holds_while_a_file_is_read(line, around, gap, tmp_path):
    call = gap.join(
        line({"process": 0, "type": kind, "f": "write", "value": [7, *[[1]] * 200]})
        for kind in ("invoke", "ok")
    )
    large = tmp_path / "large"
    small = tmp_path / "small"
    large.write_text(around % gap.join(call.replace("7", str(at)) for at in range(10_000)))
    small.write_text(around % call)
    command = [sys.executable, "-c", PEAK, large, small, "--model=register", "--memory=100MB"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    refused, judged, peak_kb = done.stdout.splitlines()
    assert done.returncode == 2
    assert refused.startswith(f"{large}  unknown  ")
    assert "more than 100 MB of memory; allow more, such as --memory" in refused
    assert judged.startswith(f"{small}  vacuous  ")
    assert int(peak_kb) < 110_000


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
@pytest.mark.parametrize(("operations", "fits"), [(10, True), (150_000, False)])
def test_the_memory_limit_holds_while_the_report_is_written(operations, fits, tmp_path):
    file = tmp_path / "history.edn"
    page = tmp_path / "report.html"
    steps = [(kind, key) for key in range(operations) for kind in ("invoke", "ok")]
    file.write_text(
        "".join(
            f"{{:process 0, :type :{kind}, :f :write, :value [{key // 50} {key}]}}\n" for kind, key in steps
        )
    )
    program = PEAK.replace("checkers.cli", "harness.cli")
    words = ["judge", file, "--model=register", "--memory=150MB", "--html", page]
    done = subprocess.run(
        [sys.executable, "-c", program, *words], capture_output=True, text=True, check=False
    )
    judged, peak_kb = done.stdout.splitlines()
    assert judged.startswith(f"{file}  vacuous  ")
    assert (done.returncode, page.exists()) == (3 if fits else 64, fits)
    assert fits or done.stderr.endswith("more than 150 MB of memory; raise --memory\n")
    assert int(peak_kb) < 155_000
