"""`crosswind disk`; tests/clusters/disks/test_disks.py has the disk itself."""

import os
import signal
from pathlib import Path

import pytest

from crosswind.clusters.disks import control
from crosswind.harness.cli import main
from tests.required import lacking

pytestmark = pytest.mark.slow


def test_a_directory_gets_a_disk_and_is_itself_again(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    def disk(verb: str, *more: str) -> str:
        code = main(["disk", verb, str(tmp_path), *more])
        said = capsys.readouterr()
        return said.out if code == 0 else said.err

    (tmp_path / "before").write_text("text")
    if "cannot create a disk that can lose power" in (said := disk("mount")):
        lacking("disk", "a disk that can lose power", said)
    try:
        (tmp_path / "new").write_text("text")
        assert "each write and each sync takes 20 ms longer" in disk("slow", "20ms")
        assert "the disk works again" in disk("heal")
        assert "expected a time" in disk("slow", "-5")
        assert "the power is off" in disk("off")
        assert "lost 4 unsynced bytes of 1 file and 1 unsynced change of directories" in disk("on")
        assert [path.name for path in tmp_path.iterdir()] == ["before"]
        os.kill(control.ask(tmp_path, "pid"), signal.SIGKILL)
    finally:
        output = disk("unmount")
    assert [path.name for path in tmp_path.iterdir()] == ["before"]
    # Each new disk removes all dead ones, so a test beside this one may have been quicker.
    if "has no disk" in output:
        disk("mount")
        os.kill(control.ask(tmp_path, "pid"), signal.SIGKILL)
        output = disk("unmount")
    assert "is an ordinary directory again" in output
    assert "has no disk; create one with `crosswind disk mount" in disk("unmount")
