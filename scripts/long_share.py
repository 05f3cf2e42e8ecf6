"""Runs a share of the tests marked `long`, beginning with those whose code has changed since the latest release.

The choice depends only on the content of the files, so the same code gives the same choice.
"""

from __future__ import annotations

import argparse
import ast
import contextlib
import hashlib
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterable, Sequence
from enum import Enum, auto
from pathlib import Path

import psutil

PYTEST = (sys.executable, "-m", "pytest", "-q", "-n0", "-m", "long")
# An interrupted test may have to remove containers.
CLEAN_UP_S = 30.0
# Servers that only wait use less than this share of a core. A process that works gets more, even on a busy machine.
IDLE_CORES = 0.01
DOCKER_PROGRAMS = ("dockerd", "containerd")


class Outcome(Enum):
    PASSED = auto()
    FAILED = auto()
    HUNG = auto()
    CUT_OFF = auto()


def _git(*arguments: str) -> str | None:
    """Return git's output, or None if git fails."""
    done = subprocess.run(["git", *arguments], capture_output=True, text=True, check=False)
    return None if done.returncode else done.stdout


def latest_release() -> str | None:
    """Return the newest commit that tests/releases pins, or None if this clone has none of them."""
    commits_since = {}
    for archive in sorted(Path("tests/releases").glob("*.tar.xz")):
        commit = archive.name.removesuffix(".tar.xz")
        if count := _git("rev-list", "--count", f"{commit}..HEAD"):
            commits_since[commit] = int(count)
    return min(commits_since, key=commits_since.__getitem__, default=None)


def changed_files() -> list[Path]:
    """Return the files that differ from the latest release, except for prose. Without a release, return all."""
    release = latest_release()
    if release is None:
        names = _git("ls-files", "-z")
    else:
        names = _git("diff", "--name-only", "--no-renames", "-z", release)
    files = sorted(Path(name) for name in (names or "").split("\0") if name)
    return [file for file in files if file.suffix != ".md" and file.is_file()]


def _file_of(test: str) -> Path:
    return Path(test.partition("::")[0])


def covered_paths(test_file: Path) -> set[Path]:
    """Return what a file of tests covers: itself, the folder that it mirrors, and the modules that it imports."""
    modules = []
    for node in ast.walk(ast.parse(test_file.read_bytes())):
        if isinstance(node, ast.Import):
            modules += [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom) and node.module:
            modules += [f"{node.module}.{alias.name}" for alias in node.names]
            modules.append(node.module)

    paths = {test_file}
    for module in modules:
        path = Path(*module.removeprefix("crosswind.").split("."))
        paths |= {path.with_suffix(".py"), path / "__init__.py"}
    if mirrored_folder := test_file.parent.parts[1:]:
        paths.add(Path(*mirrored_folder))
    return paths


def ordered(tests: Iterable[str], changed: Sequence[Path]) -> list[str]:
    """Return first the tests that cover a changed file, and then the others.

    Within each group, the content of the changed files decides. So each change of code gives other tests their turn.
    """
    content = hashlib.sha256()
    for file in changed:
        content.update(file.read_bytes())
    changed_paths = {path for file in changed for path in (file, *file.parents)}
    tests = list(tests)
    affected_files = {file for file in set(map(_file_of, tests)) if covered_paths(file) & changed_paths}

    def rank(test: str) -> tuple[bool, bytes]:
        return _file_of(test) not in affected_files, hashlib.sha256(content.digest() + test.encode()).digest()

    return sorted(tests, key=rank)


def cpu_s(pid: int, *, with_docker: bool) -> float:
    """Return the CPU time of a process and its descendants, and perhaps that of Docker and its containers."""
    roots = [psutil.Process(pid)]
    if with_docker:
        for process in psutil.process_iter(["name"]):
            if (process.info["name"] or "").startswith(DOCKER_PROGRAMS):
                roots.append(process)

    processes = set(roots)
    for root in roots:
        with contextlib.suppress(psutil.Error):
            processes.update(root.children(recursive=True))
    total_s = 0.0
    for process in processes:
        with contextlib.suppress(psutil.Error):
            times = process.cpu_times()
            total_s += times.user + times.system + times.children_user + times.children_system
    return total_s


def watch(process: subprocess.Popen[bytes], end_s: float, idle_s: float, *, with_docker: bool) -> Outcome:
    """Wait until a test ends, until its processes have been idle for `idle_s`, or until the time `end_s`."""
    worked_at_s = time.monotonic()
    cpu_then_s = 0.0
    while (remaining_s := end_s - time.monotonic()) > 0:
        with contextlib.suppress(subprocess.TimeoutExpired):
            return Outcome.FAILED if process.wait(min(1.0, remaining_s)) else Outcome.PASSED
        cpu_now_s = cpu_s(process.pid, with_docker=with_docker)
        # The sum can also fall, when a process ends.
        if abs(cpu_now_s - cpu_then_s) > IDLE_CORES * idle_s:
            worked_at_s = time.monotonic()
            cpu_then_s = cpu_now_s
        elif time.monotonic() - worked_at_s >= idle_s:
            return Outcome.HUNG
    return Outcome.CUT_OFF


def run(test: str, end_s: float, idle_s: float) -> Outcome:
    """Run one test. If it hangs, let it print its stacks."""
    with_docker = b"mark.docker" in _file_of(test).read_bytes()
    with subprocess.Popen([*PYTEST, "-rfEsx", test], stdin=subprocess.DEVNULL, process_group=0) as process:
        try:
            outcome = watch(process, end_s, idle_s, with_docker=with_docker)
            if outcome is Outcome.HUNG:
                process.send_signal(
                    signal.SIGALRM
                )  # pytest-timeout takes this for the end of the time limit.
                with contextlib.suppress(subprocess.TimeoutExpired):
                    process.wait(CLEAN_UP_S)
            return outcome
        finally:
            for signal_number in (signal.SIGINT, signal.SIGKILL):
                if process.poll() is None:
                    os.killpg(process.pid, signal_number)
                    with contextlib.suppress(subprocess.TimeoutExpired):
                        process.wait(CLEAN_UP_S)


def main(arguments: Sequence[str] | None = None) -> int:
    """Run long tests until the time is up. Return 1 if one fails or hangs."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--start-s", type=float, default=30, help="start no further test after this time")
    parser.add_argument("--end-s", type=float, default=120, help="interrupt the last test at this time")
    parser.add_argument("--idle-s", type=float, default=75, help="a test hangs if it is idle for so long")
    options = parser.parse_args(arguments)
    # A shell's background jobs ignore SIGINT, and the tests would inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)

    collection = subprocess.run([*PYTEST, "--collect-only"], stdout=subprocess.PIPE, text=True, check=False)
    # pytest lists the tests' ids first. A blank line separates them from its summary.
    listing, _, _ = collection.stdout.partition("\n\n")
    tests = [line for line in listing.splitlines() if "::" in line]
    if collection.returncode or not tests:
        print(f"{collection.stdout}the long tests could not be listed")
        return 1
    tests = ordered(tests, changed_files())

    started_s = time.monotonic()
    has_failed = False
    for number, test in enumerate(tests, 1):
        print(f"long test {number} of {len(tests)}: {test}", flush=True)
        outcome = run(test, started_s + options.end_s, options.idle_s)
        has_failed |= outcome in (Outcome.FAILED, Outcome.HUNG)
        if outcome is Outcome.HUNG:
            print(f"HUNG, because its processes did no work for {options.idle_s:g} s: {test}")
        elif outcome is Outcome.CUT_OFF:
            print(f"CUT OFF, because the share's {options.end_s:g} s are over: {test}")
        if outcome is Outcome.CUT_OFF or time.monotonic() - started_s >= options.start_s:
            break
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
