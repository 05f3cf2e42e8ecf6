"""The `crosswind` command: exit codes and errors."""

from __future__ import annotations

import argparse
import ast
import json
import re
from pathlib import Path
from typing import Any

import pytest

import crosswind
from crosswind.checkers import CHECKERS
from crosswind.checkers.cli import duration_s
from crosswind.checkers.verdict import Anomaly, Validity, Verdict
from crosswind.harness.cli import COMMANDS, _parser, main
from crosswind.nemesis import NEMESES
from crosswind.reports.stored.record import RunDirectory
from crosswind.system.orchestrator.mutants import MUTANTS
from crosswind.workloads import WORKLOADS


def saved(root: Path, **meta: Any) -> Path:
    directory = RunDirectory.create(root, "run")
    directory.write_run({"status": "done", "plan": {"workload": "append"}, "facts": {}} | meta)
    directory.write_history([])
    return directory.path


@pytest.mark.slow
@pytest.mark.parametrize(
    ("validities", "code"),
    [
        (["yes", "yes"], 0),
        (["yes", "no", "unknown", "vacuous"], 1),
        (["yes", "unknown", "vacuous"], 2),
        (["vacuous", "yes"], 3),
    ],
)
def test_judge_exits_with_the_verdict(
    validities: list[str],
    code: int,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    verdicts = [
        Verdict(f"c{i}", Validity(word), "said", (Anomaly("odd", "why"),) if word == "no" else ())
        for i, word in enumerate(validities)
    ]
    monkeypatch.setattr("crosswind.harness.judging.judge.judge", lambda run: verdicts)
    assert main(["judge", str(saved(tmp_path))]) == code
    said = capsys.readouterr().out
    assert all(f"c{i}" in said for i in range(len(verdicts)))


def test_a_run_without_operations_does_not_pass(tmp_path: Path) -> None:
    assert main(["judge", str(saved(tmp_path))]) in (2, 3)


@pytest.mark.slow
@pytest.mark.parametrize(
    "meta",
    [
        {"plan": None},
        {"plan": 3},
        {"plan": {}},
        {"plan": {"workload": "stack"}},
        {"plan": {"workload": ["append"]}},
        {"facts": []},
        {"facts": "none"},
    ],
)
def test_a_record_with_wrong_content_is_bad_input(
    meta: dict[str, Any], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["judge", str(saved(tmp_path, **meta))]) == 64
    error = capsys.readouterr().err
    assert error.startswith("crosswind: ")
    assert error.count("\n") == 1
    assert "run.json" in error


@pytest.mark.parametrize("content", [b"", b"{", b"[]", b'{"schema": 99}', b"\xff\xfe"])
def test_a_broken_record_is_bad_input(
    content: bytes, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = saved(tmp_path)
    (path / "run.json").write_bytes(content)
    assert main(["judge", str(path)]) == 64
    error = capsys.readouterr().err
    assert error.count("\n") == 1
    assert "Traceback" not in error


def test_a_file_instead_of_a_run_directory_is_bad_input(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "file").write_text(json.dumps({}))
    assert main(["judge", str(tmp_path / "file")]) == 64
    assert "run directory" in capsys.readouterr().err


@pytest.mark.parametrize(
    "args", [[], ["juge"], ["judge"], ["mutants", "--seeds", "0"], ["mutants", "--mutant", "x"]]
)
def test_bad_usage_exits_with_64(args: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    assert main(args) == 64
    assert "Traceback" not in capsys.readouterr().err


def test_mutants_are_listed(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["mutants", "--list"]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert [line.split()[0] for line in lines] == list(MUTANTS)
    assert {"local-reads", "ack-before-fsync", "double-vote"} <= set(MUTANTS)


def test_mutants_name_existing_methods_workloads_nemeses_and_checkers() -> None:
    for mutant in MUTANTS.values():
        for place in (mutant.place, mutant.simulated):
            assert place is None or place.find(), mutant.name
        assert mutant.workload in WORKLOADS
        assert all(name in NEMESES for name in mutant.nemeses)
        assert all(name in CHECKERS for name in mutant.caught_by)


def test_ctrl_c_while_a_command_is_loaded_leaves_no_traceback(monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupted(name: str) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr("crosswind.harness.cli.import_module", interrupted)
    assert main(["sweep"]) == 130


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "spellings", "value", "parsed"),
    [
        ("hunt", "--time-limit --time --tim", "2m", 120),
        ("sweep", "--time-limit --time --tim", "2m", 120),
        ("shrink RUN", "--time-limit --limit", "2m", 120),
        ("mutants", "--time-limit --limit", "2m", 120),
        ("mutants", "--client-time-limit --client-limit", "2m", 120),
        ("judge FILE", "--time-limit --budget", "2m", 120),
        ("judge FILE", "--consistency-model --consistency-models --consistency", "causal", ["causal"]),
        ("hunt", "--consistency-model --consistency-models --consistency", "causal", ["causal"]),
        ("hunt", "--known --exclude", "lost-write", ["lost-write"]),
    ],
)
def test_old_and_new_spellings_are_one_flag(command, spellings, value, parsed):
    words = command.split()
    parser = _parser(words[0])
    first, *others = (vars(parser.parse_args([*words, flag, value])) for flag in spellings.split())
    assert parsed in first.values()
    assert all(other == first for other in others)


@pytest.mark.parametrize("text", ["", "s", "-1", "nan", "inf", "1e99", "5d", "5hs", "1m30s"])
def test_what_is_no_duration(text):
    with pytest.raises(argparse.ArgumentTypeError, match="expected a time"):
        duration_s(text)


def test_the_help_groups_all_commands(capsys):
    assert main(["--help"]) == 0
    said = capsys.readouterr().out
    groups = {
        title: re.findall(r"^  (\w+)", rows, re.M)
        for title, rows in re.findall(r"^(\w.*):\n((?:  .*\n)+)", said, re.M)
    }
    assert [names for title, names in groups.items() if "orchestrator" in title] == [
        ["cluster"],
        ["sweep", "replay", "mutants"],
    ]
    assert all(f"\n  {command.name} " in said for command in COMMANDS)


NOT_IN_THE_WHEEL = re.compile(r"(?<![\w/.-])(?:docs|examples|scripts|benchmarks|tests)/\w|\w\.md\b")


@pytest.mark.slow
@pytest.mark.parametrize("name", [command.name for command in COMMANDS])
def test_no_help_cites_a_file_that_the_wheel_lacks(name, capsys):
    assert main([name, "--help"]) == 0
    said = capsys.readouterr().out
    assert said.startswith(f"usage: crosswind {name} ")
    assert not NOT_IN_THE_WHEEL.search(said)


@pytest.mark.slow
def test_no_message_cites_a_file_that_the_wheel_lacks():
    """Look at every string of the packages, except for docstrings."""
    files = [file for package in Path(crosswind.__file__).parent.iterdir() for file in package.rglob("*.py")]
    cited = []
    for file in files:
        nodes = list(ast.walk(ast.parse(file.read_bytes())))
        docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
        texts = [
            str(node.value) for node in nodes if isinstance(node, ast.Constant) and node not in docstrings
        ]
        cited += [(file.name, text) for text in texts if NOT_IN_THE_WHEEL.search(text)]
    assert len(files) > 100
    assert cited == []
