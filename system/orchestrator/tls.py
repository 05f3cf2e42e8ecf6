"""Mutual TLS between the orchestrator's processes.

TLS is enabled if TLS_DIR names a directory with certificates (certificates.py). A certificate proves the role of a
process. Each service refuses callers whose role is not allowed to use it.
"""

from __future__ import annotations

import contextlib
import ssl
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

import grpc

from crosswind.system.orchestrator.rpc import CHANNEL_OPTIONS, SERVER_OPTIONS
from crosswind.system.orchestrator.settings import SettingError

Role = Literal["control-plane", "worker", "client"]

# {service: the roles that may call it}
CALLERS: dict[str, tuple[Role, ...]] = {
    "crosswind.raft.v1.RaftService": ("control-plane",),
    "crosswind.orchestrator.v1.OrchestratorService": ("client",),
    "crosswind.worker.v1.WorkerRegistryService": ("worker",),
    "crosswind.worker.v1.TaskService": ("client",),
    "crosswind.jobs.v1.JobService": ("client",),
    "crosswind.jobs.v1.WorkService": ("worker",),
    "grpc.health.v1.Health": ("control-plane", "worker", "client"),
}
# A connection attempt may take longer (rpc.py): the handshake needs two more round trips.
TLS_OPTIONS = {"grpc.min_reconnect_backoff_ms": 1000}


@dataclass(frozen=True, slots=True)
class Tls:
    """The TLS credentials of a process: its certificate, its private key, and the certificate of the signing CA."""

    authority: bytes
    key: bytes
    certificate: bytes


def tls_from_env(env: Mapping[str, str], role: Role) -> Tls | None:
    """Load the role's TLS credentials from TLS_DIR. Return None if TLS_DIR is not set. Raises SettingError."""
    text = env.get("TLS_DIR")
    if not text:
        return None
    authority, key, certificate = (Path(text) / role / name for name in ("ca.crt", "tls.key", "tls.crt"))
    try:
        tls = Tls(authority.read_bytes(), key.read_bytes(), certificate.read_bytes())
        _shake_hands(authority, key, certificate, role)
        return tls
    except ssl.SSLCertVerificationError as error:
        problem = f"{certificate} is refused: {error.verify_message}"
    except ssl.SSLError as error:
        problem = f"{certificate} and tls.key cannot be used: {error.reason}"
    except OSError as error:
        problem = f"cannot read {error.filename}: {error.strerror}"
    raise SettingError(
        f"TLS_DIR={text!r}: {problem}; create the certificates with"
        " `python -m crosswind.system.orchestrator.certificates DIRECTORY`"
    )


def _shake_hands(authority: Path, key: Path, certificate: Path, role: Role) -> None:
    """Test the certificate with a handshake in memory. Raises ssl.SSLError if peers would refuse it.

    Peers refuse a certificate that has expired, is for another role, or was signed by another authority.
    Without this test, gRPC would only keep retrying the connection.
    """
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    server.load_cert_chain(certificate, key)
    client.load_verify_locations(authority)
    to_client = ssl.MemoryBIO()
    to_server = ssl.MemoryBIO()
    client_end = client.wrap_bio(to_client, to_server, server_hostname=role)
    server_end = server.wrap_bio(to_server, to_client, server_side=True)
    # A handshake takes two round trips. Each end goes as far as it can, and then has to wait for the other.
    for end in (client_end, server_end, client_end, server_end):
        with contextlib.suppress(ssl.SSLWantReadError):
            end.do_handshake()


def connect(address: str, server: Role, tls: Tls | None) -> grpc.aio.Channel:
    """Return a gRPC channel to `address`. `server` is the role that the server is expected to have."""
    if tls is None:
        return grpc.aio.insecure_channel(address, options=CHANNEL_OPTIONS)
    credentials = grpc.ssl_channel_credentials(tls.authority, tls.key, tls.certificate)
    options = dict(CHANNEL_OPTIONS) | TLS_OPTIONS | {"grpc.ssl_target_name_override": server}
    return grpc.aio.secure_channel(address, credentials, options=tuple(options.items()))


def make_server(tls: Tls | None) -> grpc.aio.Server:
    return grpc.aio.server(options=SERVER_OPTIONS, interceptors=[_RoleCheck()] if tls else [])


def listen(server: grpc.aio.Server, address: str, tls: Tls | None) -> None:
    """Make the server listen on the address, with TLS if configured. Raises RuntimeError if the address is taken."""
    if tls is None:
        server.add_insecure_port(address)
    else:
        pair = (tls.key, tls.certificate)
        credentials = grpc.ssl_server_credentials([pair], tls.authority, require_client_auth=True)
        server.add_secure_port(address, credentials)


class _RoleCheck(grpc.aio.ServerInterceptor):
    """Refuses callers whose role is not in CALLERS."""

    async def intercept_service(
        self, continuation: Callable[[Any], Awaitable[Any]], details: grpc.HandlerCallDetails
    ) -> Any:
        """Return the handler of a call, wrapped so that it refuses callers whose role may not use the service.

        A caller's role is the common name in its certificate.
        """
        handler = await continuation(details)
        if handler is None:  # there is no such method
            return None
        service = details.method.split("/")[1]  # the method's name has the form /SERVICE/METHOD
        allowed_roles = [role.encode() for role in CALLERS.get(service, ())]
        # The handler keeps its function in a field such as `unary_unary` or `stream_unary`.
        request_kind = "stream" if handler.request_streaming else "unary"
        response_kind = "stream" if handler.response_streaming else "unary"
        field = f"{request_kind}_{response_kind}"
        serve = getattr(handler, field)

        async def guarded(request: Any, context: grpc.aio.ServicerContext[Any, Any]) -> Any:
            if not any(name in allowed_roles for name in context.auth_context()["x509_common_name"]):
                await context.abort(
                    grpc.StatusCode.PERMISSION_DENIED, "this certificate is for other services"
                )
            return await serve(request, context)

        return handler._replace(**{field: guarded})
