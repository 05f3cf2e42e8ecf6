"""The table of packages in ARCHITECTURE.md, checked against every import."""

import ast
import os
import subprocess
import sys
from collections.abc import Iterator
from functools import cache
from graphlib import TopologicalSorter
from pathlib import Path

import pytest

from crosswind._moved import _DISSOLVED, MOVED
from crosswind.checkers.cli import EXIT_CODES

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parent.parent
PACKAGES = ("checkers", "nemesis", "system", "clusters", "workloads", "reports", "harness", "applications")
ALLOWED: dict[str, tuple[str, ...]] = {
    "checkers": (),
    "nemesis": (),
    "system": (),
    "clusters": ("system",),
    "workloads": ("checkers", "system"),
    "reports": ("checkers", "nemesis"),
    "harness": ("checkers", "nemesis", "system", "clusters", "workloads", "reports"),
    "applications": PACKAGES,
}
COMMAND_LINE = ROOT / "harness" / "cli"


@cache
def imports(path: Path) -> tuple[str, ...]:
    return tuple(_imports(path))


def _statements(node: ast.AST) -> Iterator[ast.AST]:
    """Walk a tree without its expressions, which are most of it and cannot hold an import statement."""
    yield node
    for child in ast.iter_child_nodes(node):
        if not isinstance(child, ast.expr):
            yield from _statements(child)


def _imports(path: Path) -> Iterator[str]:
    tree = ast.parse(path.read_text(encoding="utf-8"))
    for node in _statements(tree):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, f"{path}: relative import; write `from crosswind.…`"
            assert node.module is not None
            yield from (f"{node.module}.{alias.name}" for alias in node.names)


def modules(package: str) -> list[Path]:
    found = sorted(path for path in (ROOT / package).rglob("*.py") if "pb" not in path.parts)
    assert found, f"{package}: no modules found; is the test looking in the right place?"
    return found


@pytest.mark.parametrize("package", PACKAGES)
def test_a_package_imports_only_what_the_table_allows(package: str) -> None:
    shared = (
        "_bugs",
        "_log",
        "_moved",
        "_polling",
        "_raft_messages",
        "_raft_replication",
        "_records",
        "_secret_words",
        "_stored_texts",
        "_threads",
    )
    for path in modules(package):
        allowed = [*shared, package, *ALLOWED[package]]
        if path.is_relative_to(COMMAND_LINE):
            allowed.append("applications")
        for name in imports(path):
            first, _, rest = name.partition(".")
            assert first not in PACKAGES, f"{path}: {name} is imported without crosswind. in front"
            if first == "crosswind" and rest:
                assert rest.split(".")[0] in allowed, f"{path.relative_to(ROOT)} imports {name}"


def test_the_import_name_has_every_package() -> None:
    links = {path.name: path.resolve() for path in (ROOT / "crosswind").iterdir() if path.is_symlink()}
    assert links == {package: ROOT / package for package in PACKAGES}


_BELOW_CLUSTERS = ("machine", "proxies", "netns", "disks", "process", "container", "logs", "wire")
_ONE_RUN = ("planning", "clients", "injection", "judging", "adapters")
_JUDGEMENT = (
    "comparing",
    "model",
    "rules",
    "executor",
    "learning",
    "trials",
    "cases",
    "search",
    "production",
)
# {package: {subpackage: the others that it may import}}. "" stands for the files at the package's top.
LAYERS = {
    "clusters": {
        "machine": (),
        "logs": (),
        "proxies": ("machine",),
        "netns": ("machine",),
        "disks": ("machine",),
        "wire": ("machine", "proxies"),
        "process": ("machine", "proxies", "netns", "disks", "wire"),
        "container": ("machine", "netns"),
        "ssh": ("machine", "netns", "disks", "process", "logs"),
        "user": (*_BELOW_CLUSTERS, "ssh"),
        "orchestrator": _BELOW_CLUSTERS,
        "": _BELOW_CLUSTERS,
    },
    "harness": {
        "planning": (),
        "clients": ("planning",),
        "injection": ("planning", "clients"),
        "judging": ("planning",),
        "adapters": _ONE_RUN,
        "": _ONE_RUN,
        "search": _ONE_RUN,
        "plugin": (*_ONE_RUN, "search"),
        "scripted": _ONE_RUN,
        "hunt": (*_ONE_RUN, "search"),
        "by_hand": (),
        "cli": (*_ONE_RUN, "by_hand", "search", "hunt", "plugin", "scripted"),
    },
    "applications": {
        "results": (),
        "report": ("results",),
        "sandbox": (),
        "stores": ("sandbox",),
        "explore": ("results", "report"),
        "judgement": ("results", "report", "stores", "explore"),
        "appfile": ("results", "report", "sandbox", "stores", "explore", "judgement"),
        "": ("results", "report", "explore", "judgement"),
    },
    "applications/judgement": {
        **{folder: _JUDGEMENT[:index] for index, folder in enumerate(_JUDGEMENT)},
        "": _JUDGEMENT,
    },
}
# Entry points that users import.
ABOVE_ALL = ("harness/api.py", "harness/replay.py")


@pytest.mark.parametrize("package", LAYERS)
def test_a_subpackage_imports_only_those_below_it(package):
    layers = LAYERS[package]
    prefix = f"crosswind.{package.replace('/', '.')}."
    wrong = []
    for path in modules(package):
        own = "".join(path.relative_to(ROOT / package).parts[:-1][:1])
        for name in imports(path) if str(path.relative_to(ROOT)) not in ABOVE_ALL else ():
            other = name.removeprefix(prefix).partition(".")[0]
            if name.startswith("crosswind.") and other in layers and other not in (own, *layers[own]):
                wrong.append(f"{path.relative_to(ROOT)} imports {name}")
    assert not wrong, "\n".join(wrong)


def test_there_is_no_import_cycle_and_no_old_name():
    """Imports inside functions and those for type checkers count, too."""
    files = {
        ".".join(("crosswind", *path.relative_to(ROOT).with_suffix("").parts)).removesuffix(".__init__"): path
        for package in PACKAGES
        for path in modules(package)
    }
    for path in (ROOT / "crosswind").glob("*.py"):
        files[f"crosswind.{path.stem}".removesuffix(".__init__")] = path
    graph = {}
    for module, path in files.items():
        names = set(imports(path))
        old = {f"crosswind.{name}" for name in (*MOVED, *_DISSOLVED)}
        assert not old & (names | {name.rpartition(".")[0] for name in names}), path
        graph[module] = {name if name in files else name.rpartition(".")[0] for name in names} - {module}
    TopologicalSorter(graph).prepare()


# Python runs this at its start, also in child processes. It notes the name of each module that is looked for.
_NOTE_IMPORTS = """
import os, sys

class Finder:
    @staticmethod
    def find_spec(name, path=None, target=None):
        if name.startswith("crosswind."):
            with open(os.path.join(os.path.dirname(__file__), "imports"), "a") as log:
                print(name, file=log)

sys.meta_path.insert(0, Finder)
"""


@pytest.mark.parametrize(("command", "time_limit"), [("run", "3s"), ("hunt", "10s")])
def test_a_test_of_a_database_imports_nothing_of_applications(command, time_limit, tmp_path):
    hooks = tmp_path / "hooks"
    hooks.mkdir()
    (hooks / "sitecustomize.py").write_text(_NOTE_IMPORTS)
    crosswind = [sys.executable, "-m", "crosswind"]
    subprocess.run([*crosswind, "new", "mydb.py"], cwd=tmp_path, check=True)

    flags = ["--system=mydb.py", "--workload=register", "--nemesis=kill", f"--time-limit={time_limit}"]
    environment = os.environ | {"PYTHONPATH": str(hooks)}
    done = subprocess.run(
        [*crosswind, command, *flags],
        cwd=tmp_path,
        env=environment,
        capture_output=True,
        text=True,
        check=False,
    )

    assert done.returncode in EXIT_CODES.values(), done.stdout + done.stderr
    imported = set((hooks / "imports").read_text().split())
    assert "crosswind.harness.injection.injector" in imported
    assert [name for name in imported if name.startswith("crosswind.applications")] == []
