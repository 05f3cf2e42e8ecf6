"""The table of packages in ARCHITECTURE.md, checked against every import."""

import ast
from collections.abc import Iterator
from pathlib import Path

import pytest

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


def imports(path: Path) -> Iterator[str]:
    for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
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
    allowed = ("_moved", package, *ALLOWED[package])
    for path in modules(package):
        for name in imports(path):
            first, _, rest = name.partition(".")
            assert first not in PACKAGES, f"{path}: {name} is imported without crosswind. in front"
            if first == "crosswind" and rest:
                assert rest.split(".")[0] in allowed, f"{path.relative_to(ROOT)} imports {name}"


def test_the_import_name_has_every_package() -> None:
    links = {path.name: path.resolve() for path in (ROOT / "crosswind").iterdir() if path.is_symlink()}
    assert links == {package: ROOT / package for package in PACKAGES}
