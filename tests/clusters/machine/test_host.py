"""What ends a process although the system under test is not at fault."""

from __future__ import annotations

import errno
import os
import resource
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from crosswind.clusters.machine import host

FINE = {"f_flag": 0, "f_bavail": 10**6, "f_frsize": 4096}


@pytest.mark.parametrize(
    ("disk", "log", "code", "said"),
    [
        (FINE, "Traceback", 1, None),
        (FINE, "", -6, None),
        (FINE | {"f_bavail": 3}, "", 1, "is full; free some space"),
        (FINE | {"f_flag": os.ST_RDONLY}, "", 1, "is read-only; set TMPDIR"),
        (FINE, "OSError: [Errno 24] Too many open files", 1, "ulimit -n"),
        (FINE, "", -9, "another process killed it"),
    ],
)
def test_a_full_disk_a_low_limit_or_a_kill_is_not_the_systems_fault(
    disk: dict[str, int],
    log: str,
    code: int,
    said: str | None,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    (tmp_path / "stdout.log").touch()
    (tmp_path / "stderr.log").write_text(log)
    monkeypatch.setattr(os, "statvfs", lambda path: SimpleNamespace(**disk))
    found = host.trouble(tmp_path, code)
    assert found is None if said is None else said in str(found)


def test_a_disk_that_a_fault_has_filled_hides_no_other_reason(tmp_path, monkeypatch):
    (tmp_path / "stdout.log").touch()
    (tmp_path / "stderr.log").write_text("No space left on device")
    assert host.trouble(tmp_path, 1) == host.DISK_FULL
    assert host.trouble(tmp_path, 1, was_filled=True) is None
    assert host.trouble(tmp_path, -9, was_filled=True) == host.KILLED
    monkeypatch.setattr(os, "statvfs", lambda path: SimpleNamespace(**FINE | {"f_bavail": 3}))
    assert "is full; free some space" in host.trouble(tmp_path, 1, was_filled=True)


def test_a_link_without_file_descriptors_is_not_the_systems_fault() -> None:
    listener = Mock(accept=Mock(side_effect=OSError(errno.EMFILE, "Too many open files")))
    with pytest.raises(SystemExit, match="too few file descriptors; raise the limit with `ulimit -n"):
        host.accept(listener)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("limit", "least", "said"),
    [
        (
            resource.RLIMIT_NOFILE,
            100,
            "needs 1024 open files, and only 100 are allowed; raise the limit with `ulimit -n",
        ),
        (
            resource.RLIMIT_AS,
            2**29,
            "need 1024 MB of virtual memory each, and only 512 are allowed; raise the limit",
        ),
    ],
)
def test_a_limit_that_is_too_low_is_named_with_the_command_that_raises_it(
    limit: int, least: int, said: str
) -> None:
    code = "from crosswind.clusters.orchestrator.local import LocalCluster; LocalCluster.check()"
    ended = subprocess.run(
        [sys.executable, "-c", code],
        capture_output=True,
        text=True,
        check=False,
        preexec_fn=lambda: resource.setrlimit(limit, (least, least)),
    )
    assert said in ended.stderr


def test_a_process_is_quoted_with_its_last_line_preferably_of_stderr() -> None:
    assert host.last_line([b"ready\n", b"Traceback\nKeyError: 'term'\n\n"]) == "KeyError: 'term'"
    assert host.last_line([b"ready\nno such port\n", b""]) == "no such port"
    assert host.last_line([b"", b""]) == ""
