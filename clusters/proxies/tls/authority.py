"""A certificate authority for one cluster. Its keys exist only in the memory of this process."""

from __future__ import annotations

import contextlib
import datetime
import os
import ssl
from collections.abc import Iterable
from functools import lru_cache

import trustme
from cryptography import x509

from crosswind.clusters.machine.syscalls import memfd_create

# Some clients refuse certificates that are valid for more than 398 days. A fault may set a role's clock.
_VALID = datetime.timedelta(days=180)


class Authority:
    """The certificate authority of one cluster. `certificate` is the PEM certificate that callers must trust."""

    def __init__(self) -> None:
        self._ca = trustme.CA(path_length=0, organization_name="Crosswind, for one test")
        self.certificate = self._ca.cert_pem.bytes().decode()
        self.context = lru_cache(256)(self._context)

    def _context(
        self, names: tuple[str, ...], protocol: str | None, asks_for_certificate: bool
    ) -> ssl.SSLContext:
        """Return the context of a server with these names, which selects `protocol` through ALPN."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.num_tickets = 0
        context.verify_mode = ssl.CERT_OPTIONAL if asks_for_certificate else ssl.CERT_NONE
        if protocol:
            context.set_alpn_protocols([protocol])
        with os.fdopen(memfd_create("certificate"), "wb", buffering=0) as file:  # `ssl` takes only paths
            file.write(self._issue(names).private_key_and_cert_chain_pem.bytes())
            context.load_cert_chain(f"/proc/self/fd/{file.fileno()}")
        return context

    def _issue(self, names: Iterable[str]) -> trustme.LeafCert:
        now = datetime.datetime.now(datetime.UTC)
        return self._ca.issue_cert(*filter(_is_name, names), not_before=now - _VALID, not_after=now + _VALID)


def names_in(certificate: bytes) -> list[str]:
    """Return the host names and addresses in a certificate, which is in DER."""
    with contextlib.suppress(
        ValueError, x509.ExtensionNotFound, x509.InvalidVersion, x509.DuplicateExtension
    ):
        extensions = x509.load_der_x509_certificate(certificate).extensions
        names = extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        return [str(name.value) for name in names if isinstance(name, (x509.DNSName, x509.IPAddress))]
    return []


def _is_name(name: str) -> bool:
    """Tell whether trustme accepts the name."""
    import idna

    try:
        idna.encode(name.removeprefix("*."), uts46=True)
    except ValueError:
        return False
    return True
