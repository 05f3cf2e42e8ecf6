"""Error messages that explain why a link cannot be decrypted. Each message is one line, and includes the remedy."""

from __future__ import annotations

import ssl

from crosswind.clusters.machine.addresses import Pair
from crosswind.clusters.proxies.listeners import CLIENT

_OR_LEAVE = "or take the link out of `decrypt`"
CLIENT_CERTIFICATE = (
    "the server asks for a client certificate, which the proxy cannot pass on;"
    f" turn that off in the test, {_OR_LEAVE}"
)
CHANNEL_BINDING = (
    "the login is bound to the server's certificate (SCRAM-SHA-256-PLUS); connect with channel_binding=disable,"
    f" {_OR_LEAVE}"
)


def closed(link: Pair) -> str:
    """Return the message for a caller that closed without an alert, as some do when they refuse a certificate."""
    return f"{link[0]} closed a connection as soon as it had seen the proxy's certificate; {_trust(link)}"


def with_caller(link: Pair, error: ssl.SSLError) -> str:
    """Return the error message for a failed handshake with the caller."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return CLIENT_CERTIFICATE
    # OpenSSL sends its alert unencrypted if it refuses a certificate of TLS 1.3.
    if any(word in str(error.reason) for word in ("ALERT", "BAD_RECORD_MAC")):
        return f"{link[0]} refuses the proxy's certificate; {_trust(link)}"
    return (
        f"the proxy's handshake with {link[0]} failed ({_reason(error)}); allow TLS 1.2 or 1.3, {_OR_LEAVE}"
    )


def with_server(link: Pair, error: ssl.SSLError, *, was_asked: bool) -> str:
    """Return the error message for a failed handshake with the server."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return (
            f"the proxy does not trust {link[1]}, which is on another machine ({error.verify_message.rstrip('.')});"
            f" give External the name in its certificate and put its authority into $SSL_CERT_FILE, {_OR_LEAVE}"
        )
    if was_asked:
        return CLIENT_CERTIFICATE
    return (
        f"the proxy's handshake with {link[1]} failed ({_reason(error)});"
        f" let it serve TLS 1.2 or 1.3 at this port, {_OR_LEAVE}"
    )


def _trust(link: Pair) -> str:
    file = "app.ca_file" if link[0] == CLIENT else "the file in its $SSL_CERT_FILE"
    return f"let it trust {file} and pin no certificate, {_OR_LEAVE}"


def _reason(error: ssl.SSLError) -> str:
    return str(error.reason).lower().replace("_", " ")
