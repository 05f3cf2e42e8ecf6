"""`crosswind doctor`: checks which features work on this machine, and says how to enable the others."""

from __future__ import annotations

import argparse
import asyncio
import shutil
import subprocess
import sys
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

from crosswind.clusters.confinement.client import Sandbox
from crosswind.clusters.container.engine import Engine
from crosswind.clusters.disks.disk import Disk
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.clock import HostClock
from crosswind.clusters.machine.host import check_limits
from crosswind.clusters.netns.hosts import probe
from crosswind.clusters.process import wall_clocks
from crosswind.clusters.ssh.fleet import ABILITIES, Fleet
from crosswind.harness.errors import PlanError
from crosswind.harness.planning.machines import named
from crosswind.reports.words import visible


def _namespaces() -> None:
    if why := probe.refusal():
        raise ClusterError(why)


def _fuse() -> None:
    with TemporaryDirectory() as directory:
        Disk(directory, private=True).unmount()


def _docker() -> None:
    try:
        Engine().close()
    except ClusterError as error:
        if any(Path(mark).exists() for mark in ("/.dockerenv", "/run/.containerenv")):
            raise ClusterError(
                f"{error}; this is a container, so run the tests that need Docker on its host"
            ) from None
        raise ClusterError(f"{error}; install and start Docker, and join the group `docker`") from None
    compose = ["docker", "compose", "version"]
    if not shutil.which("docker") or subprocess.run(compose, capture_output=True, check=False).returncode:
        raise ClusterError("`docker compose` does not run; install Docker's command and its Compose plugin")


def _confinement() -> str:
    if sys.platform != "linux":
        raise ClusterError("commands can reach any server, and change your files; use Linux")
    with TemporaryDirectory() as directory, closing(Sandbox([Path(directory)])) as sandbox:
        if phrases := sandbox.unprotected():
            raise ClusterError(
                f"{', and '.join(phrases)}; use Linux 5.13 or later, with seccomp and Landlock"
            )
        return (
            "by seccomp, Landlock and a copy of the project"
            if sandbox.view.is_copy
            else "by seccomp and an overlay"
        )


# {name: (what needs it, a function that raises ClusterError with the remedy, and may return how it works)}
CHECKS: dict[str, tuple[str, Callable[[], str | None]]] = {
    "namespaces": ('network = "hosts"', _namespaces),
    "FUSE": ("the faults power-off, crash-point, disk and bit-rot", _fuse),
    "clocks": ("the fault clock", wall_clocks.check),
    "confinement": ("keeping an app.toml from your servers and files", _confinement),
    "Docker": ("Compose files and --cluster=docker", _docker),
    "limits": ("the open files and memory of any cluster", check_limits),
}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--require",
        metavar="NAMES",
        default="",
        help=f"check only these of {', '.join(CHECKS)}; exit with 1 if one lacks",
    )
    parser.add_argument(
        "--ssh",
        metavar="MACHINES",
        help=f"check these machines instead; then --require takes {', '.join(ABILITIES)}",
    )


def run(options: argparse.Namespace) -> int:
    """Test each ability of this machine, and print a line for it. Raises PlanError."""
    names = {name.lower(): name for name in (CHECKS if options.ssh is None else ABILITIES)}
    required = [word.strip() for word in options.require.lower().split(",") if word]
    for word in required:
        if word not in names:
            raise PlanError(f"--require={word}: expected one or more of: {', '.join(names.values())}")
    if options.ssh is not None:
        problems: list[str] = []
        HostClock().run(_visit(Fleet({it.name: it for it in named(options.ssh)}), required, problems))
        return int(bool(problems))
    lacks = False
    for word in required or names:
        purpose, check = CHECKS[names[word]]
        try:
            answer = ", ".join(filter(None, (f"yes  for {purpose}", check())))
        except (ClusterError, OSError) as error:
            lacks = True
            answer = f"no   for {purpose}: {error}"
        print(f"{names[word]:<11} {answer}", flush=True)
    return int(lacks and bool(required))


async def _visit(fleet: Fleet, required: list[str], problems: list[str]) -> None:
    """Connect to each remote machine, and print which features it supports.

    Append to `problems` each reason that prevents all runs, and each required feature that is missing.
    """

    def say(name: str, purpose: str, why: str, *, matters: bool = True) -> None:
        print(visible(f"{name:<11} {'no  ' if why else 'yes '} {purpose}{why and ': '}{why}"), flush=True)
        problems.extend([why] if why and matters else [])

    try:
        errors = await asyncio.gather(*(it.open() for it in fleet.of.values()), return_exceptions=True)
        for name, error in zip(list(fleet.of), errors, strict=True):
            if error is not None:
                await fleet.of.pop(name).close()
                say(name, "for any run", str(error).removeprefix(f"{name}: "))
        for name, lacks in (await fleet.lacks(required or ABILITIES)).items():
            facts = fleet.of[name].facts
            say(name, f"Python {facts['version']}, {'as' if facts['is_root'] else 'not as'} root", "")
            for it in required or ABILITIES:
                say(f"  {it}", f"for {ABILITIES[it]}", lacks.get(it, ""), matters=bool(required))
        if fleet.of:
            await fleet.meet(dict.fromkeys(fleet.of, (0,)))
            addresses = ", ".join(f"{name} at {address}" for name, address in fleet.dialled.items())
            say("network", f"this machine and all others reach {addresses}", "")
            if why := fleet.confusion():
                say("  links", "for faults of links", why, matters="links" in required)
    except ClusterError as error:
        say("network", "for any run", str(error))
    finally:
        await fleet.close()
