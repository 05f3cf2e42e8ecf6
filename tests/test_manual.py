"""The README and the tutorials do what they say. `.ci/run wheel examples` runs their blocks from the wheel."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.wheel

ROOT = Path(__file__).parents[1]
# {page: the exit codes of its commands}. Whether a short hunt meets its bug depends on the seed.
HUNT = "0 or 1"
PAGES = {
    "README.md": [0, 0, 0, 1, 1, 0, 0, HUNT, 1],
    "docs/application/applications.md": [1],
    "docs/database/jobs-workload.md": [1, 0, 0],
    "docs/application/no-test-code.md": [0, 1, 1, 0, 1],
    "docs/application/races.md": [1, 0],
    "docs/histories/your-history.md": [1],
    "docs/database/your-system.md": [1, 0, 0, 0],
}
# The README runs the first commands of no-test-code.md too.
LONG_PAGES = ["docs/database/jobs-workload.md", "docs/application/no-test-code.md"]
# These need a clone, Docker or a person. The stages `cluster`, `containers` and `slow` run them.
ELSEWHERE = re.compile(r"^(make|echo) |compose\.yml|--record")
BLOCK = re.compile(
    r"(?:Save this as `([\w.]+)`.*\n\n)?^```(\w+)\n(?:# (\w+\.py)\n)?((?s:.*?))^```$", re.MULTILINE
)
# What the output must have too, if the page shows it. The rest varies with seeds and timing.
SHOWN = re.compile(
    r"1 passed|1 failed|^FAIL .*?  \[|^acknowledged: .*|lost-element: .*|survived all", re.MULTILINE
)


@pytest.mark.parametrize(
    "page", [pytest.param(page, marks=pytest.mark.long if page in LONG_PAGES else ()) for page in PAGES]
)
def test_every_block_does_what_the_page_says(page, tmp_path):
    shutil.copy(ROOT / "examples/history.edn", tmp_path)
    codes = []
    for saved, language, named, text in BLOCK.findall((ROOT / page).read_text(encoding="utf-8")):
        file = tmp_path / (saved or named)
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
                    code, said = run(command, tmp_path)
                    assert [it for it in SHOWN.findall(shown) if it not in said] == [], said
                    codes.append(HUNT if " hunt " in command and code in (0, 1) else code)
                    print(f"$ {command}\n{said[-2000:]}")
    assert codes == PAGES[page]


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
        timeout=300,
    )
    return done.returncode, done.stdout + done.stderr
