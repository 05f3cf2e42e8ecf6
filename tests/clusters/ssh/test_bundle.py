"""The code for machines is complete, and fits their oldest Python."""

import ast
import io
import subprocess
import zipfile

import pytest

from crosswind.clusters.ssh import bundle, connection
from tests.required import lacking
from tests.systems.ssh.bed import oldest_python

IMPORT_ALL = """\
import importlib, sys
for name in ("ssh.guard", "ssh.agent", "disks.daemon", "machine.ticker", "process.reaper", "netns.shaper.verbs"):
    importlib.import_module("crosswind.clusters." + name)
for name, module in sys.modules.items():
    if name.startswith("crosswind.") and not hasattr(module, "__path__"):
        print(name.replace(".", "/") + ".py")
"""
# What Python 3.9 parses and imports, but cannot run.
NEWER_CALLS = {"zip": "strict", "Popen": "process_group", "glob": "root_dir", "field": "kw_only"}
NEWER_NAMES = {"bit_count", "pairwise", "TaskGroup", "add_note", "aclosing", "file_digest", "anext", "aiter"}
# These are in modules that a machine imports, but only the harness calls them.
AT_THE_HARNESS = {"machine/pipe.py": "Pipe", "logs/files.py": "find"}


def newer(tree):
    for node in ast.walk(tree):
        if isinstance(node, ast.Call):
            name = getattr(node.func, "attr", None) or getattr(node.func, "id", "")
            keywords = {keyword.arg for keyword in node.keywords}
            lacks_order = name in ("to_bytes", "from_bytes") and len(node.args) + len(keywords) < 2
            has_union = name == "isinstance" and isinstance(node.args[1], ast.BinOp)
            is_timeout = ast.unparse(node.func) == "asyncio.timeout"
            if (
                NEWER_CALLS.get(name, "") in keywords
                or name in NEWER_NAMES
                or lacks_order
                or has_union
                or is_timeout
            ):
                yield ast.unparse(node)


@pytest.mark.slow
def test_the_agent_needs_only_its_archive_and_python_3_9(tmp_path):
    prefix = oldest_python()
    if not prefix:
        lacking("ssh", "Python 3.9", "it is not installed; name one in CROSSWIND_OLDEST_PYTHON")
    (tmp_path / "code.zip").write_bytes(bundle.code())
    code = f"import sys; sys.path.insert(0, 'code.zip')\n{IMPORT_ALL}"
    used = subprocess.check_output([f"{prefix}/bin/python3.9", "-ISc", code], cwd=tmp_path, text=True).split()
    assert len(used) > 40
    with zipfile.ZipFile(io.BytesIO(bundle.code())) as archive:
        for file in used:
            skipped = AT_THE_HARNESS.get(file.removeprefix("crosswind/clusters/"))
            parts = [it for it in ast.parse(archive.read(file)).body if getattr(it, "name", "") != skipped]
            assert not [call for part in parts for call in newer(part)], file


def test_newer_calls_are_recognised():
    assert (
        len(list(newer(ast.parse("zip(a, strict=True); n.to_bytes(4); n.to_bytes(4, 'big'); zip(a)")))) == 2
    )


def test_the_harness_gives_a_machine_up_before_its_faults_end():
    assert connection.BEAT_S + connection.LOST_AFTER_S + 4 < bundle.LEASE_S <= 20 - 3


@pytest.mark.parametrize(
    ("variable", "command"),
    [
        ("", ["ssh", "-oControlMaster=no", *connection.SSH_OPTIONS, "n1", "sh"]),
        (
            "/bin/ssh -F 'my config'",
            ["/bin/ssh", "-oControlMaster=no", "-F", "my config", *connection.SSH_OPTIONS, "n1", "sh"],
        ),
        ("ssh -oControlMaster=auto {}", ["ssh", "-oControlMaster=no", "-oControlMaster=auto", "n1", "sh"]),
        ("docker exec -i", ["docker", "exec", "-i", "n1", "sh"]),
        ("kubectl exec -i {} --", ["kubectl", "exec", "-i", "n1", "--", "sh"]),
    ],
)
def test_the_variable_replaces_the_command(variable, command, monkeypatch):
    monkeypatch.setenv("CROSSWIND_SSH", variable)
    assert connection.command("n1") == command
