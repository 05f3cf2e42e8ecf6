"""The examples in the pages on applications print what these pages show."""

import re
from pathlib import Path

import pytest

from crosswind.applications.appfile.file import read
from tests.applications.appfile.test_command import run

DOCS = Path(__file__).parents[1] / "docs"
EXIT_CODES = {
    "application/baselines.md": [0, 0, 0, 0, 0],
    "application/ci.md": [0, 1],
    "application/disk-calls.md": [1, 0],
    "application/scripted-tests.md": [1],
    "reference/confinement.md": [0, 0, 0],
    "reference/explore.md": [1],
    "reference/orders.md": [0],
    "reference/recordings.md": [0, 0],
    "reference/roles.md": [0],
    "reference/rules.md": [1],
}
BLOCK = re.compile(r"(?:Save this as `([\w.]+)`.*\n\n)?^```(\w+)\n((?s:.*?))^```$", re.MULTILINE)
COMMAND_AND_OUTPUT = re.compile(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", re.MULTILINE)


def missing_parts(shown, output):
    """Return what a page shows and the output lacks. "…" stands for any text, and line wrapping does not matter."""
    output = " ".join(output.split())
    parts = [" ".join(part.split()) for part in re.split("[\n…]", shown)]
    return [part for part in parts if part not in output]


def apply_diff(diff, folder):
    """Apply a diff whose first line is a comment with the name of its file."""
    comment, *lines = diff.splitlines(keepends=True)
    file = folder / comment.removeprefix("#").strip()
    old = "".join(line[1:] for line in lines if not line.startswith("+"))
    new = "".join(line[1:] for line in lines if not line.startswith("-"))
    assert old in file.read_text()
    file.write_text(file.read_text().replace(old, new))


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.parametrize("page", EXIT_CODES)
def test_the_commands_print_what_the_page_shows(page, tmp_path):
    exit_codes = []
    for file_name, language, text in BLOCK.findall((DOCS / page).read_text(encoding="utf-8")):
        if file_name:
            (tmp_path / file_name).write_text(text)
        elif language == "diff":
            apply_diff(text, tmp_path)
        elif language == "console":
            for command, shown in COMMAND_AND_OUTPUT.findall(text):
                exit_code, output = run(command, tmp_path)
                assert missing_parts(shown, output) == [], output
                exit_codes.append(exit_code)
    assert exit_codes == EXIT_CODES[page]


def test_output_that_differs_from_a_page_is_noticed():
    assert missing_parts("seed …\nPASS  1 trial\n", "seed 7\nFAIL  1 trial\n") == ["PASS 1 trial"]


def test_the_complete_file_in_the_reference_is_valid(tmp_path):
    page = (DOCS / "reference/app-toml.md").read_text(encoding="utf-8")
    (tmp_path / "app.toml").write_text(BLOCK.search(page)[3])
    assert list(read(tmp_path / "app.toml").roles) == ["db", "api", "worker"]
