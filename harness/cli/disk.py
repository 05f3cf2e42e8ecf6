"""`crosswind disk`: a directory on a disk that can lose power, become slow, fail and be full."""

from __future__ import annotations

import argparse
from collections.abc import Callable
from pathlib import Path

from crosswind.checkers.cli import OptionError, duration_s
from crosswind.checkers.words import count
from crosswind.clusters.disks import control
from crosswind.clusters.disks.disk import start
from crosswind.clusters.disks.fuse.mounting import remove_dead
from crosswind.clusters.disks.tree import Lost
from crosswind.clusters.errors import ClusterError


def add_arguments(parser: argparse.ArgumentParser) -> None:
    subparsers = parser.add_subparsers(required=True, metavar="VERB")
    for name, (handler, help_text) in VERBS.items():
        subparser = subparsers.add_parser(name, help=help_text, description=help_text)
        subparser.add_argument("directory", type=Path)
        subparser.set_defaults(handler=handler)
        if name == "mount":
            subparser.add_argument(
                "--strict",
                action="store_true",
                help="a new name is durable only after a sync of its directory, as POSIX has it",
            )
        elif name == "on":
            subparser.add_argument(
                "--torn",
                type=int,
                metavar="SEED",
                help="a part of the unsynced data, drawn from this seed, had reached the disk",
            )
            subparser.add_argument(
                "--zeros",
                dest="torn",
                action="store_const",
                const="zeros",
                help="new files and appends keep their length, and hold only zeros",
            )
        elif name == "slow":
            subparser.add_argument(
                "by",
                type=duration_s,
                metavar="DURATION",
                help="how much longer each write and sync takes: 20ms",
            )


def run(options: argparse.Namespace) -> int:
    try:
        print(options.handler(options))
    except ClusterError as error:
        raise OptionError(str(error)) from None
    return 0


def _mount(options: argparse.Namespace) -> str:
    flags = ["--stay", "--strict"] if options.strict else ["--stay"]
    start(options.directory.resolve(), *flags)
    return (
        f"{options.directory} is on a disk that can lose power, with a copy of its files."
        f" `crosswind disk unmount {options.directory}` brings the originals back."
    )


def _off(options: argparse.Namespace) -> str:
    control.ask(options.directory, "off")
    return (
        f"the power is off. Now kill the programs (kill -9), and then: crosswind disk on {options.directory}"
    )


def _on(options: argparse.Namespace) -> str:
    lost = Lost(**control.ask(options.directory, "on", torn=options.torn))
    return f"the power is on; {lost}"


def _sync(options: argparse.Namespace) -> str:
    control.ask(options.directory, "sync")
    return "everything that is on the disk now is durable"


def _slow(options: argparse.Namespace) -> str:
    control.ask(options.directory, "harm", how="slow", delay_s=options.by)
    return f"each write and each sync takes {options.by * 1e3:g} ms longer"


def _fail(options: argparse.Namespace) -> str:
    control.ask(options.directory, "harm", how="fail")
    return "everything that changes the disk fails with EIO"


def _full(options: argparse.Namespace) -> str:
    control.ask(options.directory, "harm", how="full")
    return "everything that needs room on the disk fails with ENOSPC"


def _heal(options: argparse.Namespace) -> str:
    affected = control.ask(options.directory, "harm", how="")["affected"]
    return f"the disk works again; {count(affected, 'request')} had been slow or had failed"


def _unmount(options: argparse.Namespace) -> str:
    try:
        control.ask(options.directory, "unmount")
    except ClusterError:  # Perhaps the disk's process was killed. Then its dead mount is removed.
        if options.directory.resolve() not in remove_dead(control.answers):
            raise
    return f"{options.directory} is an ordinary directory again"


# {subcommand: (a function that carries it out and returns the line to print, its help)}
VERBS: dict[str, tuple[Callable[[argparse.Namespace], str], str]] = {
    "mount": (_mount, "put a directory on a disk that can lose power"),
    "off": (_off, "turn the power off: nothing reaches the disk any more"),
    "on": (_on, "turn the power on again, and say what was lost"),
    "sync": (_sync, "make everything durable that is on the disk now, such as a set-up"),
    "slow": (_slow, "make the disk slow"),
    "fail": (_fail, "make the disk fail"),
    "full": (_full, "make the disk full"),
    "heal": (_heal, "end slow, fail and full"),
    "unmount": (_unmount, "remove the disk and its files"),
}
