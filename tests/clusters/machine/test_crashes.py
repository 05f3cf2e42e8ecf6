"""A crash is quoted by its message."""

import pytest

from crosswind.clusters.machine import host
from crosswind.clusters.machine.supervisor_client import last_lines


@pytest.mark.parametrize(
    ("before", "message", "after"),
    [
        (
            "",
            "panic: index 7 is gone",
            "\ngoroutine 1 [running]:\nmain.(*Log).at(0x7)\n\t/log.go:9 +0x1d\n" * 99,
        ),
        (
            "",
            "thread 'main' panicked at log.rs:2:5:\nno entry",
            "   0: log::at\n" * 9 + "note: details omitted",
        ),
        (
            'Exception in thread "main" a.Failed\n',
            "Caused by: java.io.EOFException",
            "\tat a.B.c(B.java:1)\n" * 40,
        ),
        ('Traceback (most recent call last):\n  File "a.py"\n', "db.Corrupt: page 7", "closing\n" * 6),
        ("FATAL: an older one\n", "12:00 [7] PANIC:  no checkpoint", "12:00 [1] LOG:  shut down\n"),
        ("FATAL: survived\n" + "serving\n" * 30, "no such port", ""),
    ],
    ids=["go", "rust", "java", "python", "level", "survived"],
)
def test_the_message_is_quoted_once(before, message, after, tmp_path):
    log = tmp_path / "log"
    log.write_text(f"ready\n{before}{message}\n{after}")
    message = message.replace("\n", " ")
    assert host.last_line([b"started\n", log.read_bytes()]) == message
    assert last_lines(log).count(message) == 1


def test_a_very_long_error_keeps_its_start_and_its_reason():
    quoted = host.last_line([b"cannot start: " + b"in a step: " * 1000 + b"bad checksum\n"])
    assert quoted.startswith("cannot start: ")
    assert quoted.endswith("bad checksum")
    assert len(quoted) < 2100


def test_a_panic_of_several_lines_is_quoted_whole():
    log = b"panic: cannot start\n\tbad checksum\n\ngoroutine 1 [running]:\nmain.main()\n\t/a/main.go:5\n"
    assert host.last_line([log]) == "panic: cannot start bad checksum"


def test_a_server_may_choose_its_exit_code_after_sigterm():
    assert all(map(host.obeyed, (0, 1, -15, 143)))
    assert not any(map(host.obeyed, (None, -9, 137, -11, 139)))
