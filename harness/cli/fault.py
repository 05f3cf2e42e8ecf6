"""`crosswind fault`: injects one fault into containers or processes that are already running."""

from __future__ import annotations

import argparse
import json
import os
import signal
import subprocess
from collections.abc import Sequence
from dataclasses import asdict, dataclass

from crosswind._bugs import child_command
from crosswind.checkers.cli import OptionError, duration_s
from crosswind.clusters.machine.supervisor_client import python_env

BY_S = (0.001, 10.0)  # The range of --by.
# {a fault between containers: its help}
OF_LINKS = {
    "partition": "cut all traffic between containers",
    "latency": "delay all traffic between containers",
    "loss": "drop some packets between containers",
    "duplicate": "deliver some packets between containers twice",
    "reorder": "let packets between containers overtake others",
    "rate": "limit the bandwidth between containers",
    "reset": "reset the TCP connections between containers, once",
    "lose-reply": "reset connections between containers in place of some replies",
}
BY_SHARE = ("loss", "duplicate", "reorder", "lose-reply")  # These faults take --share.
# {a fault of containers or processes: its help}
OF_NODES = {
    "pause": "stop containers or processes, and let them go on",
    "kill": "end them with SIGKILL; containers are started again",
    "stop": "end them with SIGTERM; containers are started again",
}


@dataclass(frozen=True, slots=True)
class FaultRequest:
    """The fault that the command line asks for.

    sides:     the target containers or processes. For a link fault, there is one list for each end of the link
    processes: whether the targets are processes rather than containers
    by_ms:     for latency, the delay in each direction
    for_s:     how long the fault lasts; None: until the command ends
    amount:    the fraction of packets or replies that are affected. For the fault `rate`, the bytes per second
    seed:      decides which packets or replies are hit
    refuse:    whether a partition reports an error to the sender
    one_way:   whether only traffic from the first side is affected
    """

    kind: str
    sides: Sequence[Sequence[str]]
    processes: bool = False
    by_ms: float = 0.0
    for_s: float | None = None
    amount: float = 0.0
    seed: int = 0
    refuse: bool = False
    one_way: bool = False


def add_arguments(parser: argparse.ArgumentParser) -> None:
    subparsers = parser.add_subparsers(required=True, metavar="KIND", dest="kind")
    for kind, help_text in (OF_LINKS | OF_NODES).items():
        subparser = subparsers.add_parser(kind, help=help_text, description=help_text)
        if kind in OF_LINKS:
            subparser.add_argument(
                "--between",
                nargs=2,
                required=True,
                metavar="CONTAINER",
                help="the two sides; one side may be several containers: A,B",
            )
        else:
            targets = subparser.add_mutually_exclusive_group(required=True)
            targets.add_argument("--node", metavar="CONTAINER", help="a container, or several: A,B")
            targets.add_argument("--process", metavar="ID", help="a process, by its id or its program's name")

        if kind == "latency":
            subparser.add_argument(
                "--by", type=duration_s, required=True, metavar="DURATION", help="each way: 100ms"
            )
        if kind == "partition":
            subparser.add_argument(
                "--refuse", action="store_true", help="refuse traffic, instead of dropping it silently"
            )
        if kind in BY_SHARE:
            subparser.add_argument("--share", type=float, default=0.2, help="from 0.001 to 1; default: 0.2")
            subparser.add_argument("--seed", type=int, default=0, help="decides which are hit; default: 0")
        if kind == "rate":
            subparser.add_argument(
                "--to", type=int, required=True, metavar="BYTES", help="a second, each way"
            )
        if kind in OF_LINKS and kind not in ("reset", "lose-reply"):
            subparser.add_argument(
                "--one-way", action="store_true", help="harm only what the first side sends"
            )
        if kind == "reset":
            subparser.set_defaults(for_s=None)
        else:
            subparser.add_argument(
                "--for",
                type=duration_s,
                dest="for_s",
                metavar="DURATION",
                help="such as 10s; default: until Ctrl-C",
            )


def run(options: argparse.Namespace) -> int:
    """Inject the fault from a child process, which heals it even if this process is killed. Return the exit code."""
    request_json = json.dumps(asdict(_requested_fault(options)))
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    # The child heals the fault when its stdin closes, which also happens if this process dies.
    child = subprocess.Popen(
        child_command("crosswind.harness.cli.fault_process", request_json),
        stdin=subprocess.PIPE,
        env=python_env(os.environ),
        start_new_session=True,
    )
    assert child.stdin is not None
    try:
        return child.wait()
    except KeyboardInterrupt:
        child.stdin.close()
        return child.wait()


def _requested_fault(options: argparse.Namespace) -> FaultRequest:
    """Read the fault from the command line's options, and check it. Raises OptionError."""
    given = vars(options)  # Each kind of fault has only some of the flags.
    process = given.get("process")
    # A fault of links has two sides, and a fault of nodes has one. Each side is a list of names.
    side_arguments = given.get("between") or [process or options.node]
    sides = [side.split(",") for side in side_arguments]
    names = [name for side in sides for name in side]
    if not all(names):
        raise OptionError(f"{','.join(names)!r}: expected names with commas between them")

    min_delay_s, max_delay_s = BY_S
    delay_s = given.get("by", min_delay_s)
    if not min_delay_s <= delay_s <= max_delay_s:
        raise OptionError(f"--by={delay_s:g}s: expected a time from 1ms to 10s")
    if options.for_s == 0:
        raise OptionError("--for=0: expected a time such as 10s")
    if process and options.for_s and options.kind != "pause":
        raise OptionError(f"--for: a process does not come back after {options.kind}; leave --for out")
    if "share" in given and not 0.001 <= options.share <= 1:
        raise OptionError(f"--share={options.share:g}: expected a number from 0.001 to 1")
    if "to" in given and not 1 <= options.to <= 10**9:
        raise OptionError(f"--to={options.to}: expected from 1 to 1000000000 bytes a second")

    return FaultRequest(
        options.kind,
        sides,
        processes=bool(process),
        by_ms=delay_s * 1e3,
        for_s=options.for_s,
        amount=given.get("share", given.get("to", 0.0)),
        seed=given.get("seed", 0),
        refuse=given.get("refuse", False),
        one_way=given.get("one_way", False),
    )
