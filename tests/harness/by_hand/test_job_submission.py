"""From a program and inputs to a job's spec."""

import os

import pytest

from crosswind.clusters.errors import ClusterError
from crosswind.harness.by_hand.jobs.submission import Submission
from crosswind.system.orchestrator.jobs import limits
from tests.mapreduce.support import MemoryBucket, run_job


@pytest.fixture
def bucket(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("books/a.txt", "books/deep/b.txt", "books/.git/config", "other/books/a.txt"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text("one two\n")
    (tmp_path / "books" / "empty.txt").touch()
    (tmp_path / "nothing").mkdir()
    (tmp_path / "broken.py").write_text("\ndef map(:\n")
    os.mkfifo(tmp_path / "pipe")
    return MemoryBucket({"logs/1": b"x\n", "logs/2": b"y\n", "logs-old/1": b"z\n"})


def spec_of(bucket, program, *inputs, reducers=None, split_bytes=None):
    submission = Submission(bucket, program, inputs, reducers=reducers, split_bytes=split_bytes, arguments={})
    return submission.upload(lambda done_bytes, total_bytes: None)


@pytest.mark.parametrize(
    ("inputs", "names"),
    [
        (["books/"], ["books/a.txt", "books/deep/b.txt"]),
        (["books", "./books/"], ["books/a.txt", "books/deep/b.txt"]),
        (["books", "books/a.txt", "books/deep"], ["books/a.txt", "books/deep/b.txt"]),
        (["books/a.txt", "s3://data/logs/2"], ["a.txt", "logs/2"]),
        (["s3://data/logs", "s3://data/logs/1"], ["logs/1", "logs/2"]),
        (["books/empty.txt"], []),
    ],
)
def test_each_input_is_read_once(bucket, inputs, names):
    spec = spec_of(bucket, "wordcount", *inputs)
    assert [split.file.name or split.key for split in spec.splits] == names


def test_splits_cover_a_file_without_gaps(bucket):
    spec = spec_of(bucket, "wordcount", "books/a.txt", split_bytes=3)
    assert [(split.start, split.end) for split in spec.splits] == [(0, 2), (2, 5), (5, 8)]


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (["missing.py", "books"], "there is no program missing.py"),
        (["broken.py", "books"], "broken.py, line 2"),
        (["wordcount"], "needs an input"),
        (["wordcount", "missing"], "there is no input missing"),
        (["wordcount", ""], "there is no input"),
        (["wordcount", "nothing"], "has no files"),
        (["wordcount", "pipe"], "not a regular file"),
        (["wordcount", "s3://else/logs"], "outside the cluster's bucket"),
        (["wordcount", "s3://data/log"], "no object at"),
        (["wordcount", "books", "other"], "3 splits; expected at most 2"),
    ],
)
def test_bad_input_is_refused_before_any_upload(bucket, monkeypatch, arguments, expected):
    monkeypatch.setattr(limits, "MAX_SPLITS", 2)
    with pytest.raises(ClusterError, match=expected):
        spec_of(bucket, *arguments)
    assert bucket.objects("uploads/") == []


def test_a_local_file_does_not_get_the_name_of_an_object(bucket):
    bucket.contents["a.txt"] = b"x"
    spec = spec_of(bucket, "wordcount", "books/a.txt", "s3://data/a.txt")
    assert [split.file.name or split.key for split in spec.splits] == ["books/a.txt", "a.txt"]


def test_the_parent_of_a_link_is_that_of_its_target(bucket, tmp_path):
    (tmp_path / "link").symlink_to("other/books")
    spec = spec_of(bucket, "wordcount", "books/a.txt", "link/../books/a.txt")
    assert spec.splits[1].file.name == "other/books/a.txt"


def test_a_broken_link_is_named(bucket, tmp_path):
    (tmp_path / "books/latest").symlink_to("gone")
    with pytest.raises(ClusterError, match="books/latest is a broken link to gone"):
        spec_of(bucket, "wordcount", "books")


def test_a_log_that_was_empty_gives_no_later_lines(bucket, tmp_path):
    log = tmp_path / "books/empty.txt"
    job, _ = run_job(bucket, "records", log, on_upload=lambda *_: log.write_text("half a li"))
    assert job.input_lines == 0
