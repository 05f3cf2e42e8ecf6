"""The included systems under test, each in its own file or folder.

`--system` takes the name of one of these systems, or the path of a user's own file. interface.py has the classes that
such a file uses, loading.py loads it, and description.py reads its attributes.

    orchestrator/  the pipeline orchestrator and its Raft control plane, which is the default system
    servers/       predefined roles, such as a PostgreSQL server for a user's application
    sql/           the client that gives a SQL database its workloads
"""

from __future__ import annotations

# The default: the pipeline orchestrator with its Raft control plane, which has clusters of its own.
ORCHESTRATOR = "orchestrator"

# The other systems. Each is the file system/<name>.py, in the shape that interface.py describes.
# To add a system, add its file and a line here.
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
