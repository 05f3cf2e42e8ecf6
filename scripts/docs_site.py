"""Hooks of MkDocs. The site mirrors the repository, so that the same links work in both."""

from __future__ import annotations

import os
import posixpath
import re
import tomllib
from pathlib import Path
from textwrap import dedent
from typing import Any

import griffe
from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files

import crosswind

ROOT = Path(__file__).resolve().parents[1]
# The line of a docstring that explains arguments or attributes, as in "only, skip: a text".
_ARGUMENT = re.compile(r"^([a-z_]+(?:, [a-z_]+)*): +", re.MULTILINE)
# An example is indented, and follows an empty line.
_EXAMPLE = re.compile(r"(?<=\n\n)((?: {4}.*\n\n?)+)")
# On a phone, the theme would break a name in a table at any letter. Without that, the table scrolls.
_STYLE = ".md-typeset td code { word-break: normal; }\n"
# The script keeps the "#section" of the address, unless the page has become a section itself.
# A browser without scripts follows the refresh.
_REDIRECT = """\
<!doctype html>
<meta charset="utf-8">
<title>This page has moved</title>
<script>location.replace("{address}"{old_section})</script>
<noscript><meta http-equiv="refresh" content="0; url={address}"></noscript>
<a href="{address}">This page has moved.</a>
"""
# The API reference has the exported names in this order.
TASKS = {
    "Explore an application": "explore Rules Exploration ExplorationFailed IncompleteExploration Command new_key",
    "Write a scripted test": "start App eventually NoEffect NotInTime Crashed Disk",
    "Start servers and programs": "Program Postgres MySQL Redis MongoDB RabbitMQ Kafka Minio Stub External Parser",
    "Test a database or a queue": "run Result System SqlClient ProgramClient Node Start Fail Compacted Fault",
    "Test a Raft": "Raft raft_scenario RaftCluster",
    "Judge a history": "judge read_history Recording History Verdict Validity Anomaly",
    "Use the orchestrator": "ClusterClient ClusterUnavailable",
    "Errors": "PlanError ClusterError RehearsalError HistoryError RecordError",
}


def api_page() -> str:
    """Return the API reference. Raises ValueError unless TASKS has each exported name once."""
    names = " ".join(TASKS.values()).split()
    if sorted(names) != sorted(crosswind.__all__):
        raise ValueError(
            f"TASKS and crosswind.__all__ differ in {sorted(set(names) ^ set(crosswind.__all__))}"
        )
    lines = ["# API reference", "Each of these names is imported from `crosswind`."]
    for task, task_names in TASKS.items():
        lines += [f"## {task}", *(f"::: crosswind.{name}" for name in task_names.split())]
    return "\n\n".join(lines) + "\n"


def redirects() -> dict[str, str]:
    """Return the HTML for each old address of the site. Raises ValueError if one would lead to no page."""
    moves = tomllib.loads((ROOT / "docs/redirects.toml").read_text(encoding="utf-8"))
    pages = {}
    for old_page, new_location in moves.items():
        new_page, _, section = new_location.partition("#")
        if not (ROOT / "docs" / new_page).is_file():
            raise ValueError(f"docs/redirects.toml leads from {old_page} to {new_page}, which does not exist")
        old_address = _address(old_page)
        link = posixpath.relpath(_address(new_page), posixpath.dirname(old_address))
        if section:
            pages[old_address] = _REDIRECT.format(address=f"{link}#{section}", old_section="")
        else:
            pages[old_address] = _REDIRECT.format(address=link, old_section=" + location.hash")
    return pages


def _address(page: str) -> str:
    """Return where the site has a page, whose path starts at docs/."""
    path = posixpath.normpath(f"docs/{page}")
    return File(path, src_dir=None, dest_dir="", use_directory_urls=False).dest_uri


def all_pages() -> list[Path]:
    """Return the manual's pages, and those that stand beside the benchmarks."""
    of_benchmarks = [page for page in ROOT.glob("benchmarks/**/*.md") if not page.stem.endswith("_template")]
    return [*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md"), *of_benchmarks]


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Return the theme's files, the pages, the files that they link to, the API reference and the redirects."""
    pages = all_pages()
    # Collect the targets of Markdown links "](path)" that are not URLs, without their "#anchor".
    linked_paths = {
        Path(os.path.normpath(page.parent / link))
        for page in pages
        for link in re.findall(r"\]\((?!http)([^)#]+)", page.read_text(encoding="utf-8"))
    }
    repository_files = [
        File(str(path.relative_to(ROOT)), str(ROOT), config.site_dir, config.use_directory_urls)
        for path in sorted({*pages, *filter(Path.is_file, linked_paths)})
    ]
    theme_files = [file for file in files if file.src_dir != config.docs_dir]
    generated_texts = {"api.md": api_page(), "site.css": _STYLE, **redirects()}
    return Files(
        [
            *theme_files,
            *repository_files,
            *(File.generated(config, name, content=text) for name, text in generated_texts.items()),
        ]
    )


class ListArguments(griffe.Extension):
    """Shows the arguments that a docstring explains as a list, and its examples as highlighted code."""

    def on_instance(self, *, obj: griffe.Object, **_: Any) -> None:
        if obj.docstring:
            # The pattern has one group, so prose and examples alternate in the result of the split.
            parts = _EXAMPLE.split(obj.docstring.value + "\n")
            parts[::2] = [_with_argument_list(prose) for prose in parts[::2]]
            parts[1::2] = [f"```python\n{dedent(example).strip()}\n```\n\n" for example in parts[1::2]]
            obj.docstring.value = "".join(parts)


def _with_argument_list(prose: str) -> str:
    """Turn each line that explains an argument, with its indented continuation, into an item of a list."""
    unwrapped = re.sub(r"\n {4,}", " ", prose)
    return _ARGUMENT.sub(r"\n- `\1`: ", unwrapped)
