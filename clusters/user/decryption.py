"""Manages the links on which the proxies terminate TLS (proxies/tls/), and the CA files that callers must trust."""

from __future__ import annotations

import contextlib
import hashlib
import itertools
import os
import re
import socket
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from functools import cached_property
from importlib.util import find_spec
from ipaddress import ip_address
from pathlib import Path

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.machine.addresses import Pair
from crosswind.clusters.machine.environment import inherited_environment
from crosswind.clusters.proxies.link_names import expect_roles
from crosswind.clusters.proxies.listeners import CLIENT
from crosswind.system.interface import Node

# This variable adds to a program's root certificates. The others replace them.
_EXTRA = "NODE_EXTRA_CA_CERTS"
# {a variable that names a file of root certificates: the variables that its readers fall back to if it is not set}
VARIABLES: dict[str, tuple[str, ...]] = {
    "SSL_CERT_FILE": (),
    "CURL_CA_BUNDLE": ("SSL_CERT_FILE",),
    "REQUESTS_CA_BUNDLE": ("CURL_CA_BUNDLE",),
    "AWS_CA_BUNDLE": ("REQUESTS_CA_BUNDLE",),
    "GRPC_DEFAULT_SSL_ROOTS_FILE_PATH": (),
    _EXTRA: (),
}
_CERTIFICATE = re.compile(r"-----BEGIN (?:TRUSTED )?CERTIFICATE-----[^-]+-----END [A-Z ]+-----")


class NotDecrypted(ClusterError):
    """The proxy could not terminate TLS on a link. The message is one line, and includes the remedy."""


class Decryption:
    """Manages the decrypted links of one cluster, if there are any. Raises ClusterError.

    named: the links to decrypt, as pairs of role names or node names. roles: {node: its role}
    directory: the cluster's directory. ask: sends a request to the cluster's supervisor
    """

    def __init__(
        self,
        named: Sequence[Pair],
        roles: Mapping[str, str],
        directory: Path,
        ask: Callable[..., Awaitable[Facts]],
    ) -> None:
        # {node: its role}. CLIENT is the test itself, which can only be a caller.
        ends = {CLIENT: CLIENT, **roles}
        # Each end in `named` must be the name of a role or of a node.
        try:
            expect_roles("decrypt", named, dict.fromkeys([*ends.values(), *ends]))
        except ValueError as error:
            raise ClusterError(str(error)) from None
        # {a link between nodes: the user's name for it}. The user may name each end by its node or by its role.
        self.links: dict[Pair, str] = {}
        for caller, server in named:
            callers = [node for node, role in ends.items() if caller in (node, role)]
            servers = [node for node, role in ends.items() if server in (node, role) and node != CLIENT]
            pairs = [(a, b) for a, b in itertools.product(callers, servers) if a != b]
            if not pairs:
                raise ClusterError(
                    f'decrypt has "{caller} -> {server}", which is not a link; name the caller,'
                    " and then another role that it calls. To make a role of a server that is already"
                    " running, use crosswind.External"
                )
            self.links |= dict.fromkeys(pairs, f"{caller} -> {server}")
        if named and not find_spec("trustme"):
            raise ClusterError("decrypt needs trustme: pip install 'trustme>=1.2.1'")
        self._directory = directory
        self._ask = ask
        self._certificate = ""

    @contextlib.asynccontextmanager
    async def starting(self, nodes: Mapping[str, Node], external: Mapping[str, str]) -> AsyncIterator[None]:
        """Enable decryption in two stages, around a `with` block that starts the nodes.

        Decryption of the links between nodes begins before the block. Decryption of the test's own links begins after
        the block, so that `ready` and `prepare` see the real certificates.
        external: {name: host} for each server that is already running
        """
        if not self.links:
            yield
            return
        servers = {server for _, server in self.links}
        for name in sorted(servers):
            if not nodes[name].address:
                raise ClusterError(
                    f"decrypt names {name} as a server, but it has no port; name the caller first"
                )

        # The supervisor creates a certificate authority for the servers' hosts, and returns its certificate.
        dialled = {name: next(iter(nodes[name].address.values())).host for name in servers}
        remote = {name: host for name, host in external.items() if name in servers and not _is_local(host)}
        self._certificate = (await self._ask("open_authority", dialled=dialled, remote=remote))["certificate"]
        await self._ask(
            "decrypt", links=[(caller, server) for caller, server in self.links if caller != CLIENT]
        )
        try:
            yield
        except ClusterError:
            await self.check()  # If decryption has made the start fail, this raises a better error.
            raise
        await self._ask("decrypt", links=list(self.links))

    async def check(self) -> list[str]:
        """Return a message for each indication that a TLS peer may have rejected the proxy.

        Raises NotDecrypted if a link cannot be decrypted. If another exception is being handled, NotDecrypted
        replaces it, because the failed decryption is its cause.
        """
        report: Facts = {}
        with contextlib.suppress(ClusterError):  # the cluster reports the end of its supervisor
            report = await self._ask("undecrypted") if self.links else {}
        if report.get("problem"):
            (caller, server), reason = report["problem"]
            raise NotDecrypted(f"{self.links[caller, server]} cannot be decrypted: {reason}") from None
        return list(report.get("doubts", ()))

    @cached_property
    def file_for_client(self) -> str:
        """Return the path of a CA bundle with the cluster's authority and the root certificates of this process."""
        return self._bundle(_roots("SSL_CERT_FILE", os.environ, Path.cwd()))

    def environment(self, node: str, given: Mapping[str, str]) -> dict[str, str]:
        """Return the environment variables that make a node trust the cluster's CA in addition to its usual CAs."""
        if all(caller != node for caller, _ in self.links):
            return {}
        variables = {**inherited_environment(), **given}
        directory = self._directory / node
        # A variable may name a file that the node creates only when it starts. We cannot add our CA to a copy of such
        # a file, so that variable is left unchanged.
        not_yet_created = {
            name for name in VARIABLES if name in given and not (directory / given[name]).exists()
        }
        return {
            name: self._bundle(_roots(name, variables, directory))
            for name in VARIABLES.keys() - not_yet_created
        }

    def _bundle(self, roots: Iterable[Path]) -> str:
        certificates = [certificate for path in roots for certificate in _certificates(path)]
        text = "\n".join(dict.fromkeys([self._certificate.strip(), *certificates])) + "\n"
        path = self._directory / f"roots.{hashlib.sha256(text.encode()).hexdigest()[:12]}.pem"
        if not path.exists():
            path.write_text(text)
        return str(path)


def _roots(variable: str, environment: Mapping[str, str], directory: Path) -> list[Path]:
    """Return the files and folders of CA certificates that a program trusts if it reads this environment variable."""
    if environment.get(variable):
        return [directory / environment[variable]]
    if variable == _EXTRA:
        return []
    fallback_files = [
        directory / environment[fallback] for fallback in VARIABLES[variable] if environment.get(fallback)
    ]
    system_files = [ssl.get_default_verify_paths().openssl_cafile, "/etc/ssl/certs/ca-certificates.crt"]
    certifi = find_spec("certifi")
    certifi_files = [Path(certifi.origin).with_name("cacert.pem")] if certifi and certifi.origin else []
    return [*fallback_files, *map(Path, system_files), *certifi_files]


def _certificates(path: Path) -> list[str]:
    """Return the certificates in a file or folder, without the keys that may be among them."""
    certificates: list[str] = []
    for file in sorted(path.iterdir()) if path.is_dir() else [path]:
        with contextlib.suppress(OSError):
            certificates += _CERTIFICATE.findall(file.read_text("ascii", "ignore"))
    return certificates


def _is_local(host: str) -> bool:
    address = ip_address(socket.gethostbyname(host))
    return address.is_loopback or address.is_unspecified
