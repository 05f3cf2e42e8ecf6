"""Creates the certificates with which the orchestrator's processes recognise each other (tls.py).

    python -m crosswind.system.orchestrator.certificates DIRECTORY

Each role gets the files DIRECTORY/<role>/tls.key, tls.crt and ca.crt. A process needs only those of its own role.
The CA's private key is not kept. So to replace one certificate, delete the directory and create all certificates again.
"""

from __future__ import annotations

import fcntl
import os
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryFile
from typing import IO

ROLES = ("client", "worker", "control-plane")
DAYS = 3650


class CertificateError(Exception):
    """The certificates cannot be created. The message is one line."""


def create(directory: Path) -> None:
    """Create the certificates, unless they exist. Several processes may do this at once. Raises CertificateError."""
    try:
        for role in ROLES:
            (directory / role).mkdir(mode=0o700, parents=True, exist_ok=True)
        # The last role's ca.crt is the last file to be written, so it shows that all files exist.
        last_role_directory = directory / ROLES[-1]
        lock_fd = os.open(last_role_directory, os.O_RDONLY)
        try:
            fcntl.flock(lock_fd, fcntl.LOCK_EX)
            if not (last_role_directory / "ca.crt").exists():
                _create(directory)
        finally:
            os.close(lock_fd)
    except OSError as error:
        raise CertificateError(f"cannot create certificates: {error}") from None


def _create(directory: Path) -> None:
    """Create an authority, and write for each role a key, a certificate and a copy of the authority's certificate."""
    # The authority's key is kept in a file without a name, so that the key disappears even if this process is killed.
    with TemporaryFile() as ca_key, TemporaryFile() as ca_certificate:
        _issue("authority", ca_key, ca_certificate, "basicConstraints=critical,CA:TRUE,pathlen:0")
        for role in ROLES:
            with (
                (directory / role / "tls.key").open("wb") as role_key,
                (directory / role / "tls.crt").open("wb") as role_certificate,
            ):
                _issue(
                    role,
                    role_key,
                    role_certificate,
                    "basicConstraints=critical,CA:FALSE",
                    ca_key,
                    ca_certificate,
                )
            # The permissions of the role's directory decide who may read the key.
            (directory / role / "tls.key").chmod(0o644)
            ca_certificate.seek(0)
            # ca.crt is written last. If a role has this file, it also has its key and its certificate.
            (directory / role / "ca.crt").write_bytes(ca_certificate.read())


def _issue(
    name: str, key: IO[bytes], certificate: IO[bytes], constraints: str, *authority: IO[bytes]
) -> None:
    """Create a key and its certificate.

    authority: the key and the certificate of the signing authority. Without them, the certificate is self-signed
    """
    # openssl gets each file as an open descriptor. Without an authority, `zip` stops before -CAkey and -CA.
    files = dict(zip(("-keyout", "-out", "-CAkey", "-CA"), (key, certificate, *authority), strict=False))
    command = [
        "openssl",
        "req",
        "-x509",
        "-newkey",
        "ec",
        "-pkeyopt",
        "ec_paramgen_curve:prime256v1",
        "-nodes",
    ]
    command += ["-subj", f"/CN={name}", "-addext", f"subjectAltName=DNS:{name}", "-addext", constraints]
    command += ["-days", str(DAYS)]
    for option, file in files.items():
        file.seek(0)
        command += [option, f"/dev/fd/{file.fileno()}"]
    descriptors = [file.fileno() for file in files.values()]
    result = subprocess.run(command, capture_output=True, text=True, check=False, pass_fds=descriptors)
    if result.returncode != 0:
        error_lines = result.stderr.strip().splitlines() or ["it gave no reason"]
        raise CertificateError(f"`openssl req` failed (OpenSSL 3 is needed): {error_lines[-1]}")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("expected one argument: the directory for the certificates")
    try:
        create(Path(sys.argv[1]))
    except CertificateError as problem:
        sys.exit(str(problem))
