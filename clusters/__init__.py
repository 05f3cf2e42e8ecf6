"""Clusters, which run a system as local processes, in containers, or in the simulator.

user/ runs a user's own system, and orchestrator/ the included one. They build on the other folders:

- process/, container/ and ssh/ run nodes as processes, in containers, or on other machines.
- proxies/ and netns/ inject network faults, into connections and into packets.
- disks/ simulates disks that lose power.
- logs/ follows the nodes' logs, and machine/ has the helpers for this machine's processes, addresses and folders.

The list of clusters is in orchestrator/registry.py, because importing it loads gRPC. The supervisor and the ticker
are in this package too. They start with every cluster, and must not load gRPC.
"""

import os

from crosswind import _moved

_moved.install()

# gRPC's own library writes to stderr whenever a connection breaks. Here, connections are broken on purpose.
os.environ.setdefault("GRPC_VERBOSITY", "NONE")
