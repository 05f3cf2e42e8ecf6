"""Core, replica and state machine have no clock, no chance and no I/O of their own, so that one code runs in
processes and in simulators."""

from __future__ import annotations

import ast
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PURE = [
    *sorted((ROOT / "system/orchestrator/raft").glob("*.py")),
    *(
        ROOT / f"system/orchestrator/control_plane/{name}.py"
        for name in ("replica", "state_machine", "ports")
    ),
    *(ROOT / f"system/orchestrator/jobs/{name}.py" for name in ("scheduler", "records")),
]
# Everything they may import; what is not here needs a reason.
ALLOWED = {
    "__future__",
    "bisect",
    "collections",
    "collections.abc",
    "dataclasses",
    "enum",
    "hashlib",
    "json",
    "operator",
    "typing",
    "crosswind.system.orchestrator.control_plane.ports",
    "crosswind.system.orchestrator.control_plane.state_machine",
    # The job scheduler is part of the state machine. Its commands and records are protobuf messages.
    "base64",
    "google.protobuf.json_format",
    "crosswind.system.orchestrator.jobs.limits",
    "crosswind.system.orchestrator.jobs.records",
    "crosswind.system.orchestrator.jobs.scheduler",
    "crosswind.system.orchestrator.pb.jobs_pb2",
}
# These have impure modules too, so each module that is imported from them is checked by its own name.
PACKAGES = {"crosswind.system.orchestrator.jobs", "crosswind.system.orchestrator.pb"}
BANNED_CALLS = {"open", "print", "input", "exec", "eval", "__import__", "hash", "id"}


@pytest.mark.parametrize("path", PURE, ids=lambda path: path.stem)
def test_imports_nothing_impure(path: Path) -> None:
    for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
        modules = []
        if isinstance(node, ast.Import):
            modules = [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, "relative import"
            assert node.module, "relative import"
            modules = [node.module]
            if node.module in PACKAGES:
                modules = [f"{node.module}.{alias.name}" for alias in node.names]
        elif isinstance(node, ast.Call) and isinstance(node.func, ast.Name):
            assert node.func.id not in BANNED_CALLS, f"line {node.lineno}"
        for module in modules:
            assert module in ALLOWED or module.startswith("crosswind.system.orchestrator.raft."), module


def test_the_core_does_not_know_the_control_plane() -> None:
    for path in sorted((ROOT / "system/orchestrator/raft").glob("*.py")):
        assert "crosswind.system.orchestrator.control_plane" not in path.read_text(encoding="utf-8"), path
