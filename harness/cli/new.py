"""`crosswind new`: writes the example that users start from."""

from __future__ import annotations

import argparse
import os
import re
import shlex
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path

from crosswind import system
from crosswind.harness.commands import pasteable
from crosswind.harness.errors import PlanError

EXAMPLE = Path(system.__file__).with_name("example.py")
_APP = Path(__file__).parents[2] / "applications" / "appfile"
FRAMEWORKS = ("django", "rails", "spring", "express", "php")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "file",
        type=Path,
        help="the file to write: such as mydb.py for a database, or app.toml for an application",
    )
    parser.add_argument("--sql", action="store_true", help="write the example for a SQL database")
    parser.add_argument(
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
    if options.framework:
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


def _read(file: Path) -> str:
    return file.read_text(encoding="utf-8")


def _write(texts: Mapping[Path, str]) -> None:
    """Write new files, all or none. Raises PlanError."""
    with ExitStack() as undo:
        for file, text in texts.items():
            try:
                with file.open("x", encoding="utf-8") as stream:
                    undo.callback(file.unlink)
                    stream.write(text)
            except FileExistsError:
                raise PlanError(f"{file} exists already; give another name") from None
            except OSError as error:
                raise PlanError(f"{file}: {error.strerror}") from None
        undo.pop_all()  # All files are written, so none is removed.
