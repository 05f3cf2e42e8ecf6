"""The included systems under test, each in its own file or folder.

`--system` takes the name of one of these systems, or the path of a user's own file.
"""

from __future__ import annotations

# The default: the pipeline orchestrator with its Raft control plane, which has clusters of its own.
ORCHESTRATOR = "orchestrator"

# The others: system/<name>.py, in the shape that interface.py describes. Adding one is a file and a line
# here.
SYSTEMS = (
    "pysyncobj",
    "etcd",
    "redis",
    "nats",
    "zookeeper",
    "postgres",
    "galera",
    "mongodb",
    "rabbitmq",
    "patroni",
    "minio",
    "kafka",
)
