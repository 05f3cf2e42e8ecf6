"""The tutorial "Test your own Raft" leads to its finding and its fix, and the reference has every rule."""

import re
import shutil
import subprocess
from collections import Counter
from pathlib import Path

import pytest

from crosswind.harness.planning.default_tests import default_tests
from crosswind.reports.raft.lessons import LESSONS
from tests.test_manual import run

ROOT = Path(__file__).parent.parent
PAGE = (ROOT / "docs/database/raft.md").read_text()
README = (ROOT / "README.md").read_text()
NEW_STORE = "crosswind new minikv --raft-tutorial"
FIND_BUG = "pytest -m nemesis -k majority-restarts"
FINDING = f"FAIL  {LESSONS['log-lost'].title}"
needs_go = pytest.mark.skipif(not shutil.which("go"), reason="needs Go")


def test_the_reference_lists_each_anomaly():
    reference = (ROOT / "docs/reference/raft-rules.md").read_text()
    assert [kind for kind in LESSONS if f"| `{kind}` |" not in reference] == []


def test_the_page_quotes_the_class():
    source = (ROOT / "examples/raft/minikv.py").read_text()
    (quoted,) = re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL)
    assert quoted in source


@pytest.mark.parametrize("command", [NEW_STORE, FIND_BUG])
def test_the_pages_give_the_commands_that_are_tested_here(command):
    assert f"{command}\n" in PAGE
    assert f"{command}\n" in README


@pytest.fixture
def store(tmp_path):
    code, output = run(NEW_STORE, tmp_path)
    assert code == 0, output
    assert FIND_BUG in output
    return tmp_path / "minikv"


@pytest.mark.slow
def test_the_readme_counts_the_default_tests(store):
    (store / "minikv").touch(0o755)  # The class requires its program, but nothing runs it here.
    listed = default_tests(str(store / "minikv.py"), seed=1)
    topics = Counter(test.topic for test in (*listed.tests, *listed.left_out))
    rows = re.findall(r"^\| (\w+) \| (\d+) \|", README, re.MULTILINE)
    assert {topic: int(count) for topic, count in rows} == topics
    assert f"the {topics.total()} tests" in README


@pytest.mark.long
@needs_go
def test_the_store_fails_by_its_rule_and_passes_with_the_fix(store):
    _, output = run(f"go build && {FIND_BUG}", store)
    assert FINDING in output

    diff = re.search(r"```diff\n(.*?)```", PAGE, re.DOTALL)[1].splitlines(keepends=True)
    before = "".join(line[1:] for line in diff if not line.startswith("+"))
    after = "".join(line[1:] for line in diff)
    source = store / "raft.go"
    source.write_text(source.read_text().replace(before, after))
    code, output = run(f"go build && {FIND_BUG}", store)
    assert code == 0, output
    assert "liveness     PASS     majority-restarts" in output
    assert "committed-log" in output


@pytest.mark.long
@needs_go
def test_the_new_class_finds_the_bug_once_it_is_adapted(store, tmp_path):
    _, output = run("crosswind new mykv.py --raft", tmp_path)
    assert f"$ crosswind new mykv.py --raft\n{output}```" in PAGE

    subprocess.run(["go", "build", "-o", tmp_path / "your-server"], cwd=store, check=True)
    source = tmp_path / "mykv.py"
    source.write_text(source.read_text().replace("Raft()", 'Raft("minikv/raft.proto")'))
    code, output = run("pytest -m nemesis -k no-fault", tmp_path)
    assert code == 0, output
    assert re.search(r"```text\n(.*?)```", PAGE, re.DOTALL)[1] in output

    _, output = run(FIND_BUG, tmp_path)
    assert FINDING in output
