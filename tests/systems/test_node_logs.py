"""Log files are saved and shown, and a line with a pattern fails a run or a scripted test."""

import asyncio
import io
import re
import tarfile
from dataclasses import replace
from types import SimpleNamespace

import pytest

import crosswind
from crosswind.checkers.runs.logs import judge_logs
from crosswind.checkers.verdict import Validity
from crosswind.clusters.container.engine import Engine
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.logs.files import find, fixed_part, log_of
from crosswind.clusters.logs.follower import LogFollower
from crosswind.clusters.logs.settings import LogSettings
from crosswind.harness.errors import PlanError
from crosswind.harness.planning.plan import Plan
from crosswind.system.loading import word_of
from tests.systems.stores.described import Setsid
from tests.systems.test_broken_stores import POWER_OFF, run
from tests.systems.test_every_fault import Switches

SECRET = "k3y-of-the-test"


class Logging(Setsid):
    """Each start overwrites its log, and nothing syncs it."""

    log_files = "logs/*.log"
    log_patterns = ("panic", re.compile("corrupt", re.IGNORECASE))
    api_key = SECRET
    first_line = "all is well"

    def start(self, node, nodes):
        line = self.first_line if node.first_start else "started again"
        script = f'mkdir -p logs; echo "{line}" > logs/db.log; exec "$@"'
        return ["sh", "-c", script, "sh", *super().start(node, nodes)]


class SkipsCorruptRecords(Logging):
    first_line = f"<b>CORRUPT</b> record for {SECRET}"


@pytest.mark.slow
@pytest.mark.parametrize(("store", "expected"), [(Logging, Validity.YES), (SkipsCorruptRecords, Validity.NO)])
def test_a_line_outlasts_a_power_failure_and_a_restart(store, expected, tmp_path):
    result, said = run(POWER_OFF, store, tmp_path)
    assert result.validity is expected, said
    assert (
        result.directory / "nodes/node-1/logs/logs/db.log"
    ).read_text() == f"{store.first_line}\nstarted again\n"
    if expected is Validity.NO:
        page = (result.directory / "report.html").read_text()
        assert "node-1 logged `corrupt` (logs/logs/db.log, line 1): <b>CORRUPT</b> record" in said
        assert "<div>&lt;b&gt;CORRUPT&lt;/b&gt; record for ***</div>" in page
        assert SECRET not in page


def program(script, **logs):
    return crosswind.Program(["sh", "-c", f"{script}; echo up; exec sleep 600"], ready="up", **logs)


@pytest.mark.slow
def test_a_script_fails_at_a_pattern_and_at_a_missing_file():
    panics = program("printf 'a panic' > db.log", log_files="db.log", log_patterns="panic")
    with pytest.raises(crosswind.Crashed, match=r"db logged `panic`.*: a panic"), crosswind.start(db=panics):
        pass
    elsewhere = program("echo panic > other.log", log_files="db.log", log_patterns="panic")
    with pytest.raises(crosswind.NoEffect, match="no node ever had"), crosswind.start(db=elsewhere):
        pass
    with crosswind.start(db=program("echo fine > db.log", log_files="db.log", log_patterns="panic")) as app:
        assert app.output("db") == "up\nfine\n"


@pytest.mark.slow
def test_a_failed_start_shows_the_log_file():
    gives_up = program("echo no such table > db.log; exit 3", log_files="db.log")
    with pytest.raises(ClusterError, match="no such table"), crosswind.start(db=gives_up):
        pass


def judged(tmp_path, settings, logs):
    """Judge nodes that each have the file db.log with this text, no file (None), or logs that raise this."""

    async def sources(node):
        if isinstance(logs[node], Exception):
            raise logs[node]
        (tmp_path / node).mkdir()
        if logs[node] is not None:
            (tmp_path / node / "db.log").write_bytes(logs[node])
        return find(tmp_path / node, settings.files)

    follower = LogFollower(dict.fromkeys(logs, settings), sources, tmp_path / "copies")
    asyncio.run(follower.read(ended=True))
    verdict = judge_logs(follower.facts()["logs"])
    return verdict.valid, "\n".join([verdict.summary, *verdict.warnings])


@pytest.mark.parametrize(
    ("logs", "expected", "without_patterns", "said"),
    [
        ({"a": b"no panic\n", "b": b"fine\n"}, Validity.YES, "2 lines", "none of 2 lines matches `^panic$`"),
        ({"a": b"\xff\n\x1b[31mpanic\x1b[0m\r\npanic"}, Validity.NO, "3 lines", "line 2, the first of 2"),
        ({"a": b"fine\n", "b": None}, Validity.YES, "b never had", "b never had the log file db.log"),
        (
            {"a": None, "b": None},
            Validity.VACUOUS,
            "no node ever had",
            "no node ever had the log file db.log",
        ),
        ({"a": b"fine\n", "b": ClusterError("gone")}, Validity.UNKNOWN, "gone", "b cannot be read: gone"),
    ],
)
def test_logs_that_were_not_searched_are_never_green(logs, expected, without_patterns, said, tmp_path):
    settings = LogSettings(("db.log",), (re.compile("^panic$"),))
    validity, told = judged(tmp_path, settings, logs)
    assert validity is expected, told
    assert said in told, told
    (tmp_path / "again").mkdir()
    validity, told = judged(tmp_path / "again", replace(settings, patterns=()), logs)
    assert validity is Validity.YES, told
    assert without_patterns in told, told


def test_a_match_far_into_a_line_is_shown(tmp_path):
    settings = LogSettings(("db.log",), (re.compile("panic"),))
    _, told = judged(tmp_path, settings, {"a": b"x" * 5000 + b"panic: why" + b"y" * 5000})
    assert "line 1): …panic: why" in told


@pytest.mark.parametrize(
    ("base", "attributes", "said"),
    [
        (Setsid, {"log_files": "/var/log/db.log"}, "within the node's directory"),
        (Setsid, {"log_files": ["../node-2/db.log"]}, "within the node's directory"),
        (Setsid, {"log_patterns": "panic("}, "re.escape"),
        (Setsid, {"log_patterns": "panic|"}, "matches an empty line"),
        (Setsid, {"log_patterns": [b"panic"]}, "expected regular expressions"),
        (Switches, {"log_patterns": "panic"}, "nodes that it does not start"),
    ],
)
def test_what_cannot_be_looked_for_is_refused(base, attributes, said):
    with pytest.raises(PlanError, match=said):
        Plan("register", ("none",), 1, system=word_of(type("Changed", (base,), attributes)()))


@pytest.mark.parametrize("wanted", ["/var/log/db/*.log", "/var/log/db/a.log"])
def test_only_the_named_files_leave_a_container(wanted, tmp_path):
    def get_archive(path):
        """As the engine does: the names begin with the last part of the path."""
        archive = io.BytesIO()
        with tarfile.open(fileobj=archive, mode="w") as tar:
            for file in ("/var/log/db/a.log", "/var/log/db/data"):
                if file.startswith(path):
                    member = tarfile.TarInfo(file.removeprefix(path.rpartition("/")[0] + "/"))
                    member.size = 3
                    tar.addfile(member, io.BytesIO(b"hi\n"))
        return [archive.getvalue()], {}

    engine = Engine.__new__(Engine)
    engine._client = SimpleNamespace(containers={"db": SimpleNamespace(get_archive=get_archive)})
    asyncio.run(engine.copy("db", fixed_part(wanted), tmp_path, lambda file: bool(log_of(file, [wanted]))))
    assert list(find(tmp_path, [wanted])) == ["/var/log/db/a.log"]
    assert [path.read_text() for path in tmp_path.rglob("*") if path.is_file()] == ["hi\n"]
