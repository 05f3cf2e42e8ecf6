"""A container's legs: its network interfaces, one in each cloud, and commands to configure them."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass

# Each cloud's second octet; the third is the cluster's own number.
CLOUDS = {"aws": 10, "gcp": 20, "azure": 30}


@dataclass(frozen=True, slots=True)
class Leg:
    """One network interface of a container.

    device: its name, such as eth1, which changes whenever a network is disconnected and connected again
    """

    cloud: str
    device: str
    address: str

    @property
    def network(self) -> str:
        return f"{self._prefix}.0/24"

    @property
    def gateway(self) -> str:
        return f"{self._prefix}.1"

    @property
    def _prefix(self) -> str:
        return self.address.rpartition(".")[0]


def find_legs() -> dict[str, Leg]:
    """Return {cloud: the container's network interface in it}, without disconnected networks. Raises CommandError."""
    legs: dict[str, Leg] = {}
    for interface in json.loads(run("ip", "-json", "-4", "address", "show")):
        for address in interface["addr_info"]:
            for cloud, octet in CLOUDS.items():
                if address["local"].startswith(f"10.{octet}."):
                    legs[cloud] = Leg(cloud, interface["ifname"], address["local"])
    return legs


class CommandError(Exception):
    """A command has failed. The message is one line, with the command and its error."""


def run(*command: str, stdin: str | None = None) -> str:
    """Run a command; return its output. Raises CommandError."""
    result = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        reason = " ".join(result.stderr.split()) or f"exit code {result.returncode}"
        raise CommandError(f"{' '.join(command)}: {reason}")
    return result.stdout


def flush_routes(selector: Mapping[str, str]) -> None:
    """Delete the routes that match a selector, such as {"dev": "eth1"}. There may be none."""
    arguments = [argument for pair in selector.items() for argument in pair]
    subprocess.run(["ip", "-4", "route", "flush", *arguments], capture_output=True, check=False)
