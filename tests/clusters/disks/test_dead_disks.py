"""Nodes that start together all try to remove the same dead disk."""

import errno
from unittest.mock import patch

import pytest

from crosswind.clusters.disks.fuse import mounting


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
