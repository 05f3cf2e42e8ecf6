"""The disk that can lose power: the same answers as an ordinary folder, and after a power failure exactly what
was synced."""

from __future__ import annotations

import ctypes
import errno
import mmap
import os
import re
import shutil
import signal
import socket
import stat
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import Any

import pytest

from crosswind.clusters.disks.disk import Disk
from crosswind.clusters.disks.fuse.mounting import remove_dead
from crosswind.clusters.disks.tree import Lost
from crosswind.clusters.errors import ClusterError
from tests.required import lacking

pytestmark = pytest.mark.slow

PAGE_BYTES = 4096
NAMES = [f"{folder}{name}" for folder in ("", "d/", "e/", "d/f/") for name in "abc"] + ["d", "e", "d/f"]
# Appends numbered lines and says so on stdout, after a sync or without one.
TINY = """
import os, sys
log = os.open("log", os.O_CREAT | os.O_WRONLY | os.O_APPEND)
for number in range(10**9):
    os.write(log, b"%d\\n" % number)
    if sys.argv[1] == "sync":
        os.fsync(log)
    print(number, flush=True)
"""


def mount(path: Path, **how: bool) -> Disk:
    try:
        return Disk(path, **how)
    except ClusterError as error:
        lacking("disk", "a disk that can lose power", error)


@pytest.fixture(scope="module")
def disk(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Disk]:
    with mount(tmp_path_factory.mktemp("disk")) as disk:
        yield disk


@pytest.fixture
def folder(disk: Disk) -> Iterator[Path]:
    """An empty folder, and nothing else on the disk."""
    folder = disk.path / "folder"
    folder.mkdir()
    disk.sync()
    yield folder
    shutil.rmtree(folder)


@pytest.mark.parametrize("seed", range(3))
def test_it_answers_as_an_ordinary_folder_does(seed: int, folder: Path, tmp_path: Path) -> None:
    draw = Random(seed)
    handles: list[list[int]] = []
    for step in range(400):
        what, (ours, usual) = do_something(draw, (folder, tmp_path), handles)
        assert ours == usual, f"step {step}: {what}"
    assert contents(folder) == contents(tmp_path)
    for descriptor in (each for pair in handles for each in pair):
        os.close(descriptor)


def do_something(draw: Random, roots: tuple[Path, Path], handles: list[list[int]]) -> tuple[str, list[Any]]:
    """Make the same random call in both folders; return its name and both answers. handles: open files."""
    name = draw.choice(NAMES)
    other = draw.choice(NAMES)
    offset = draw.randrange(30_000)
    size = draw.randrange(1, 12_000)
    byte = bytes([draw.randrange(1, 256)])
    flags = os.O_RDWR | draw.choice(
        (0, os.O_CREAT, os.O_CREAT | os.O_TRUNC, os.O_CREAT | os.O_EXCL, os.O_APPEND)
    )
    at = [root / name for root in roots]
    to = [root / other for root in roots]
    opened: list[int] = []
    on_names: dict[str, Callable[[int], Any]] = {
        "open": lambda i: opened.append(os.open(at[i], flags)),
        "truncate": lambda i: os.truncate(at[i], offset),
        "rename": lambda i: at[i].rename(to[i]),
        "unlink": lambda i: at[i].unlink(),
        "mkdir": lambda i: at[i].mkdir(),
        "rmdir": lambda i: at[i].rmdir(),
        "link": lambda i: to[i].hardlink_to(at[i]),
        "symlink": lambda i: to[i].symlink_to(name),
        "list": lambda i: sorted(path.name for path in at[i].parent.iterdir()),
        "status": lambda i: status(at[i]),
    }
    handle = draw.choice(handles) if handles else []
    on_files: dict[str, Callable[[int], Any]] = {
        "write": lambda i: os.pwrite(handle[i], byte * size, offset),
        "append": lambda i: os.write(handle[i], byte * size),
        "read": lambda i: os.pread(handle[i], size, offset),
        "resize": lambda i: os.ftruncate(handle[i], offset),
        "sync": lambda i: os.fsync(handle[i]),
        "allocate": lambda i: os.posix_fallocate(handle[i], offset, size),
        "punch": lambda i: punch(handle[i], offset, size),
        "map": lambda i: write_mapped(handle[i], offset, byte * size),
        "close": lambda i: os.close(handle[i]),
    }
    what = draw.choice([*on_names, "open", *((*on_files, "write", "write") if handles else ())])
    answers = []
    for which in (0, 1):
        try:
            answer = {**on_names, **on_files}[what](which)
            answers.append(None if isinstance(answer, Path) else answer)
        except OSError as error:
            answers.append(errno.errorcode[error.errno or 0])
    if opened:
        handles.append(opened)
    if what == "close":
        handles.remove(handle)
    return what, answers


def status(path: Path) -> tuple[int, ...]:
    found = path.lstat()
    return (found.st_mode, found.st_size, found.st_nlink) if not path.is_dir() else (found.st_mode,)


def punch(descriptor: int, offset: int, size: int) -> None:
    """Put zeros into a file, as databases do: keep its size (1) and make a hole (2)."""
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.fallocate(descriptor, 3, ctypes.c_long(offset), ctypes.c_long(size)) != 0:
        raise OSError(ctypes.get_errno(), "fallocate")


def write_mapped(descriptor: int, offset: int, data: bytes) -> bytes | None:
    length = os.fstat(descriptor).st_size
    if length == 0:
        return None
    with mmap.mmap(descriptor, length) as mapped:
        offset %= length
        end = min(length, offset + len(data))
        mapped[offset:end] = data[: end - offset]
        return mapped[:]


def contents(root: Path) -> dict[str, bytes]:
    return {
        str(path.relative_to(root)): path.read_bytes()
        for path in sorted(root.rglob("*"))
        if path.is_file() and not path.is_symlink()
    }


@dataclass(eq=False)
class File:
    """now: its bytes. safe: those on the disk. sizes: changes of the size that go into the journal. changed: since
    the journal was written."""

    now: bytes = b""
    safe: bytes = b""
    sizes: list[int] = field(default_factory=list)
    changed: bool = True

    def resize(self, size: int) -> None:
        self.now = self.now[:size].ljust(size, b"\0")
        self.sizes.append(size)
        self.changed = True

    def write(self, offset: int, data: bytes) -> None:
        end = offset + len(data)
        border = -(-len(self.now) // PAGE_BYTES) * PAGE_BYTES
        if end > len(self.now) and offset < border and border // PAGE_BYTES - 1 in blocks(self.safe):
            self.sizes.append(min(end, border))  # as ext4 does: an append within a block that is on the disk
        self.now = self.now[:offset].ljust(offset, b"\0") + data + self.now[end:]
        self.changed = True

    def sync(self) -> bool:
        """Return whether this writes the journal."""
        writes = self.changed or not blocks(self.now) <= blocks(self.safe)
        self.safe = self.now
        self.sizes = []
        return writes

    def settle(self) -> None:
        for size in self.sizes:
            self.safe = self.safe[:size].ljust(size, b"\0")
        self.sizes = []
        self.changed = False


def blocks(data: bytes) -> set[int]:
    """Return which blocks a file needs: none for zeros."""
    return {
        start // PAGE_BYTES
        for start in range(0, len(data), PAGE_BYTES)
        if data[start : start + PAGE_BYTES].strip(b"\0")
    }


@pytest.mark.parametrize("seed", range(3))
def test_a_power_failure_leaves_what_was_synced(seed: int, disk: Disk, folder: Path) -> None:
    """Compared with a model that keeps whole copies."""
    draw = Random(seed)
    now: dict[str, File] = {}
    safe: dict[str, File] = {}
    for step in range(300):
        name = draw.choice("abcde")
        other = draw.choice("abcde")
        path = folder / name
        file = now.get(name)
        offset = draw.randrange(9000)
        data = bytes([draw.randrange(1, 256)]) * draw.randrange(1, 9000)
        match draw.choice(("write", "write", "append", "sync", "resize", "rename", "remove", "link", "off")):
            case "write" | "append" as how:
                file = now.setdefault(name, File())
                offset = len(file.now) if how == "append" else offset
                file.write(offset, data)
                with os.fdopen(os.open(path, os.O_CREAT | os.O_WRONLY), "wb", buffering=0) as opened:
                    os.pwrite(opened.fileno(), data, offset)
            case "sync" if file and draw.random() < 0.4:
                with path.open("rb") as opened:
                    os.fsync(opened.fileno())
                if file.sync():
                    for each in {*now.values(), *safe.values()}:
                        each.settle()
                    safe = dict(now)
            case "resize" if file:
                file.resize(offset)
                os.truncate(path, offset)
            case "rename" if file and now.get(other) is not file:
                path.rename(folder / other)
                file.changed = now.get(other, file).changed = True
                now[other] = now.pop(name)
            case "remove" if file:
                path.unlink()
                now.pop(name).changed = True
            case "link" if file and other not in now:
                (folder / other).hardlink_to(path)
                now[other] = file
                file.changed = True
            case "off" if draw.random() < 0.3:
                assert contents(folder) == {each: now[each].now for each in sorted(now)}, (
                    f"before step {step}"
                )
                disk.off()
                disk.on()
                now = dict(safe)
                for each in safe.values():
                    each.now = each.safe
                    each.sizes = []
                    each.changed = False
                assert contents(folder) == {each: now[each].now for each in sorted(now)}, f"after step {step}"


def test_it_keeps_what_a_real_ext4_keeps() -> None:
    script = Path(__file__).parents[3] / "scripts/compare_with_ext4.py"
    done = subprocess.run(
        [sys.executable, script, "--histories=50"], capture_output=True, text=True, check=False
    )
    if done.returncode == 2:
        lacking("ext4", "a real ext4", done.stderr.splitlines()[-1])
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("private", [False, True])
@pytest.mark.parametrize("how", ["sync", "without"])
def test_a_program_loses_what_it_does_not_sync(how: str, private: bool, tmp_path: Path) -> None:
    with mount(tmp_path, private=private) as disk:
        program = subprocess.Popen(
            disk.command([sys.executable, "-c", TINY, how]), stdout=subprocess.PIPE, process_group=0
        )
        assert program.stdout is not None
        acknowledged = [int(program.stdout.readline()) for _ in range(100)]
        lost = disk.cut_power(program)
        acknowledged += [int(line) for line in program.stdout if line.endswith(b"\n")]
        program.stdout.close()
        left = subprocess.run(disk.command(["cat", "log"]), capture_output=True, check=False).stdout.split()
        if how == "sync":
            assert [int(line) for line in left[: len(acknowledged)]] == acknowledged
        else:
            assert (left, lost.files, lost.entries) == ([], 1, 1)
            assert lost.bytes >= sum(len(str(number)) + 1 for number in acknowledged)


@pytest.mark.parametrize(("how", "left"), [(os.fsync, "new"), (os.fdatasync, "old")])
def test_a_new_name_needs_more_than_fdatasync(
    how: Callable[[int], None], left: str, disk: Disk, folder: Path
) -> None:
    (folder / "old").write_text("text")
    disk.sync()
    (folder / "old").rename(folder / "new")
    with (folder / "new").open("rb") as file:
        how(file.fileno())
    disk.off()
    disk.on()
    assert contents(folder) == {left: b"text"}


def test_unsynced_bytes_can_be_zeros_of_the_full_length(disk, folder):
    (folder / "log").write_bytes(b"o" * 5000)
    disk.sync()
    with (folder / "log").open("ab") as log, (folder / "synced").open("wb", buffering=0) as synced:
        synced.write(b"s" * 9000)
        os.fsync(synced.fileno())
        log.write(b"n" * 9000)
    (folder / "new").write_bytes(b"n" * 9000)
    disk.off()
    assert disk.on(torn="zeros").bytes == 18_000
    left = {name: (folder / name).read_bytes() for name in ("log", "new", "synced")}
    assert left == {"log": b"o" * 5000 + bytes(9000), "new": bytes(9000), "synced": b"s" * 9000}


def test_a_torn_write(disk: Disk, folder: Path) -> None:
    """Each sector has its old or its new bytes, and what was synced is untouched."""
    path = folder / "file"
    seen = set()
    for seed in range(20):
        path.write_bytes(b"o" * 10_000)
        disk.sync()
        with path.open("r+b") as file:
            file.seek(4096)
            file.write(b"n" * 12_000)
        disk.off()
        disk.on(torn=seed)
        left = path.read_bytes()
        assert left[:4096] == b"o" * 4096
        assert 10_000 <= len(left) <= 16_096
        sectors = {left[start : start + 512] for start in range(4096, 9728, 512)}
        assert sectors <= {b"o" * 512, b"n" * 512}
        seen.add(left)
    assert len(seen) > 10


def test_strict_directories(tmp_path: Path) -> None:
    """POSIX promises that a new file is found again only after a sync of its directory."""
    with mount(tmp_path, strict=True) as disk:
        for name in ("kept", "lost"):
            with (disk.path / name).open("wb", buffering=0) as file:
                file.write(b"text")
                os.fsync(file.fileno())
            if name == "kept":
                descriptor = os.open(disk.path, os.O_RDONLY)
                os.fsync(descriptor)
                os.close(descriptor)
        disk.off()
        lost = disk.on()
        assert lost == Lost(files=1, bytes=4, entries=1)
        assert repr(lost) == "lost 4 unsynced bytes of 1 file and 1 unsynced change of directories (lost)"
        assert contents(disk.path) == {"kept": b"text"}


def test_harms_and_their_end(disk: Disk, folder: Path) -> None:
    path = folder / "file"
    with path.open("wb", buffering=0) as file:
        disk.fail()
        for act in (lambda: file.write(b"text"), lambda: os.fsync(file.fileno()), path.unlink):
            with pytest.raises(OSError, match=os.strerror(errno.EIO)):
                act()
        assert disk.heal() == 3
        disk.fill()
        with pytest.raises(OSError, match=os.strerror(errno.ENOSPC)):
            file.write(b"text")
        os.fsync(file.fileno())
        assert disk.heal() == 1
        disk.slow(60.0)
        writing = subprocess.Popen(["sh", "-c", f"echo text > {path}"])
        with pytest.raises(subprocess.TimeoutExpired):
            writing.wait(0.2)
        assert path.stat().st_size == 0, "other requests go on"
        assert disk.heal() == 1
        assert writing.wait(10) == 0, "the write goes on at once"
    assert path.read_text() == "text\n"


@pytest.mark.parametrize("fault", [Disk.fail, Disk.fill])
def test_no_byte_of_a_refused_write_can_be_read(disk, folder, fault):
    draw = Random(1)
    content = bytes(4 * PAGE_BYTES)
    with (folder / "file").open("w+b", buffering=0) as file:
        file.write(content)
        fault(disk)
        for _ in range(20):
            offset = draw.choice([0, 7, PAGE_BYTES - 2, PAGE_BYTES])
            for size_bytes in draw.choices([4, PAGE_BYTES, 2 * PAGE_BYTES + 4], k=2):
                with pytest.raises(OSError, match=r"Input/output error|No space"):
                    os.pwrite(file.fileno(), b"x" * size_bytes, offset)
            assert os.pread(file.fileno(), len(content), 0).count(b"x") == 0
    assert disk.heal() == 40


def test_no_byte_of_a_write_that_fails_at_its_crash_point_can_be_read(disk, folder):
    path = folder / "file"
    path.write_bytes(bytes(PAGE_BYTES))
    disk.arm()
    writing = subprocess.Popen(["sh", "-c", 'echo text 1<> "$0"', path])
    assert "write" in disk.reached(10)
    disk.release(fail=True)
    assert writing.wait(10) != 0
    assert path.read_bytes().strip(b"\0") == b""


def test_a_refused_write_keeps_what_mmap_has_stored_in_its_page(disk, folder):
    path = folder / "file"
    path.write_bytes(bytes(PAGE_BYTES))
    with path.open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        mapped[:4] = b"kept"
        disk.fill()
        with pytest.raises(OSError, match="No space"):
            os.pwrite(file.fileno(), b"refused", 8)
        assert disk.heal() == 1
        mapped.flush()
    assert path.read_bytes().strip(b"\0") == b"kept"


def test_a_flipped_bit(disk: Disk, folder: Path) -> None:
    path = folder / "file"
    path.write_bytes(b"text")
    flipped = disk.flip(0.999)
    assert flipped["file"] == "folder/file"
    assert sum((a ^ b).bit_count() for a, b in zip(path.read_bytes(), b"text", strict=True)) == 1
    assert disk.restore() == {"was_read": True, "was_written": False}
    assert path.read_bytes() == b"text"
    disk.flip(0.999)
    path.write_bytes(b"more")
    assert disk.restore()["was_written"]
    assert path.read_bytes() == b"more"


def test_it_begins_with_what_was_in_the_directory(tmp_path: Path) -> None:
    """Also with what databases leave behind, and with the modes that they insist on."""
    data = tmp_path / "data"
    data.mkdir(mode=0o700)
    (data / "file").write_text("text")
    os.link(data / "file", data / "link")
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(data / "socket"))
    with mount(data) as disk:
        assert (disk.path / "file").samefile(disk.path / "link")
        assert [stat.filemode(path.stat().st_mode)[:4] for path in (data, data / "socket")] == [
            "drwx",
            "srwx",
        ]


def test_a_directory_that_cannot_be_used_stays_as_it_was(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    data = tmp_path / "data"
    data.mkdir()
    mount(data).unmount()
    with pytest.raises(ClusterError, match="a disk at /proc would hide system files"):
        Disk("/proc", private=True)  # so that a mistake would harm nobody else
    (tmp_path / "cp").write_text("#!/bin/sh\necho cannot copy >&2; exit 1")
    (tmp_path / "cp").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    with pytest.raises(ClusterError, match="cannot copy"):
        Disk(data)
    assert not any(data.iterdir())


def test_a_killed_disk_is_cleared_away(tmp_path: Path) -> None:
    (tmp_path / "before").write_text("text")
    killed = mount(tmp_path)
    (tmp_path / "after").write_text("text")
    os.kill(killed.pid, signal.SIGKILL)
    with mount(tmp_path) as disk:
        assert contents(disk.path) == {"before": b"text"}
        with pytest.raises(ClusterError, match="already has a disk"):
            Disk(tmp_path)
    assert contents(tmp_path) == {"before": b"text"}


# Each write ends within a new page, which the kernel locks until the disk has answered.
REFUSED_AGAIN_AND_AGAIN = """
import errno, itertools, os
for page in itertools.count():
    try:
        os.pwrite(1, b"x", page * 4096 + 7)
    except OSError as error:
        if error.errno != errno.ENOSPC:
            break
"""


def waits_for_a_page(pid):
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with suppress(OSError):  # The thread has ended.
            if "(disk sleep)" in (thread / "status").read_text():
                return True
    return False


def test_a_disk_that_is_killed_while_it_refuses_a_write_leaves_no_process_stuck(tmp_path):
    with mount(tmp_path) as disk:
        with (disk.path / "file").open("wb") as file:
            disk.fill()
            writer = subprocess.Popen([sys.executable, "-c", REFUSED_AGAIN_AND_AGAIN], stdout=file)
        try:
            deadline_s = time.monotonic() + 30
            while not waits_for_a_page(disk.pid):
                assert time.monotonic() < deadline_s
            os.kill(disk.pid, signal.SIGKILL)
            assert writer.wait(10) == 0
        finally:
            if writer.poll() is None:  # Only a forced unmount frees stuck processes.
                subprocess.run(["umount", "--force", "--no-canonicalize", tmp_path], check=False)


def test_a_killed_disk_of_another_user_is_left_alone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with mount(tmp_path):
        monkeypatch.setattr(os, "geteuid", lambda: 12345)
        assert remove_dead(lambda directory: False) == []


def test_the_example_of_the_page(tmp_path: Path) -> None:
    """docs/database/power-loss.md: the test passes, and fails for a program that does not sync."""
    page = (Path(__file__).parents[3] / "docs/database/power-loss.md").read_text(encoding="utf-8")
    (example,) = re.findall(r"^```python\n(.*?)^```$", page, re.MULTILINE | re.DOTALL)
    for text, holds in ((example, True), (example.replace("sync log;", ""), False)):
        names: dict[str, Any] = {}
        exec(text, names)
        with mount(tmp_path) as disk, nullcontext() if holds else pytest.raises((AssertionError, OSError)):
            names["test_keeps_what_it_has_acknowledged"](disk)


@pytest.mark.parametrize("fault", [Disk.fail, Disk.fill])
def test_after_the_heal_only_an_earlier_descriptor_gets_the_error_of_a_writeback(disk, folder, fault):
    path = folder / "mapped"
    path.write_bytes(b"old")
    stores_and_dies = (
        "import mmap, os, sys; m = mmap.mmap(os.open(sys.argv[1], 2), 3); m[:] = b'new'; os._exit(0)"
    )
    with path.open("rb") as earlier:
        fault(disk)
        subprocess.run([sys.executable, "-c", stores_and_dies, path], check=True)
        assert disk.heal() > 0
        with path.open("rb") as later:
            os.fsync(later.fileno())
        with pytest.raises(OSError, match=r"Input/output error|No space"):
            os.fsync(earlier.fileno())
