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

from crosswind.applications.sandbox.confinement.client import Sandbox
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
    if reason := probe.refusal():
        raise ClusterError(reason)


def _fuse() -> None:
    with TemporaryDirectory() as directory:
        Disk(directory, private=True).unmount()


def _docker() -> None:
    """Raise ClusterError, with the remedy, unless both Docker and its Compose plugin work."""
    try:
        Engine().close()
    except ClusterError as error:
        if any(Path(marker).exists() for marker in ("/.dockerenv", "/run/.containerenv")):
            raise ClusterError(
                f"{error}; this is a container, so run the tests that need Docker on its host"
            ) from None
        raise ClusterError(f"{error}; install and start Docker, and join the group `docker`") from None

    compose_command = ["docker", "compose", "version"]
    if (
        not shutil.which("docker")
        or subprocess.run(compose_command, capture_output=True, check=False).returncode
    ):
        raise ClusterError("`docker compose` does not run; install Docker's command and its Compose plugin")


def _confinement() -> str:
    if sys.platform != "linux":
        raise ClusterError("commands can reach any server, and change your files; use Linux")
    with TemporaryDirectory() as directory, closing(Sandbox([Path(directory)])) as sandbox:
        if phrases := sandbox.unprotected():
            raise ClusterError(
                f"{', and '.join(phrases)}; use Linux 5.13 or later, with seccomp and Landlock"
            )
        if sandbox.view.is_copy:
            return "by seccomp, Landlock and a copy of the project"
        return "by seccomp and an overlay"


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
    """Test each ability of this machine, or of those in --ssh, and print a line for it. Raises PlanError.

    Return the exit code: 1 if an ability in --require is missing or a machine cannot be used at all, and otherwise 0.
    """
    # The names in --require may be written in any case.
    spellings = {name.lower(): name for name in (CHECKS if options.ssh is None else ABILITIES)}
    required = [name.strip() for name in options.require.lower().split(",") if name]
    for name in required:
        if name not in spellings:
            raise PlanError(f"--require={name}: expected one or more of: {', '.join(spellings.values())}")

    if options.ssh is not None:
        fleet = Fleet({machine.name: machine for machine in named(options.ssh)})
        problems: list[str] = []
        HostClock().run(_check_machines(fleet, required, problems))
        return 1 if problems else 0

    names_to_check = required or list(spellings)
    results = [_check_here(spellings[name]) for name in names_to_check]
    return 1 if required and not all(results) else 0


def _check_here(name: str) -> bool:
    """Test one ability of this machine, print its line, and return whether it works."""
    purpose, check = CHECKS[name]
    try:
        method = check()
    except (ClusterError, OSError) as error:
        print(f"{name:<11} no   for {purpose}: {error}", flush=True)
        return False
    detail = f", {method}" if method else ""
    print(f"{name:<11} yes  for {purpose}{detail}", flush=True)
    return True


async def _check_machines(fleet: Fleet, required: list[str], problems: list[str]) -> None:
    """Connect to each remote machine, and print which features it supports.

    Append to `problems` each reason that prevents all runs, and each required feature that is missing.
    """

    def report(name: str, purpose: str, problem: str = "", *, is_required: bool = True) -> None:
        answer = f"no   {purpose}: {problem}" if problem else f"yes  {purpose}"
        print(visible(f"{name:<11} {answer}"), flush=True)
        if problem and is_required:
            problems.append(problem)

    try:
        # Connect, and go on without the machines that cannot be reached. `fleet.of` is {name: its connection}.
        errors = await asyncio.gather(
            *(remote.open() for remote in fleet.of.values()), return_exceptions=True
        )
        for name, error in zip(list(fleet.of), errors, strict=True):
            if error is not None:
                await fleet.of.pop(name).close()
                machine_problem = error.machine_problem if isinstance(error, ClusterError) else None
                report(name, "for any run", machine_problem or str(error))

        abilities = required or ABILITIES
        for name, missing_abilities in (await fleet.lacks(abilities)).items():
            details = fleet.of[name].facts
            report(name, f"Python {details['version']}, {'as' if details['is_root'] else 'not as'} root")
            for ability in abilities:
                problem = missing_abilities.get(ability, "")
                report(f"  {ability}", f"for {ABILITIES[ability]}", problem, is_required=bool(required))

        # Check that the machines reach each other. For that, `meet` has each machine listen on a port.
        if fleet.of:
            any_free_port = (0,)
            await fleet.meet(dict.fromkeys(fleet.of, any_free_port))
            addresses = ", ".join(f"{name} at {address}" for name, address in fleet.dialled.items())
            report("network", f"this machine and all others reach {addresses}")
            # A link fault recognises a sender by its address. So it cannot work if a machine sees two other machines
            # under the same address. `confusion` describes such a case.
            if problem := fleet.confusion():
                report("  links", "for faults of links", problem, is_required="links" in required)
    except ClusterError as error:
        report("network", "for any run", str(error))
    finally:
        await fleet.close()
