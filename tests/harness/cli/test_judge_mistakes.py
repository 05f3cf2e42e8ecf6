"""`crosswind judge` names a mistake in its input, and says where it is."""

import pickle

import pytest

import crosswind
from crosswind.harness.cli import main

TABLE = "client,op,key,value,start,end,status\n1,put,x,red,100,110,ok\n"
INVOCATION = '{"process": 0, "type": "invoke", "f": "fetch", "value": 1}'


@pytest.fixture
def file(tmp_path):
    return tmp_path / "history"


def test_a_file_without_a_model_asks_for_one(file, capsys):
    file.write_text(TABLE)
    assert main(["judge", str(file)]) == 64
    assert f"{file}: a history file needs --model" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("row", "problem"),
    [
        ("2,get,x", "the row has only 3 of the header's 7 cells"),
        ("2,get,x,150,160,ok", "the row has only 6 of the header's 7 cells"),
        ("2,get,x,red,150,soon,ok", "time 'soon'"),
    ],
)
def test_a_short_row_is_told_from_a_bad_time(file, capsys, row, problem):
    file.write_text(TABLE + row)
    assert main(["judge", str(file), "--model=kv"]) == 64
    assert f"{file}:3: {problem}" in capsys.readouterr().err


def test_a_row_may_omit_its_status(file):
    file.write_text(TABLE + "2,get,x,red,150,160")
    assert main(["judge", str(file), "--model=kv"]) == 0


def test_a_short_row_with_valid_times_gets_a_warning(file, capsys):
    file.write_text(TABLE + "2,get,x,red,120,130\n2,get,blue,150,160")
    assert main(["judge", str(file), "--model=kv"]) == 0
    assert "line 4 has only 5 of the header's 7 cells" in "".join(capsys.readouterr())


@pytest.mark.slow
@pytest.mark.parametrize("model", ["register", "set-full", "log"])
@pytest.mark.parametrize(
    ("text", "place"),
    [
        # The last row is the first operation in time.
        ("client,op,value,start,end\n1,fetch,1,50,60\n2,fetch,1,10,20\n", "3"),
        ("{:process :nemesis :type :info :f :start}\n\n{:process 0 :type :invoke :f :fetch :value 1}\n", "3"),
        (f"\n\n{INVOCATION}\n", "3:1"),
        (f"[\n\n  {INVOCATION}]", "3:3"),
    ],
    ids=["csv", "edn", "json lines", "json array"],
)
def test_an_unknown_operation_has_its_line(file, capsys, model, text, place):
    file.write_text(text)
    assert main(["judge", str(file), "--model", model]) == 64
    assert f"{file}:{place}: {model} has no operation fetch" in capsys.readouterr().err


def test_a_history_from_a_file_can_be_pickled(file):
    file.write_text(TABLE)
    history = crosswind.read_history(file)
    assert pickle.loads(pickle.dumps(history)) == history
