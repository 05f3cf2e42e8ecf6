"""The pages on judging: their examples do what they say, and their tables are those of the registry."""

from __future__ import annotations

import asyncio
import re
import subprocess
import sys
from pathlib import Path
from textwrap import dedent
from types import SimpleNamespace
from typing import Any, ClassVar

import pytest

from crosswind.checkers.judging import JUDGES, OPTIONS
from crosswind.checkers.linear.witness import explained_by_log
from crosswind.checkers.verdict import Validity
from crosswind.harness.recording import Recording
from crosswind.system.interface import Fail

ROOT = Path(__file__).parents[2]
PAGE = "".join(
    (ROOT / "docs" / it).read_text(encoding="utf-8")
    for it in ("histories/your-history.md", "reference/judging.md")
)


def block(language: str, having: str) -> str:
    blocks = re.findall(rf"```{language}\n(.*?)```", PAGE, re.DOTALL)
    (found,) = [str(text) for text in blocks if having in text]
    return found


def judged(folder: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "crosswind.checkers", *arguments]
    return subprocess.run(
        command,
        cwd=folder,
        env={"PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )


def without_times(text: str) -> str:
    return re.sub(r"\d+\.\d+ s", "… s", text)


@pytest.mark.slow
def test_the_example_prints_what_the_page_shows(tmp_path: Path) -> None:
    (tmp_path / "history.edn").write_text(block("clojure", ":process 2"), encoding="utf-8")
    found = judged(tmp_path, "history.edn", "--model", "set-full", "--explain")
    assert found.returncode == 1, found.stderr
    shown = block("console", "lost-element").split("--explain\n")[1].split("$ echo")[0]
    assert without_times(found.stdout) == without_times(shown)


@pytest.mark.slow
def test_a_model_of_ones_own(tmp_path: Path) -> None:
    (tmp_path / "mine.py").write_text(block("python", "DOUBLER"), "utf-8")
    did = "{:process 0, :type :%s, :f :double}{:process 0, :type :%s, :f :double}"
    read = "{:process 1, :type :invoke, :f :read}{:process 1, :type :ok, :f :read, :value %d}"
    for value, code in ((2, 0), (1, 1)):
        (tmp_path / "history.edn").write_text(did % ("invoke", "ok") + read % value, "utf-8")
        assert judged(tmp_path, "history.edn", "--model", "mine:DOUBLER").returncode == code


def test_a_recording(monkeypatch: pytest.MonkeyPatch) -> None:
    class Client:
        values: ClassVar[dict[str, int]] = {}
        write = values.__setitem__
        read = values.get

    monkeypatch.setitem(sys.modules, "mydb", SimpleNamespace(connect=Client))
    example: dict[str, Any] = {}
    exec(block("python", "Recording()"), example)
    example["test_reads_see_the_last_write"]()
    monkeypatch.setattr(Client, "read", lambda self, key: 0)
    with pytest.raises(AssertionError, match=r"stale-read: x: Read #\d+ .* returned 0, but write"):
        example["test_reads_see_the_last_write"]()


def test_an_operation_that_raises_may_have_happened() -> None:
    """Each asyncio task is a client of its own, and so is a thread after a timeout."""
    recording = Recording()

    async def write_and_wait() -> None:
        with recording("write", 1):
            await asyncio.sleep(0)
            raise TimeoutError

    async def run() -> None:
        await asyncio.gather(*(write_and_wait() for _ in range(3)), return_exceptions=True)
        for seen in (None, 1):
            with recording("read") as answer:
                answer.value = seen

    asyncio.run(run())
    assert recording.check("register").valid == "yes"
    with recording("read"):
        pass
    with pytest.raises(AssertionError, match="reads-go-back"):
        recording.check("register")


def test_a_refused_operation_has_not_happened() -> None:
    recording = Recording()
    with pytest.raises(Fail), recording("write", 1):
        raise Fail("no leader")
    with recording("read") as answer:
        answer.value = 1
    with pytest.raises(AssertionError, match="write #0"):
        recording.check("register")


def test_arrays() -> None:
    example: dict[str, Any] = {}
    exec(dedent(explained_by_log.__doc__.partition("shows both:")[2]), example)
    assert example["found"].validity is Validity.YES
    calls = example["calls"]
    lost = example["np"].array([0, 0, 0, 0])
    found = example["explained_by_log"](
        lambda: [calls._replace(first=lost, contents=calls.contents[:0])], 1, 2
    )
    assert (found.validity, found.pair) == (Validity.NO, (0, 2))


def rows(heading: str) -> list[list[str]]:
    """Return the cells of the tables in a section, without their heads."""
    section = PAGE.split(f"{heading}\n")[1].split("\n#")[0]
    return [row.strip("| ").split(" | ") for row in re.findall(r"^\| `.*", section, re.MULTILINE)]


def test_every_model_has_a_row() -> None:
    assert set(JUDGES) <= {cells[0].strip("`") for cells in rows("\n## All models")}


def test_the_table_of_options_is_the_registrys() -> None:
    found = {
        re.findall("--[a-z-]+", option)[0]: models for option, _, models in rows("\n## Options of models")
    }
    for name, option in OPTIONS.items():
        expected = {judge.name for judge in JUDGES.values() if name in judge.options}
        assert set(re.findall("`(.*?)`", found[option.split()[0]])) & set(JUDGES) == expected, option


@pytest.mark.slow
def test_judging_imports_nothing_heavy() -> None:
    program = (
        "import sys, crosswind.checkers.judging, crosswind.checkers.formats.reading;"
        "print(*{'numpy', 'numba', 'networkx'} & set(sys.modules))"
    )
    found = subprocess.run(
        [sys.executable, "-c", program], cwd=ROOT, capture_output=True, text=True, check=True
    )
    assert found.stdout.strip() == ""
