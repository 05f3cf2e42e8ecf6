"""MySQL or MariaDB as a role."""

from __future__ import annotations

import socket
from collections.abc import Sequence
from pathlib import Path

from crosswind.system.interface import Node, Start
from crosswind.system.servers.programs import ANSWER_S, find_program
from crosswind.system.servers.templates import copying

_REMEDY = "apt install mariadb-server, or conda install -c conda-forge mysql-server"
# This script runs at every start. The servers' own root user may log in only through a socket file.
_INIT = """\
CREATE DATABASE IF NOT EXISTS `{database}`;
CREATE USER IF NOT EXISTS 'root'@'%';
GRANT ALL ON *.* TO 'root'@'%' WITH GRANT OPTION;
"""
# Small files make the first start quick.
_MARIADB_SETTINGS = {"innodb_log_file_size": "8M"}
_MYSQL_SETTINGS = {
    "innodb_redo_log_capacity": "8M",
    "loose_mysqlx": "OFF",
    "tls_version": "",
    "skip_log_bin": "ON",
}


class MySQL:
    """A role that starts a MariaDB or MySQL server without a password or TLS.

    Other roles reach it by the placeholder of its name, here at mysql://root@{db}/shop.

        class Shop(crosswind.System):
            roles = {"db": crosswind.MySQL(database="shop")}

    database: the name of its empty database. program: the path of mariadbd or mysqld, by default the first on PATH
    settings: of my.cnf, such as max_connections=20
    """

    ports = {"sql": 3306}

    def __init__(
        self, *, port: int = 3306, database: str = "test", program: str | Path = "", **settings: object
    ) -> None:
        self.ports = {"sql": port}
        self.database = database
        self.settings = settings
        names = [str(program)] if program else ["mysqld", "mariadbd"]
        self._server = find_program(*names, also_in=("/usr/sbin", "/usr/libexec"))
        self.requires = {str(self._server): _REMEDY}

    def start(self, node: Node, nodes: Sequence[Node]) -> Start:
        """Return how to start MariaDB or MySQL, and how to create its data directory before the first start."""
        listen = node.listen["sql"]
        server = self._server.resolve()
        is_mariadb = server.name.startswith("mariadb")
        settings = {
            "datadir": node.directory / "data",
            "tmpdir": node.directory,
            "bind_address": listen.host,
            "port": listen.port,
            "socket": "mysql.sock",  # in the data directory. A whole path may be too long for a socket
            "pid_file": "mysql.pid",
            "secure_file_priv": node.directory,
            "skip_name_resolve": "ON",
            # Faults interrupt logins. By default, the server blocks a host after too many interrupted logins.
            "max_connect_errors": 2**32 - 1,
            "performance_schema": "OFF",
            "character_set_server": "utf8mb4",
            "innodb_buffer_pool_size": "32M",
            **(_MARIADB_SETTINGS if is_mariadb else _MYSQL_SETTINGS),
        } | self.settings
        config_flag = f"--defaults-file={node.directory / 'my.cnf'}"

        setup: Sequence[object]
        if is_mariadb:
            script_folders = [server.parent.parent / folder for folder in ("bin", "scripts")]
            install_paths = [f"{folder}/mariadb-install-db" for folder in script_folders]
            install = find_program(*install_paths, "mariadb-install-db")
            setup = [install, config_flag, "--skip-test-db", "--auth-root-authentication-method=normal"]
        else:
            setup = [server, config_flag, "--initialize-insecure"]

        # Copy a cached data directory instead of creating a new one, unless the copy could be wrong: a path in the
        # user's settings may lead out of the data directory, and a subclass may write other settings.
        has_path_setting = any("/" in str(value) for value in self.settings.values())
        is_start_overridden = type(self).start is not MySQL.start
        if not is_start_overridden and not has_path_setting:
            # `copying` picks the cached copy by a hash of its argument `settings`. So that all nodes share one copy,
            # that argument leaves out the paths and addresses that differ from node to node.
            per_node_names = ("datadir", "tmpdir", "bind_address", "port", "secure_file_priv")
            shared_settings = {name: value for name, value in settings.items() if name not in per_node_names}
            shared_arguments = [argument for argument in setup if argument != config_flag]
            setup = copying(setup, server, settings=(shared_settings, self.settings, shared_arguments))

        return Start(
            [server, config_flag, f"--init-file={node.directory / 'init.sql'}"],
            files={
                "my.cnf": "[mysqld]\n" + "".join(f'{name} = "{value}"\n' for name, value in settings.items()),
                "init.sql": _INIT.format(database=self.database.replace("`", "``")),
            },
            setup=setup,
            root=False,
        )

    def ready(self, node: Node) -> bool:
        """Return whether the server sends its greeting. An open port is not enough: it is open during recovery too."""
        with socket.create_connection((node.host, node.port), ANSWER_S) as server:
            packet = server.recv(4096)
        # After the header of four bytes, a greeting begins with the version of the protocol, which is 10.
        return packet[4:5] == b"\x0a"
