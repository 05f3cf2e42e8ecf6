"""The table of packages in ARCHITECTURE.md, checked against every import."""

import ast
from collections.abc import Iterator
from functools import cache
from graphlib import TopologicalSorter
from pathlib import Path

import pytest

from crosswind._moved import MOVED

ROOT = Path(__file__).parent.parent
PACKAGES = ("checkers", "nemesis", "system", "clusters", "workloads", "reports", "harness")
ALLOWED: dict[str, tuple[str, ...]] = {
    "checkers": (),
    "nemesis": (),
    "system": (),
    "clusters": ("system",),
    "workloads": ("checkers", "system"),
    "reports": ("checkers", "nemesis"),
    "harness": PACKAGES,
}


@cache
def imports(path: Path) -> tuple[str, ...]:
    return tuple(_imports(path))


def _imports(path: Path) -> Iterator[str]:
    tree = ast.parse(path.read_text(encoding="utf-8"))
    for node in ast.walk(tree):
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
        "_records",
        "_secret_words",
        "_stored_texts",
    )
    allowed = (*shared, package, *ALLOWED[package])
    for path in modules(package):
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
# {package: {subpackage: the others that it may import}}. "" stands for the files at the package's top.
LAYERS = {
    "clusters": {
        "machine": (),
        "logs": (),
        "proxies": ("machine",),
        "confinement": ("machine", "proxies"),
        "files": ("machine", "confinement"),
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
        "explore": (*_ONE_RUN, "scripted"),
        "hunt": (*_ONE_RUN, "search"),
        "by_hand": (),
        "cli": (*_ONE_RUN, "by_hand", "search", "hunt", "plugin", "scripted", "explore"),
    },
}
# Entry points that users import.
ABOVE_ALL = ("harness/api.py", "harness/replay.py")


@pytest.mark.parametrize("package", LAYERS)
def test_a_subpackage_imports_only_those_below_it(package):
    layers = LAYERS[package]
    wrong = []
    for path in modules(package):
        own = "".join(path.relative_to(ROOT / package).parts[:-1][:1])
        for name in imports(path) if str(path.relative_to(ROOT)) not in ABOVE_ALL else ():
            other = name.removeprefix(f"crosswind.{package}.").partition(".")[0]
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
        old = {f"crosswind.{name}" for name in MOVED}
        assert not old & (names | {name.rpartition(".")[0] for name in names}), path
        graph[module] = {name if name in files else name.rpartition(".")[0] for name in names} - {module}
    TopologicalSorter(graph).prepare()
