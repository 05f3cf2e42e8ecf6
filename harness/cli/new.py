"""`crosswind new`: writes the example that users start from."""

from __future__ import annotations

import argparse
import os
from pathlib import Path

from crosswind import system
from crosswind.harness.errors import PlanError

EXAMPLE = Path(system.__file__).with_name("example.py")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("file", type=Path, help="the file to write, such as mydb.py")


def run(options: argparse.Namespace) -> int:
    file: Path = options.file
    if file.suffix != ".py":
        is_folder = file.name in ("", "..") or os.path.isdir(file)  # noqa: PTH112
        example = file / "mydb.py" if is_folder else file.with_suffix(".py")
        raise PlanError(f"{file}: expected the name of a Python file, such as {example}")
    text = EXAMPLE.read_text(encoding="utf-8").replace(EXAMPLE.name, str(file))
    try:
        with file.open("x", encoding="utf-8") as new:
            new.write(text)
    except FileExistsError:
        raise PlanError(f"{file} exists already; give another name") from None
    except OSError as error:
        raise PlanError(f"{file}: {error.strerror}") from None
    command = f"pytest --system={file} --workload=register --nemesis=partition,kill"
    print(f"{file} is written, and runs as it is:\n\n  {command}")
    return 0
