"""Adds a service for each outside host that `stubs` names. The engine's DNS then leads that name to the stub."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from crosswind.clusters.container.compose_services import Service, Stack
from crosswind.clusters.container.private_copies import Copy
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.machine.consent import split
from crosswind.system.description import lacks
from crosswind.system.servers import stub

STUB = "stub"
CALLS_FOLDER = "/calls"
_ROOTS = "/crosswind-roots"
_ROOTS_VARIABLES = (
    "SSL_CERT_FILE",
    "REQUESTS_CA_BUNDLE",
    "CURL_CA_BUNDLE",
    "NODE_EXTRA_CA_CERTS",
    "AWS_CA_BUNDLE",
)


def with_stubs(stack: Stack, stubs: Mapping[str, Path]) -> Stack:
    """Return the stack with a stub for each outside host. A stub is a small server that sends prepared replies.

    stubs: {"host" or "host:port": the folder of its replies}
    The stubs are also added to the Compose file of the given stack. Raises ClusterError if a stub's name is taken.
    """
    file = stack.file
    services = dict(stack.services)
    if lacks("trustme"):
        stack = replace(
            stack, notes=[*stack.notes, "the stubs serve no HTTPS; for that, install crosswind[tls]"]
        )
    else:
        # The stubs get a certificate of a new authority, and the services get root certificates that include it.
        roots, certificate = _certificates([host for host, _ in map(split, stubs)])
        stack = replace(stack, certificate=certificate)
        for name, service in stack.services.items():
            if not service.is_store:
                services[name] = _with_roots(file["services"][name], service, roots)

    # The stub runs without Crosswind. Its only import of Crosswind is for an annotation, so that line is commented out.
    code = Path(stub.__file__).read_text("utf-8").replace("from crosswind.", "# ").encode()
    callers = list(file["services"].values())
    for entry, replies in stubs.items():
        host, port = split(entry)
        name = host.replace(".", "-")
        if not port or port == 443:
            port = 80  # The stub itself speaks plain HTTP.
        if name in services:
            raise ClusterError(
                f"stubs has {host}, but there is a service or a stub {name} already; remove one"
            )
        file["services"][name] = {
            "entrypoint": ["python3", "-I", "/stub.py", "0.0.0.0", str(port), "/replies", "Idempotency-Key"],
            "working_dir": CALLS_FOLDER,
            "networks": {network: {"aliases": [host]} for network in file.get("networks", ())},
        }
        copies = [Copy(Path("stub.py"), "/stub.py", content=code)]
        if replies.is_dir():
            copies.append(Copy(replies, "/replies"))
        services[name] = Service(name, STUB, ports=(port,), copies=copies, is_store=True)
        # Any service may call the stub, so the stub starts first.
        for caller in callers:
            caller.setdefault("depends_on", {})[name] = {"condition": "service_started"}
    return replace(stack, services=services)


def _certificates(hosts: list[str]) -> tuple[bytes, str]:
    """Return the usual roots with a new one, and a key with a certificate for these hosts."""
    import ssl

    import trustme

    authority = trustme.CA(organization_name="Crosswind, for one test")
    system_roots = ssl.get_default_verify_paths().cafile
    roots = authority.cert_pem.bytes() + (Path(system_roots).read_bytes() if system_roots else b"")
    return roots, authority.issue_cert(*hosts).private_key_and_cert_chain_pem.bytes().decode()


def _with_roots(settings: Facts, service: Service, roots: bytes) -> Service:
    """Give a service the roots. They lie in a volume, since the rest of a container may be read-only."""
    path = f"{_ROOTS}/roots.pem"
    settings["environment"] = dict.fromkeys(_ROOTS_VARIABLES, path) | settings.get("environment", {})
    settings.setdefault("volumes", []).append({"type": "volume", "target": _ROOTS})
    return replace(
        service, copies=[*service.copies, Copy(Path("roots"), path, at_target=True, content=roots)]
    )
