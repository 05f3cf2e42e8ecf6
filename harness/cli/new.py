"""`crosswind new`: writes the example that users start from."""

from __future__ import annotations

import argparse
import os
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from crosswind import system
from crosswind.harness.commands import pasteable
from crosswind.harness.errors import PlanError

EXAMPLE = Path(system.__file__).with_name("example.py")
_APP = Path(__file__).parents[2] / "applications" / "appfile"
FRAMEWORKS = ("django", "rails", "spring", "express", "php")
# The folder may also hold a built program and its reports, so the sources are listed.
_TUTORIAL_FILES = (
    ".dockerignore",
    ".gitignore",
    "Dockerfile",
    "clouds.py",
    "compose.yaml",
    "go.mod",
    "go.sum",
    "main.go",
    "minikv.py",
    "pb/raft.pb.go",
    "pb/raft_grpc.pb.go",
    "pytest.ini",
    "raft.go",
    "raft.proto",
    "state.go",
)
_PYTEST_CONFIGS = (
    "pytest.ini",
    ".pytest.ini",
    "pytest.toml",
    ".pytest.toml",
    "pyproject.toml",
    "tox.ini",
    "setup.cfg",
)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "file",
        type=Path,
        help="the file to write: such as mydb.py for a database, or app.toml for an application",
    )
    kind = parser.add_mutually_exclusive_group()
    kind.add_argument("--raft", action="store_true", help="write a class to adapt to your Raft store")
    kind.add_argument(
        "--raft-tutorial",
        action="store_true",
        help="write a new folder of this name, with a Raft store in Go that has a bug, and its class",
    )
    kind.add_argument("--sql", action="store_true", help="write the example for a SQL database")
    kind.add_argument(
        "--for",
        dest="framework",
        type=str.lower,
        choices=FRAMEWORKS,
        help="write an app.toml for your project in this framework, in place of the example; django has Celery",
    )


def run(options: argparse.Namespace) -> int:
    file: Path = options.file
    if options.sql and file.suffix != ".py":
        raise PlanError(f"{file}: --sql needs the name of a Python file, such as mydb.py")
    if options.framework and file.suffix != ".toml":
        raise PlanError(f"{file}: --for needs the name of a TOML file, such as app.toml")
    if options.raft and file.suffix != ".py":
        raise PlanError(f"{file}: --raft needs the name of a Python file, such as mykv.py")
    if options.raft_tutorial and file.suffix in (".py", ".toml"):
        raise PlanError(f"{file}: --raft-tutorial needs the name of a new folder, such as minikv")

    if options.raft:
        _write_raft_class(file)
    elif options.raft_tutorial:
        _write_raft_tutorial(file)
    elif options.framework:
        _write_template(file, options.framework)
    elif file.suffix == ".toml":
        _write_application(file)
    elif file.suffix == ".py":
        _write_system(file, sql=options.sql)
    else:
        is_folder = file.name in ("", "..") or os.path.isdir(file)  # noqa: PTH112
        example = file / "mydb.py" if is_folder else file.with_suffix(".py")
        raise PlanError(f"{file}: expected app.toml, or the name of a Python file, such as {example}")
    return 0


def _write_application(file: Path) -> None:
    """Write an example of an app.toml, and beside it the service that it starts."""
    service = file.with_name(re.sub(r"\W", "_", file.stem) + "_service.py")
    text = _read(_APP / "example.toml").replace("example_service.py", service.name)
    _write({file: text.replace("example.toml", file.name), service: _read(_APP / "example_service.py")})

    command = pasteable(shlex.join(["crosswind", "explore", str(file)]))
    print(f"{file} and {service} are written. The service has a bug, which this finds:\n\n  {command}")
    print(f"\nTo describe your own project instead, add --for={'|'.join(FRAMEWORKS)} to `crosswind new`.")


def _write_template(file: Path, framework: str) -> None:
    """Write an app.toml that the user adapts to the project in its folder."""
    text = _read(_APP / "templates" / f"{framework}.toml").replace("app.toml", file.name)
    if framework == "django":
        text = text.replace("myproject", _django_package(file.parent) or "myproject")
    _write({file: text})

    command = pasteable(shlex.join(["crosswind", "explore", str(file), "--check"]))
    print(f"{file} is written. Adapt the lines below each EDIT, and then try it:\n\n  {command}")


def _django_package(folder: Path) -> str | None:
    """Return the package whose settings the manage.py of a folder names."""
    try:
        script = (folder / "manage.py").read_text(encoding="utf-8", errors="replace")
    except OSError:
        return None
    settings = re.search(r"""DJANGO_SETTINGS_MODULE["'],\s*["'](\w+)\.""", script)
    return settings[1] if settings else None


def _write_system(file: Path, *, sql: bool) -> None:
    """Write an example of a system's class."""
    source = EXAMPLE.parent / "sql" / EXAMPLE.name if sql else EXAMPLE
    _write({file: _read(source).replace(EXAMPLE.name, str(file))})

    flags = "--workload=phantom --nemesis=kill" if sql else "--workload=register --nemesis=partition,kill"
    print(f"{file} is written, and runs as it is:\n\n  pytest --system={file} {flags}")


def _write_raft_class(file: Path) -> None:
    """Write a class that the user adapts to a Raft store, and a pytest.ini that names it if that does no harm."""
    source = EXAMPLE.with_name("example_raft.py")
    texts = {file: _read(source).replace(source.name, file.name)}
    arguments = ["pytest", "-m", "nemesis"]
    # pytest reads only one file of settings, so a new one would hide the user's.
    if file.parent == Path() and not _has_pytest_config(Path.cwd()):
        texts[Path("pytest.ini")] = f"[pytest]\ncrosswind_system = {file}\n"
        written = f"{file} and pytest.ini are written"
    else:
        arguments.append(f"--system={file}")
        written = f"{file} is written"
    _write(texts)

    command = pasteable(shlex.join(arguments))
    print(f"{written}. Adapt the lines below each EDIT, and then try them:\n\n  {command} -k no-fault")
    print(f"\nWhen that passes, run all tests:\n\n  {command} -n auto")


def _has_pytest_config(folder: Path) -> bool:
    """Return whether this folder, or one above it, has a file in which pytest looks for settings."""
    return any(
        os.path.lexists(parent / name) for parent in (folder, *folder.parents) for name in _PYTEST_CONFIGS
    )


def _write_raft_tutorial(folder: Path) -> None:
    """Copy the store of the Raft tutorial into a new folder."""
    root = Path(__file__).resolve().parents[2]
    in_wheel = root / "_raft_tutorial"
    source = in_wheel if in_wheel.is_dir() else root / "examples" / "raft"
    _write({folder / name: _read(source / name) for name in _TUTORIAL_FILES}, folders=(folder, folder / "pb"))

    print(f"{folder} is written. Its store has a bug, which this finds:\n")
    print(f"  cd {shlex.quote(str(folder))}\n  go build\n  pytest -m nemesis -k majority-restarts")


def _read(file: Path) -> str:
    return file.read_text(encoding="utf-8")


def _write(texts: Mapping[Path, str], folders: Sequence[Path] = ()) -> None:
    """Create new folders and files, all or none. Raises PlanError."""
    with ExitStack() as undo:
        for folder in folders:
            with _creating(folder):
                folder.mkdir()
            undo.callback(folder.rmdir)
        for file, text in texts.items():
            with _creating(file), file.open("x", encoding="utf-8") as stream:
                undo.callback(file.unlink)
                stream.write(text)
        undo.pop_all()  # All files are written, so none is removed.


@contextmanager
def _creating(path: Path) -> Iterator[None]:
    """Turn a failure to create this path into a PlanError."""
    try:
        yield
    except FileExistsError:
        raise PlanError(f"{path} exists already; give another name") from None
    except OSError as error:
        raise PlanError(f"{path}: {error.strerror}") from None
