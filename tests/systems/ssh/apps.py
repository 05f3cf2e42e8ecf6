"""A small system with roles, and its cluster on machines."""

import asyncio
import contextlib
import json
import socket
from pathlib import Path

import crosswind
from crosswind.clusters.machine.clock import HostClock
from crosswind.clusters.machine.scratch import temporary
from crosswind.clusters.ssh.machine import machines
from crosswind.clusters.user.backends.machines import SshCluster

PORT = 7100
COMMAND = "{python} {here}/app/node.py {listen.port}"


class App:
    roles = {
        "db": crosswind.Program(COMMAND, port=PORT, ready="it serves"),
        "api": crosswind.Program(COMMAND, port=PORT, env={"DB": "{db}"}),
    }
    log_files = "app.log"


class One:
    roles = {"db": App.roles["db"]}


def on_machines(system, ssh, body, **how):
    """Start a cluster, and return what `await body(cluster)` does."""
    result = []

    async def run(directory):
        cluster = SshCluster(system, 1, (), machines=machines(ssh), data_dir=directory, **how)
        await cluster.start()
        try:
            result.append(await body(cluster))
        finally:
            await cluster.stop()

    with temporary() as directory:
        HostClock().run(run(Path(directory)))
    return result[0]


async def ask(host, line="environment"):
    def talk():
        with (
            socket.create_connection((host, PORT), 30) as node,
            contextlib.closing(node.makefile()) as answers,
        ):
            node.sendall(f"{line}\n".encode())
            return json.loads(answers.readline() or "null")

    return await asyncio.to_thread(talk)


async def connects(cluster, node, target, source="", within_s=30):
    """Return whether a node's machine can open a connection, from one of its addresses."""
    code = f"import socket; socket.create_connection(({target!r}, {PORT}), {within_s}, ({source!r}, 0))"
    return (await cluster.run_on(node, ["python3", "-ISc", code])).returncode == 0
