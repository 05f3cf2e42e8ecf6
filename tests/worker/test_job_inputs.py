"""A job reads exactly the files that were named, on each real store."""

import gzip
import io
import os
from pathlib import Path

import pytest

from crosswind.clusters.errors import ClusterError
from crosswind.harness.by_hand.jobs.upload import MIN_PART_BYTES
from crosswind.system.orchestrator.mapreduce.bucket import S3Bucket
from tests.mapreduce.support import run_job
from tests.worker.conftest import BUCKET

pytestmark = pytest.mark.slow

LINES_BY_FILE = (
    "def map_lines(file, lines): yield file, len(lines)\ndef reduce(file, counts): return sum(counts)"
)
LONG_LINE = b"x" * 1023 + b"\n"
# The upload of so many lines reports progress before it has read them all.
MANY_LINES = 5 * MIN_PART_BYTES // len(LONG_LINE)


@pytest.fixture
def bucket(s3_server, aws_credentials, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("by_file.py").write_text(LINES_BY_FILE)
    return S3Bucket(s3_server, BUCKET)


def write(*names, data=b"a"):
    for name in names:
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_bytes(data)


def test_names_that_a_store_would_lose_or_merge(bucket):
    in_folder = ["in/a.txt", "in/api.versions/b.txt", "in/b\\c", "in/b/c", "in/%2F+ \n", "in/" + "é" * 120]
    write(*in_folder, "x/data", "y/data/one", "jan/log", "feb/log")
    _, records = run_job(bucket, "by_file.py", "in", "x/data", "y/data", "jan/log", "feb/log")
    assert dict(records) == dict.fromkeys([*in_folder, "data", "data/one", "jan/log", "feb/log"], 1)


def test_links_count_once_and_the_summary_says_so(bucket):
    write("in/file", "in/.git/config")
    Path("alias").symlink_to("in")
    Path("in/a-link").symlink_to("file")
    Path("in/loop").symlink_to(".")
    Path("in/hard").hardlink_to("in/file")
    job, records = run_job(bucket, "by_file.py", "in", "alias")
    assert records == [("in/file", 1)]
    assert job.skipped == ("4 already included: in/hard, in/a-link, in/loop, …", "1 hidden: in/.git")


def test_objects_in_the_store(bucket):
    contents = {"own/a": gzip.compress(b"a\nb"), "own/deep/b": b"a", "own/empty": b"", "api.versions/b": b"a"}
    for key, data in contents.items():
        bucket.write(key, io.BytesIO(data))
    urls = [f"s3://{BUCKET}/{key}" for key in ("own", "own/empty", "api.versions/b")]
    job, records = run_job(bucket, "by_file.py", *urls, split_bytes=5)
    assert dict(records) == {"own/a": 2, "own/deep/b": 1, "api.versions/b": 1}
    assert job.input_files == 4


def test_the_output_of_an_earlier_job(bucket):
    write("in", data="a\né".encode())
    first, _ = run_job(bucket, "records", "in", reducers=3)
    prefix = f"jobs/{first.id}/"
    bucket.write(f"{prefix}1/reduce-0/attempt-9/part.jsonl", io.BytesIO(b'["of a lost attempt",1]\n'))
    for url in (first.manifest, f"s3://{BUCKET}/{prefix}"):
        assert run_job(bucket, "records", url)[1] == [('["a",1]', 1), ('["é",1]', 1)]

    for key, expected in {"reduce-0/attempt-1/part.jsonl": "removed", "manifest.json": "no output"}.items():
        bucket.remove([f"{prefix}1/{key}"])
        with pytest.raises(ClusterError, match=expected):
            run_job(bucket, "records", f"s3://{BUCKET}/{prefix}")


@pytest.mark.long
def test_ten_thousand_files(bucket):
    names = [f"in/{number}" for number in range(10_000)]
    write(*names, data=b"id\n" + LONG_LINE)
    job, records = run_job(bucket, "by_file.py", "in", skip_header=True)
    assert dict(records) == dict.fromkeys(names, 1)
    assert job.phases[0].tasks == 32


@pytest.mark.parametrize("count", [1, pytest.param(MANY_LINES, marks=pytest.mark.long)])
def test_a_log_that_grows_gives_the_whole_lines_that_it_had_begun(bucket, count):
    def grow(done_bytes, total_bytes):
        with Path("log").open("ab") as log:
            log.write(b"ished\nlater\n")

    write("log", data=LONG_LINE * count + b"unfin")
    _, records = run_job(bucket, "records", "log", on_upload=grow)
    assert dict(records) == {LONG_LINE.decode().strip(): count, "unfinished": 1}


@pytest.mark.parametrize("change", [lambda *_: os.truncate("log", 1), lambda *_: Path("new").replace("log")])
def test_a_log_that_is_rotated_is_refused(bucket, change):
    write("log", "new", data=b"a\nb\n")
    with pytest.raises(ClusterError, match="log has changed"):
        run_job(bucket, "records", "log", on_upload=change)


@pytest.mark.long
def test_a_file_that_is_rewritten_halfway_is_refused(bucket):
    def rewrite(done_bytes, total_bytes):
        if done_bytes == MIN_PART_BYTES:
            write("log", data=LONG_LINE.upper() * MANY_LINES)

    write("log", data=LONG_LINE * MANY_LINES)
    with pytest.raises(ClusterError, match="log has changed"):
        run_job(bucket, "records", "log", on_upload=rewrite)


@pytest.mark.long
def test_ctrl_c_in_the_middle_of_a_file_leaves_nothing(bucket):
    def interrupt(done_bytes, total_bytes):
        if 0 < done_bytes < total_bytes:
            raise KeyboardInterrupt

    write("log", data=LONG_LINE * MANY_LINES)
    before = bucket.objects("uploads/")
    with pytest.raises(KeyboardInterrupt):
        run_job(bucket, "records", "log", on_upload=interrupt)
    assert bucket.objects("uploads/") == before
    assert not bucket._client.list_multipart_uploads(Bucket=BUCKET).get("Uploads")
