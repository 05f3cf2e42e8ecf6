"""`crosswind cluster prometheus`: prints a scrape configuration with the addresses of the running cluster."""

from __future__ import annotations

import argparse
from collections.abc import Mapping

from crosswind.clusters.orchestrator import sites
from crosswind.harness.by_hand.finding import find
from crosswind.harness.cli.cluster.command import Commands, add_command

# An election takes under a second, so Prometheus's default of one scrape a minute would hide most of them.
_HEAD = """\
scrape_configs:
  - job_name: control-plane
    scrape_interval: 1s
    static_configs:
"""
_TARGET = """\
      - targets: ["{address}"]
        labels: {{node: {node}, cloud: {cloud}}}
"""


def add_commands(commands: Commands) -> None:
    add_command(commands, "prometheus", "print a scrape configuration for Prometheus", print_configuration)


def print_configuration(options: argparse.Namespace) -> int:
    nodes = find(options.cluster).nodes
    print(scrape_configuration({name: address.url for name, address in nodes.items()}), end="")
    return 0


def scrape_configuration(urls: Mapping[str, str]) -> str:
    """Return a file prometheus.yml for the nodes in {node: URL}."""
    targets = [
        _TARGET.format(address=url.removeprefix("http://"), node=node, cloud=sites.cloud(node))
        for node, url in urls.items()
    ]
    return _HEAD + "".join(targets)
