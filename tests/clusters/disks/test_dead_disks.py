"""Dead disks are removed, also by several nodes at once. Live ones stay."""

import errno
import os
import signal
from pathlib import Path
from unittest.mock import patch

import pytest

from crosswind import ClusterError, Disk
from crosswind.clusters.disks.fuse import mounting
from tests.required import lacking


def test_only_a_disk_that_is_gone_already_is_no_error():
    errors = [OSError(errno.EINVAL, "not mounted"), OSError(errno.EPERM, "not permitted")]
    with (
        patch.object(mounting.Path, "read_text", return_value=f"crosswind /dead {mounting.KIND} rw 0 0"),
        patch.object(mounting.os, "geteuid", return_value=0),
        patch.object(mounting.namespaces, "unmount", side_effect=errors),
    ):
        assert mounting.remove_dead(lambda _: False) == []
        with pytest.raises(PermissionError):
            mounting.remove_dead(lambda _: False)


@pytest.mark.slow
def test_a_disk_that_another_network_namespace_cannot_ask_is_not_dead(tmp_path):
    try:
        disk = Disk(tmp_path)
    except ClusterError as error:
        lacking("disk", "disks", str(error))
    with disk:
        (tmp_path / "file").write_text("kept")
        mounting.remove_dead(lambda path: path != disk.path)  # there, its socket refuses
        assert (tmp_path / "file").read_text() == "kept"
        os.kill(disk.pid, signal.SIGKILL)
        os.waitid(os.P_PID, disk.pid, os.WEXITED | os.WNOWAIT)
        mounting.remove_dead(lambda path: path != disk.path)
        assert str(disk.path) not in Path("/proc/self/mounts").read_text()
