"""The tutorial "Test your own Raft" leads to its finding and its fix, and the reference has every rule."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from crosswind.reports.raft.lessons import LESSONS

ROOT = Path(__file__).parent.parent
PAGE = (ROOT / "docs/database/raft.md").read_text()


def test_the_reference_lists_each_anomaly():
    reference = (ROOT / "docs/reference/raft-rules.md").read_text()
    assert [kind for kind in LESSONS if f"| `{kind}` |" not in reference] == []


def test_the_page_quotes_the_class():
    source = (ROOT / "examples/raft/minikv.py").read_text()
    (quoted,) = re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL)
    assert quoted in source


def build_and_run(folder):
    subprocess.run(["go", "build"], cwd=folder, check=True)
    command = re.search(r"^\$ (crosswind run .*)", PAGE, re.MULTILINE)[1].split()
    return subprocess.run(
        [sys.executable, "-m", *command], cwd=folder, capture_output=True, text=True, check=False
    )


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("go"), reason="needs Go")
def test_the_store_fails_by_its_rule_and_passes_with_the_fix(tmp_path):
    folder = shutil.copytree(
        ROOT / "examples/raft", tmp_path / "raft", ignore=shutil.ignore_patterns("reports")
    )
    assert f"FAIL  {LESSONS['log-lost'].title}" in build_and_run(folder).stdout

    diff = re.search(r"```diff\n(.*?)```", PAGE, re.DOTALL)[1].splitlines(keepends=True)
    before = "".join(line[1:] for line in diff if not line.startswith("+"))
    after = "".join(line[1:] for line in diff)
    source = folder / "raft.go"
    source.write_text(source.read_text().replace(before, after))
    fixed = build_and_run(folder)
    assert fixed.returncode == 0, fixed.stdout
    assert "committed-log" in fixed.stdout
