"""Clusters, which run a system as local processes, in containers, or in the simulator.

The list of clusters is in orchestrator/registry.py, because importing it loads gRPC. The supervisor and the ticker
are in this package too. They start with every cluster, and must not load gRPC.
"""

import os

from crosswind import _moved

_moved.install()

# gRPC's own library writes to stderr whenever a connection breaks. Here, connections are broken on purpose.
os.environ.setdefault("GRPC_VERBOSITY", "NONE")
