"""Every line of a log is read, and only once, whatever happens to its files."""

import itertools
import shutil
from random import Random

import pytest

from crosswind.clusters.logs import tail
from crosswind.clusters.logs.files import find, log_of
from crosswind.clusters.logs.tail import Tail

WANTED = ["log/db.log"]


class Log:
    def __init__(self, directory):
        self.directory = directory
        self.path = directory / WANTED[0]
        self.path.parent.mkdir()
        self.path.touch()
        self.tail = Tail(lambda file: log_of(file, WANTED))
        self.written = b""
        self.seen = b""
        self.numbers = itertools.count(1)

    def write(self, text):
        with self.path.open("ab") as file:
            file.write(text)
        self.written += text

    def line(self):
        self.write(b"line %d\n" % next(self.numbers))

    def look(self, *, ended=False):
        for log, lines in self.tail.news(find(self.directory, WANTED), ended=ended):
            assert log == WANTED[0]
            self.seen += lines

    def half_a_line(self):
        self.write(b"line ")
        self.look()
        self.write(b"%d\n" % next(self.numbers))

    def rename(self):
        self.path.rename(f"{self.path}.{next(self.numbers)}")
        self.path.touch()
        self.line()
        self.look()

    def copy_and_truncate(self):
        shutil.copy(self.path, f"{self.path}-2026-01-{next(self.numbers)}")
        self.path.write_bytes(b"")
        self.look()

    def restart(self):
        self.look(ended=True)
        self.path.write_bytes(b"")

    def lose_power(self):
        """The file goes back to what an earlier look has seen."""
        self.look()
        synced = self.path.read_bytes()
        self.line()
        self.look(ended=True)
        self.path.write_bytes(synced)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
def test_each_line_is_read_once(seed, tmp_path, monkeypatch):
    monkeypatch.setattr(tail, "CHUNK_BYTES", 32)
    log = Log(tmp_path)
    events = [log.look, log.half_a_line, log.rename, log.copy_and_truncate, log.restart, log.lose_power]
    for event in Random(seed).choices([log.line] * 6 + events, k=40):
        event()
    log.look(ended=True)
    assert sorted(log.seen.splitlines()) == sorted(log.written.splitlines())
    assert not log.tail.vanished


@pytest.mark.parametrize("end", ["unlink", "truncate"])
def test_a_file_that_vanishes_while_its_writer_runs_is_named(end, tmp_path):
    log = Log(tmp_path)
    log.line()
    log.look()
    log.path.unlink() if end == "unlink" else log.path.write_bytes(b"")
    log.look()
    assert log.tail.vanished == set(WANTED)


def test_a_last_line_needs_no_newline_once_its_writer_has_ended(tmp_path):
    log = Log(tmp_path)
    log.write(b"panic")
    log.look()
    assert not log.seen
    log.look(ended=True)
    assert log.seen == b"panic"


@pytest.mark.parametrize(
    ("wanted", "found"),
    [
        ("db.log", {"db.log", "db.log.1"}),
        ("*.log", {"db.log", "db.log.1", "[x].log"}),
        ("[x].log", {"[x].log"}),
        ("**/*.log", {"db.log", "db.log.1", "[x].log", "a/b/gc.log"}),
        ("a/*", set()),
        ("a/**", {"a/b/gc.log"}),
        ("db.log*", {"db.log", "db.log.1", "db.log.index"}),
    ],
)
def test_names_find_logs_and_their_rotations_but_no_data(wanted, found, tmp_path):
    (tmp_path / "a/b").mkdir(parents=True)
    for name in ("db.log", "db.log.1", "db.log.2.gz", "db.log.index", "[x].log", "stdout.log", "a/b/gc.log"):
        (tmp_path / name).touch()
    assert set(find(tmp_path, [wanted])) == found
