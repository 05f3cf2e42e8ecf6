"""Makes each site's name resolve to its home address, in all containers.

The engine's DNS would answer with a node's interface in the caller's own cloud. The engine also writes all of a
container's own interfaces into /etc/hosts, and removes the names of a network's members from that file when the
container is disconnected from the network.
"""

from __future__ import annotations

import os
from pathlib import Path

HOSTS = Path("/etc/hosts")


def name_homes(hosts: Path = HOSTS) -> None:
    """Write the addresses of SITES ("cp-aws-1=10.10.0.11,…") to /etc/hosts. Idempotent."""
    homes = dict(site.split("=") for site in os.environ["SITES"].split(","))
    kept = [line for line in hosts.read_text().splitlines() if not homes.keys() & set(line.split()[1:])]
    lines = [*kept, *(f"{address}\t{name}" for name, address in homes.items())]
    # In place: it is a mount, which nothing can be renamed to.
    hosts.write_text("\n".join(lines) + "\n")
