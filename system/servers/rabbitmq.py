"""RabbitMQ as a role."""

from __future__ import annotations

import os
import socket
from collections.abc import Sequence
from pathlib import Path

from crosswind.system.interface import Node, Start
from crosswind.system.servers import rabbitmq_census
from crosswind.system.servers.programs import ANSWER_S, find_program

_REMEDY = "apt install rabbitmq-server, or conda install -c conda-forge rabbitmq-server"
# The programs in Debian's PATH are wrappers, which use the machine's own user and data.
_UNWRAPPED = "/usr/lib/rabbitmq/bin/rabbitmq-server"
_NODE = "rabbit@localhost"
# A node that has its name from the start does not start epmd, which would outlive it and listen on all addresses.
# It opens no port for other Erlang nodes either. Its schedulers must not spin, since they share the machine's cores.
_ERLANG = (
    f"-sname {_NODE} -setcookie crosswind -start_epmd false -dist_listen false -erl_epmd_port 25672"
    " +S 2 +sbwt none +sbwtdcpu none +sbwtdio none"
)


class RabbitMQ:
    """A role that starts one RabbitMQ node, without plugins.

    Other roles reach it by the placeholder of its name, here at amqp://guest:guest@{broker}/.

        class Shop(crosswind.System):
            roles = {"broker": crosswind.RabbitMQ()}

    program: the path of rabbitmq-server. settings: of rabbitmq.conf, such as consumer_timeout=60000
    """

    ports = {"amqp": 5672}
    # To look up the host's name, Erlang binds a UDP socket for a moment. It neither sends nor reads there.
    idle_udp = True

    def __init__(self, *, port: int = 5672, program: str | Path = "", **settings: object) -> None:
        self.ports = {"amqp": port, "census": rabbitmq_census.PORT}
        self.settings = settings
        server = find_program(str(program or "rabbitmq-server"), also_in=("/usr/sbin",))
        is_wrapper = (
            server.parent.resolve() in (Path("/usr/sbin"), Path("/usr/bin")) and Path(_UNWRAPPED).exists()
        )
        self._server = Path(_UNWRAPPED) if is_wrapper else server
        self.requires = {str(self._server): _REMEDY}

    def start(self, node: Node, nodes: Sequence[Node]) -> Start:
        """Return how to start the broker. Its settings, data and logs are all in the node's directory."""
        settings = {"listeners.tcp.1": node.listen["amqp"], "loopback_users": "none"} | self.settings
        env = {
            # The server's folder comes first, so that it finds the Erlang that is installed beside it.
            "PATH": os.pathsep.join([str(self._server.parent), *os.get_exec_path()]),
            "HOME": node.directory,
            "RABBITMQ_NODENAME": _NODE,
            "RABBITMQ_CONF_ENV_FILE": node.directory / "none.conf",
            "RABBITMQ_CONFIG_FILE": node.directory / "rabbitmq.conf",
            "RABBITMQ_ADVANCED_CONFIG_FILE": node.directory / "advanced.config",
            "RABBITMQ_ENABLED_PLUGINS_FILE": node.directory / "enabled_plugins",
            "RABBITMQ_MNESIA_BASE": node.directory / "data",
            "RABBITMQ_LOG_BASE": node.directory,
            "RABBITMQ_LOGS": "-",
            # These variables pass the flags in _ERLANG, and make the broker list its queues on the port "census".
            **rabbitmq_census.variables(node.listen["amqp"].host, _ERLANG),
        }
        config = "".join(
            f"{name} = {str(value).lower() if isinstance(value, bool) else value}\n"
            for name, value in settings.items()
        )
        return Start([self._server], env, files={"rabbitmq.conf": config})

    def ready(self, node: Node) -> bool:
        """Return whether the broker lists its queues, and begins the AMQP handshake."""
        rabbitmq_census.ask((node.host, rabbitmq_census.PORT), ANSWER_S)
        with socket.create_connection((node.host, node.port), ANSWER_S) as server:
            server.sendall(b"AMQP\0\0\x09\x01")  # the header of AMQP 0-9-1
            return server.recv(4096).startswith(b"\1\0\0")  # a method frame on channel 0
