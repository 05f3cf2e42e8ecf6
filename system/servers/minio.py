"""MinIO, an object store with the API of S3, as a role."""

from __future__ import annotations

import os
from collections.abc import Sequence

from crosswind.system.interface import Node, Start
from crosswind.system.servers.programs import answers_ok, from_conda_forge


class Minio:
    """A role that starts a MinIO server, with one drive and no console.

    Other roles reach it by the placeholder of its name, here at http://{files}.

        class Shop(crosswind.System):
            roles = {"files": crosswind.Minio()}

    port:           MinIO also binds it on 127.0.0.1, so the default is not the 9000 that your own MinIO may use
    user, password: the access key and the secret key
    env:            more of its variables, such as MINIO_SITE_REGION="eu-west-1". It gets none from the test's
    """

    ports = {"s3": 19000}

    def __init__(
        self, *, port: int = 19000, user: str = "minioadmin", password: str = "minioadmin", **env: object
    ) -> None:
        self.ports = {"s3": port}
        self.user = user
        self.password = password
        self.env = env
        self._minio, remedy = from_conda_forge("minio", "minio-server")
        self.requires = {str(self._minio): remedy}

    def start(self, node: Node, nodes: Sequence[Node]) -> Start:
        return self.serving(node, ["data"])

    def serving(self, node: Node, drives: Sequence[str]) -> Start:
        """Return the command of a node that serves these drives: folders, or the URLs of all drives of a cluster."""
        env = {
            "HOME": node.directory,
            "MINIO_ROOT_USER": self.user,
            "MINIO_ROOT_PASSWORD": self.password,
            "MINIO_BROWSER": "off",  # the console would listen on all addresses
            "MINIO_UPDATE": "off",
            "MINIO_CALLHOME_ENABLE": "off",
        } | self.env
        # `env -u` removes MinIO's variables that the server would inherit from the test's environment.
        unset_flags = [
            f"-u{name}" for name in os.environ if name.startswith(("MINIO_", "_MINIO_")) and name not in env
        ]
        return Start(
            ["env", *unset_flags, self._minio, "server", *drives, f"--address={node.listen['s3']}"], env
        )

    def ready(self, node: Node) -> bool:
        """Return whether the server accepts writes. An open port is not enough, since the port opens earlier."""
        return answers_ok(node.address["s3"], "/minio/health/cluster")
