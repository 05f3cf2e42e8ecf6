"""Features that need system calls which some builds of Python lack, such as conda-forge's.

The slow tests need only Crosswind and trustme, so that they can run beside the wheel in such a Python.
"""

import re
import socket
import ssl
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import crosswind

# What Python 3.11 of Debian has, and Python 3.12 of conda-forge has not.
LACKING = re.compile(
    r"\b(os\.(memfd_create|pidfd_open|copy_file_range|P_PIDFD|MFD_|RWF_)|signal\.pidfd_|fcntl\.F_\w*SEAL|mmap\.MADV_FREE"
    r"|select\.EPOLLEXCLUSIVE|socket\.(TCP_NOTSENT_LOWAT|SO_INCOMING_CPU|IPPROTO_MPTCP|IPV6_(DONTFRAG|\w*PATHMTU)))"
)


@pytest.mark.slow
def test_the_source_uses_nothing_that_a_build_may_lack():
    root = Path(crosswind.__file__).parent
    files = [file for package in root.iterdir() for file in package.rglob("*.py")]
    assert len(files) > 100
    lines = (line for file in files for line in file.read_text().splitlines())
    assert not [line for line in lines if LACKING.search(line.partition("#")[0])]


@pytest.mark.slow
def test_decrypt():
    import trustme

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    trustme.CA().issue_cert("db.example").configure_cert(context)

    def echo():
        while True:
            try:
                with context.wrap_socket(listener.accept()[0], server_side=True) as peer:
                    return peer.sendall(peer.recv(64))
            except (ssl.SSLError, ConnectionError):  # the check whether the server is ready
                continue

    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as threads:
        listener.settimeout(60)
        threads.submit(echo)
        with crosswind.start(db=crosswind.External(*listener.getsockname()), decrypt="client -> db") as app:
            at = app.address("db")
            trusting = ssl.create_default_context(cafile=app.ca_file)
            plain = socket.create_connection((at.host, at.port), 60)
            with trusting.wrap_socket(plain, server_hostname="db.example") as client:
                client.sendall(b"hello\n")
                assert client.recv(64) == b"hello\n"


@pytest.mark.slow
def test_a_process_is_paused_by_hand():
    def state():
        return Path(f"/proc/{victim.pid}/stat").read_text().split()[2]

    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as victim:
        command = [sys.executable, "-m", "crosswind", "fault", "pause", f"--process={victim.pid}"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as fault:
            is_in_force = any("Ctrl-C" in line for line in fault.stdout)
            during = state()
            fault.terminate()
            fault.communicate()
        after = state()
        victim.kill()
    assert (is_in_force, during, fault.returncode) == (True, "T", 0)
    assert after != "T"
