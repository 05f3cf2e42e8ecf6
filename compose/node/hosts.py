"""Makes each site's name resolve to the site's address in its own cloud, in all containers.

Docker's name resolution cannot be used. Its DNS returns the address that a node has in the caller's cloud. Docker also
writes all of a container's own addresses into /etc/hosts. And when a container is disconnected from a network, Docker
removes the names of that network's members from the file.
"""

from __future__ import annotations

import os
from pathlib import Path

HOSTS = Path("/etc/hosts")


def name_homes(hosts: Path = HOSTS) -> None:
    """Write the addresses of SITES ("cp-aws-1=10.10.0.11,…") to /etc/hosts. Idempotent."""
    homes = dict(site.split("=") for site in os.environ["SITES"].split(","))
    # A line is an address and its names. The old lines of our sites are replaced.
    other_lines = [
        line for line in hosts.read_text().splitlines() if homes.keys().isdisjoint(line.split()[1:])
    ]
    lines = [*other_lines, *(f"{address}\t{name}" for name, address in homes.items())]
    # The file is written in place. It is a mount, so no other file can be renamed to it.
    hosts.write_text("\n".join(lines) + "\n")
