"""The judges' command line: what it prints, its exit codes, and options that a model does not take."""

from __future__ import annotations

import json
import sys
from pathlib import Path

import pytest

from crosswind.checkers import judging
from crosswind.checkers.cli import main
from crosswind.checkers.judging import JUDGES, OPTIONS

WRITE = "{:process 0 :type :invoke :f :write :value 1}\n{:process 0 :type :ok :f :write :value 1}\n"
READ = "{:process 1 :type :invoke :f :read}\n{:process 1 :type :ok :f :read :value %s}\n"
LATE = (
    "{:process 0 :type :invoke :f :write :value 1 :time 1}\n"
    "{:process 0 :type :ok :f :write :value 1 :time 5}\n"
    "{:process 1 :type :invoke :f :read :time 2}\n{:process 1 :type :ok :f :read :value nil :time 6}\n"
)
CONTENTS = {
    "yes": WRITE + READ % 1,
    "no": WRITE + READ % 2,
    # Without the times, the write had ended before the read began.
    "unknown": LATE.replace(":value nil :time 6", ":value 0 :time 6"),
    "vacuous": WRITE,
    "torn": "{",
    "contradictory": WRITE + "{:process 0 :type :ok :f :write}",
}


@pytest.fixture
def files(tmp_path: Path) -> dict[str, str]:
    for name, content in CONTENTS.items():
        (tmp_path / name).write_text(content)
    return {name: str(tmp_path / name) for name in CONTENTS}


@pytest.mark.parametrize(
    ("names", "code"),
    [
        ("yes", 0),
        ("no", 1),
        ("unknown", 2),
        ("vacuous", 3),
        ("torn", 64),
        ("contradictory", 64),
        ("yes vacuous", 3),
        ("vacuous unknown yes", 2),
        ("unknown torn vacuous yes", 64),
        ("yes torn no unknown vacuous", 1),
    ],
)
def test_the_exit_code_is_the_worst(files: dict[str, str], names: str, code: int) -> None:
    assert main([*map(files.get, names.split()), "--model", "register", "--initial", "0"]) == code  # type: ignore[list-item]


def test_each_file_gets_a_line(files: dict[str, str], capsys: pytest.CaptureFixture[str]) -> None:
    main([files["yes"], files["torn"], files["no"], files["contradictory"], "--model=register"])
    out, err = capsys.readouterr()
    first, second = out.splitlines()
    assert first.startswith(f"{files['yes']}  yes  2 operations  ")
    assert first.endswith(" s")
    assert second.startswith(f"{files['no']}  no  2 operations  ")
    assert err.splitlines() == [
        f"{files['torn']}:1:1: this bracket is never closed; was the file cut short?",
        f"{files['contradictory']}:3:1: process 0 completed write without having invoked it",
    ]


def test_explain_shows_the_operations(files: dict[str, str], capsys: pytest.CaptureFixture[str]) -> None:
    main([files["no"], files["vacuous"], "--model=register", "--explain"])
    lines = capsys.readouterr().out.splitlines()
    assert lines[1].startswith("  never-written: ")
    assert lines[2] == "    #2 to #3  process 1  read: ok 2"
    assert "answered" in lines[4]


def test_json_has_an_object_for_each_file(files: dict[str, str], capsys: pytest.CaptureFixture[str]) -> None:
    main([files["no"], files["torn"], "--model=register", "--format=json"])
    no, bad = map(json.loads, capsys.readouterr().out.splitlines())
    assert (no["path"], no["valid"], no["operations"], no["warnings"]) == (files["no"], "no", 2, [])
    assert no["anomalies"][0]["kind"] == "never-written"
    assert (bad["valid"], bad["error"]) == (
        "bad input",
        f"{files['torn']}:1:1: this bracket is never closed; was the file cut short?",
    )


def test_the_certificate_of_transactions_is_shown(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path = tmp_path / "txn.edn"
    path.write_text("{:type :ok :process 0 :value [[:w 1 2]]}\n{:type :ok :process 1 :value [[:r 1 2]]}")
    main([str(path), "--model=rw-register", "--format=json", "--certificate"])
    assert json.loads(capsys.readouterr().out)["certificate"]["serial_order"] == [0, 2]


def test_a_contradictory_order_is_a_warning(
    files: dict[str, str], capsys: pytest.CaptureFixture[str]
) -> None:
    arguments = [files["unknown"], "--model=register", "--initial=0"]
    assert main(arguments) == 2
    warning = capsys.readouterr().out.splitlines()[1].removeprefix("  warning: ")
    where = f"the first at {files['unknown']}:3"
    assert warning.startswith(f"1 line of the file has an earlier :time than a line above, {where}")
    assert "By the order of the lines the verdict is no, by :time it is yes" in warning
    assert main([*arguments, "--order=lines"]) == 1
    assert main([*arguments, "--order=time"]) == 0
    assert main([files["yes"], "--model=register", "--order=time"]) == 64
    capsys.readouterr()
    main([*arguments, "--format=json"])
    assert json.loads(capsys.readouterr().out)["warnings"] == [warning]


def test_a_judge_that_fails_ends_no_other(
    files: dict[str, str], capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(judging, "with_arguments", lambda *_: 1 // 0)
    assert main([files["yes"], files["torn"], "--model=register", "--explain"]) == 70
    said = capsys.readouterr()
    assert "internal error: ZeroDivisionError" in said.out
    assert files["torn"] in said.err


@pytest.mark.parametrize(
    ("options", "complaint"),
    [
        ([], "--model is missing"),
        (["--model=tower"], "no model 'tower'; expected one of register, "),
        (["--model=no_such_module:M"], "ModuleNotFoundError"),
        (["--model=json:loads"], "expected a checkers.linear.operations.Model"),
        (["--model=bank", "--budget=soon"], "expected a time such as 30s"),
        (["--model=bank", "--memory=0"], "expected a size such as 2GB"),
        (["--model=bank", "--initial={"], "is not JSON"),
        (["--model=bank", "--input=xml"], "invalid choice: 'xml'"),
        (["--model=bank", "--keyed", "--unkeyed"], "not allowed with"),
        (["--model=register", "--certificate"], "--certificate needs --format json"),
    ],
)
def test_options_that_cannot_be_used(
    files: dict[str, str], capsys: pytest.CaptureFixture[str], options: list[str], complaint: str
) -> None:
    assert main([files["yes"], *options]) == 64
    said = capsys.readouterr()
    assert complaint in said.err
    assert len(said.err.splitlines()) == 1
    assert not said.out


GIVEN: dict[str, list[str]] = {
    "initial": ["--initial", "7"],
    "keyed": ["--unkeyed"],
    "consistency": ["--consistency-model", "serializable"],
    "at_least_once": ["--at-least-once"],
    "auto_ack": ["--auto-ack"],
    "competing_consumers": ["--competing-consumers"],
    "linearizable": ["--linearizable"],
    "negative_balances": ["--negative-balances"],
}


@pytest.mark.parametrize("option", OPTIONS)
@pytest.mark.parametrize("model", JUDGES)
@pytest.mark.slow
def test_no_model_ignores_an_option(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], model: str, option: str
) -> None:
    """What a model does not take is refused before the file is looked at."""
    main([str(tmp_path / "missing"), "--model", model, *GIVEN[option]])
    said = capsys.readouterr().err
    expected = (
        "No such file" if option in JUDGES[model].options else f"{model} does not take {OPTIONS[option]}"
    )
    assert expected in said


def test_a_model_of_your_own(files: dict[str, str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    (tmp_path / "own_model_for_a_test.py").write_text(
        "from crosswind.checkers.linear.operations import Model\n"
        "LAMP = Model('lamp', 'on', False, lambda state, operation: state)\n"
    )
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", list(sys.path))
    assert main([files["no"], "--model", "own_model_for_a_test:LAMP"]) == 0


def test_help_lists_the_models(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--help"]) == 0
    said = capsys.readouterr().out
    assert all(f"  {name} " in said for name in JUDGES)
    assert "0 yes, 1 no, 2 unknown, 3 vacuous, 64 bad input" in said
