"""The README and the manual do what they say. `.ci/run wheel` runs their blocks from the wheel."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.wheel

ROOT = Path(__file__).parents[1]
# {page: the exit codes of its commands}
GATE_PAGES = {
    "README.md": [0, 0, 0, 1],
    "docs/application/applications.md": [1],
    "docs/application/races.md": [1, 0],
    "docs/database/your-system.md": [1, 1, 0],
    "docs/histories/your-history.md": [1, 0, 1],
    "docs/reference/history-files.md": [0],
    "docs/reference/judging.md": [1, 0],
    "docs/start/concepts.md": [0, 1],
}
LONG_PAGES = {
    "docs/application/no-test-code.md": [0, 1, 1, 0, 1],
    "docs/database/by-hand.md": [0],
    "docs/database/counter.md": [1, 0],
    "docs/database/crash-points.md": [0, 0],
    "docs/database/crashes.md": [1, 0, 1, 0],
    "docs/database/extending.md": [0, 1, 0],
    "docs/database/hosts.md": [0, 0],
    "docs/database/jobs-workload.md": [1, 0, 0],
    "docs/database/node-logs.md": [0, 1],
    "docs/database/own-rule.md": [1, 0],
    "docs/database/power-loss.md": [0, 1],
    "docs/database/real-server.md": [1, 0],
    "docs/database/sql.md": [0, 1],
    "docs/database/upgrades.md": [0, 0, 0, 1],
    "docs/reference/faults.md": [0],
    "docs/reference/runs.md": [0],
    "docs/reference/schedules.md": [0, 0, 0],
    "docs/reference/systems.md": [0],
    "docs/start/first-test.md": [0, 1, 0],
    "docs/start/install.md": [0],
    "docs/start/report.md": [0, 1],
    "docs/troubleshooting/no-repeat.md": [0, 1, 0, 1, 1, 0],
    "docs/troubleshooting/start-fails.md": [0, 1, 1],
    "docs/troubleshooting/unknown.md": [0, 1],
    "docs/troubleshooting/vacuous.md": [0, 1],
}
PAGES = GATE_PAGES | LONG_PAGES
# These need a clone, Docker, a person or minutes. The stages `cluster`, `containers`, `slow` and `nemesis` run them.
ELSEWHERE = re.compile(r"^(make|echo) |compose\.yml|--record|-m nemesis")
BLOCK = re.compile(
    r"(?:Save this as `([\w.]+)`.*\n\n)?^```(\w+)\n(?:# (\w+\.(?:py|csv))\n)?((?s:.*?))^```$", re.MULTILINE
)
# What the output must have too, if the page shows it. The rest varies with seeds and timing.
SHOWN = re.compile(
    r"1 passed|1 failed|^FAIL .*?  \[|^acknowledged: .*|lost-element: .*|survived all", re.MULTILINE
)
VERDICT = re.compile(r"\b(?:PASS|FAIL|UNKNOWN|VACUOUS)(?=  )")
# Each of these pages goes on with the files of the one before it.
CHAPTERS = [f"docs/database/{name}.md" for name in ("your-system", "crashes", "counter", "own-rule")]


@pytest.mark.parametrize(
    "page", [pytest.param(page, marks=pytest.mark.long if page in LONG_PAGES else ()) for page in PAGES]
)
def test_every_block_does_what_the_page_says(page, tmp_path):
    codes = []
    for command, shown in follow(page, tmp_path):
        code, output = run(command, tmp_path)
        print(f"$ {command}\n{output[-2000:]}")
        missing = [text for text in expected_texts(command, shown) if plain(text) not in plain(output)]
        assert not missing, output
        codes.append(code)
    assert codes == PAGES[page]


def follow(page, folder):
    """Write a page's files as a reader would. Yield each command when it is due, with the output that is shown."""
    if page in CHAPTERS[1:]:
        previous_chapter = CHAPTERS[CHAPTERS.index(page) - 1]
        list(follow(previous_chapter, folder))  # This writes its files, and runs no command.
    shutil.copy(ROOT / "examples/history.edn", folder)

    for saved, language, named, text in BLOCK.findall((ROOT / page).read_text(encoding="utf-8")):
        file = folder / (saved or named)
        if language == "diff":
            lines = text.splitlines(keepends=True)
            old, new = ("".join(line[1:] for line in lines if line[0] != other) for other in "+-")
            assert file.read_text().count(old) == 1
            file.write_text(file.read_text().replace(old, new))
        elif saved or named:
            file.write_text(text)
        elif language == "python":
            compile(text, page, "exec")
        elif language == "console":
            for command, shown in re.findall(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", text, re.MULTILINE):
                if not ELSEWHERE.search(command):
                    yield command, shown


def expected_texts(command, shown):
    """Return the parts of the shown output that do not depend on seeds and timing."""
    if command.startswith("crosswind judge") and "--model" in command:
        return [shown]
    return SHOWN.findall(shown) + VERDICT.findall(shown)


def plain(text):
    """Return a text without its durations, and without the line breaks of a narrow terminal."""
    return re.sub(r"\d+\.\d+ s\b", "", " ".join(text.split()))


def run(command, folder):
    environment = {k: v for k, v in os.environ.items() if not k.startswith(("PYTEST_", "CROSSWIND_"))}
    environment |= {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "BROWSER": "true"}
    done = subprocess.run(
        ["bash", "-c", command],
        cwd=folder,
        env=environment,
        input="",
        capture_output=True,
        text=True,
        check=False,
        timeout=1000,
    )
    return done.returncode, done.stdout + done.stderr
