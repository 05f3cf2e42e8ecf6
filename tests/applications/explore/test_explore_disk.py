"""`crosswind.explore` at disk calls: broken programs fail at the right call, and their twins pass."""

import os
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

import pytest

import crosswind
from crosswind.applications.api import ExplorationFailed
from crosswind.applications.explore.disk.command import command_on, scratch_disk
from crosswind.applications.explore.disk.subject import Crash
from crosswind.applications.report import text
from crosswind.applications.results.result import STATES, THE_END
from crosswind.clusters.machine.process_tree import ENDED, descendants, process_state
from crosswind.harness.errors import PlanError
from tests.clusters.disks.test_disks import mount

pytestmark = [
    pytest.mark.slow,
    pytest.mark.filterwarnings("ignore:the scenario survived"),
    pytest.mark.usefixtures("sampled_last_round"),
]

# Stores each line that it gets, and answers with all that it has.
SERVER = """
import os, socket, sys
bug = sys.argv[2]
if os.path.exists("dirty"):
    sys.exit("needs a repair")
log = open("log", "ab+", buffering=0)
count = os.open("count", os.O_RDWR | os.O_CREAT)
if os.read(count, 1) == b"1" and not os.path.getsize("log"):
    sys.exit("a line is missing")
os.pwrite(count, b"0", 0)
server = socket.create_server((sys.argv[1], int(sys.argv[3])))
while True:
    with server.accept()[0] as client:
        if line := client.recv(99):
            log.seek(0)
            answer = log.read() + line
            if bug == "answers-first":
                client.sendall(answer)
            if bug == "needs-repair":
                os.mkdir("dirty")
            log.write(line)
            if bug == "counts-too-early":
                os.pwrite(count, b"1", 0)
            if bug == "needs-repair":
                os.rmdir("dirty")
            if bug == "syncs-everything":
                os.sync()
            else:
                os.fsync(log.fileno())
            if bug != "answers-first":
                client.sendall(answer)
"""


@pytest.fixture(scope="module", autouse=True)
def has_disks(tmp_path_factory):
    mount(tmp_path_factory.mktemp("disk")).unmount()


@pytest.fixture(autouse=True)
def elsewhere(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def explored(*arguments, **options):
    try:
        return crosswind.explore(*arguments, seed=1, watch_s=0.2, **options)
    except ExplorationFailed as error:
        return error.result


def shell(script):
    return crosswind.Program(["sh", "-c", script], setup=["sh", "-c", "echo old > file"])


def run(app, key):
    app.run()


def is_whole(app, key, finished):
    assert (app.directory / "file").read_text() in ("old\n", "new\n")


def failed(result):
    return [f"{failure.point.fault} {failure.point.label}" for failure in result.failures]


@pytest.mark.parametrize(
    ("script", "failures"),
    [
        ("echo new > next && sync next && mv next file", []),
        ("echo new > next && mv next file", ["power-off after the scenario"]),
        ("echo new > next; sync next; mv next file", ["io-error before write next"]),
    ],
)
def test_a_file_is_replaced_safely_only_with_a_sync_and_checked_errors(script, failures):
    result = explored(shell(script), run, check=is_whole)
    assert failed(result) == failures
    assert result.complete
    assert result.validity.value == ("no" if failures else "yes")


def test_the_printed_line_repeats_a_call_of_a_later_run(monkeypatch):
    def twice(app, key):
        app.run()
        (app.directory / "notes").write_text("the test's own call is no point")
        app.run()

    result = explored(shell("echo new > file"), twice, "kill", check=is_whole)
    assert [(failure.point.label, failure.point.nth) for failure in result.failures] == [
        ("before write file", n) for n in (1, 2)
    ]
    assert "truncate file" in result.report.read_text()
    monkeypatch.setenv(*shlex.split(text.command(result, result.failures[1]))[0].split("=", 1))
    (again,) = explored(shell("echo new > file"), twice, "kill", check=is_whole).trials
    assert (again.outcome, [message.fault for message in again.messages]) == (
        "FAIL",
        [None, None, None, "kill"],
    )


@pytest.mark.parametrize(
    ("script", "said"), [("cat file", "no disk call"), ("echo bad > file", "fails without any fault")]
)
def test_what_shows_nothing_never_passes(script, said):
    with pytest.raises(ExplorationFailed, match=said):
        crosswind.explore(shell(script), run, check=is_whole, allow_gaps=True)


@pytest.mark.parametrize(
    ("faults", "check", "said"),
    [("kill", None, "pass check="), ("hang", is_whole, "there are: kill"), ("kill", run, "three arguments")],
)
def test_wrong_arguments_are_refused(faults, check, said):
    with pytest.raises(PlanError, match=said):
        crosswind.explore(shell("true"), run, faults, check=check)


def store(app, key):
    address = app.address("program")
    with socket.create_connection((address.host, address.port), 30) as server:
        server.sendall(key.encode())
        answer = server.recv(999).decode()
        assert key in answer
        return answer


def is_stored(app, key, finished):
    assert key in store(app, "?") or not finished


@pytest.mark.parametrize(
    ("bug", "faults", "outcomes"),
    [
        ("none", "power-off,io-error", ["ok", "ok"]),
        ("answers-first", "kill", ["FAIL"]),
        ("needs-repair", "kill,io-error", ["FAIL", "refused"]),
    ],
)
def test_a_server_must_come_back_with_what_it_acknowledged(bug, faults, outcomes):
    server = crosswind.Program(["{python}", "-Sc", SERVER, "{listen.host}", bug, "{listen.port}"], port=7300)
    result = explored(server, store, faults, check=is_stored, only="before write")
    assert [trial.outcome for trial in result.trials] == outcomes


@pytest.mark.parametrize(("bug", "outcome"), [("counts-too-early", "FAIL"), ("syncs-everything", "ok")])
def test_a_server_meets_each_crash_state(bug, outcome):
    server = crosswind.Program(["{python}", "-Sc", SERVER, "{listen.host}", bug, "{listen.port}"], port=7300)
    only = "before sync" if outcome == "FAIL" else "after the scenario"
    (trial,) = explored(server, store, "power-off", check=is_stored, only=only).trials
    assert trial.outcome == outcome
    assert ("the later `write count" in str(trial.notes)) == (outcome == "FAIL")


def python(script, setup):
    start = ["{python}", "-Sc"]
    return crosswind.Program([*start, f"import os\n{script}"], setup=["sh", "-c", setup])


def pointer_store(barrier):
    """Return a program that writes a record, its pointer, and two things that do not matter."""
    put = "dd conv=notrunc status=none bs=512"
    script = f"echo new | {put} of=record; {barrier} echo 1 | {put} of=pointer"
    script += f"; echo 1 | {put} of=other; echo 1 | {put} of=other seek=1"
    setup = "echo --- > record; echo 0 > pointer; printf %1024s > other"
    return crosswind.Program(["sh", "-c", script], setup=["sh", "-c", setup])


def points_at_a_record(app, key, finished):
    assert (app.directory / "pointer").read_text() == "0\n" or (
        app.directory / "record"
    ).read_text() == "new\n"


def test_the_failure_names_the_missing_write_and_the_one_that_overtook_it(monkeypatch):
    monkeypatch.setenv("CROSSWIND_TRIAL", "power-off program -> disk: after the scenario")
    (trial,) = explored(pointer_store(""), run, check=points_at_a_record).trials
    record = "write record (offset 0, length 4)"
    pointer = "write pointer (offset 0, length 2)"
    assert trial.outcome == "FAIL"
    assert trial.notes == [f"`{record}` was missing, but the later `{pointer}` had reached the disk"]


@pytest.mark.parametrize("barrier", ["sync record;", "sync -f .;", "sync;"])
def test_any_sync_between_the_writes_is_enough(barrier):
    result = explored(pointer_store(barrier), run, "power-off", check=points_at_a_record)
    assert result.complete
    assert not result.failures


@pytest.mark.parametrize(("sync", "outcome"), [("true", "FAIL"), ("sync new", "ok")])
def test_the_right_length_shows_a_whole_file_only_after_its_sync(sync, outcome):
    def check(app, key, finished):
        entry = app.directory / "entry"
        if entry.exists() and entry.stat().st_size == 9000:
            assert entry.read_bytes().strip(b"\0")

    program = crosswind.Program(["sh", "-c", f"printf %9000s x > new && {sync} && mv new entry"])
    [trial] = explored(program, lambda app, key: app.run(), "power-off", check=check, only=THE_END).trials
    assert trial.outcome == outcome
    assert outcome == "ok" or "left only zeros" in trial.notes[0]


def test_a_sync_of_another_file_system_is_none():
    assert explored(
        pointer_store("sync -f /proc;"), run, "power-off", check=points_at_a_record, only="after"
    ).failures


def test_a_sample_of_states_is_a_gap():
    result = explored(pointer_store("sync;"), run, "power-off", check=points_at_a_record, crash_states=4)
    assert (result.validity.value, result.complete) == ("yes", False)
    missed = result.account.count(STATES).missed
    assert f"(4 of {4 + missed} crash states tried): crash_states=4" in text.summary(result)


@pytest.mark.parametrize("habit", ["none", "pops its notes", "runs only once", "scenario looks"])
def test_the_check_sees_the_truth_in_every_state(habit, tmp_path):
    noted = {}
    seen = []
    wrong = []

    def scenario(app, key):
        noted[key] = "noted"
        try:
            app.run()
        except subprocess.CalledProcessError:
            if habit == "scenario looks":
                noted[key] = (app.directory / "pointer").read_text()
            raise

    def check(app, key, finished):
        if habit == "runs only once":
            (tmp_path / key).mkdir()
        state = [(app.directory / name).read_text() for name in ("record", "pointer")]
        if not finished:
            seen.append((key, *state))
            note = noted.pop(key, None) if habit == "pops its notes" else noted[key]
            wrong.extend([note] if note != (state[1] if habit == "scenario looks" else "noted") else [])
        assert app.output() == "ran\n"
        app.run()

    program = pointer_store("echo ran;")
    result = explored(program, scenario, "power-off", check=check, only="write other$")
    assert [trial.outcome for trial in result.trials] == ["ok"]
    assert not wrong
    assert len(seen) == len({it[1:] for it in seen}) == 4
    assert len({it[0] for it in seen}) == (1 if habit == "none" else 4)


def test_a_crash_can_keep_the_names_or_draw_its_state():
    def left(**state):
        with command_on(disk, shell("echo new > next; mv next file"), 60) as app:
            with app.crashing(Crash("power-off", "program", THE_END, 1, **state), 0):
                app.run()
            return (app.directory / "file").read_text()

    with scratch_disk() as disk:
        assert (left(), left(keeps_names=True)) == ("old\n", "")
        assert {left(torn=seed) for seed in range(6)} - {"old\n"}


REPLACES = """
file = os.open(".", os.O_TMPFILE | os.O_WRONLY)
os.write(file, b"new\\n")
os.setxattr(file, "user.tag", b"new")
%s
folder = os.open(".", os.O_RDONLY)
os.link("/proc/self/fd/" + str(file), "next", dst_dir_fd=folder)
os.rename("next", "file")
os.fsync(folder)
"""


@pytest.mark.parametrize(("sync", "passes"), [("os.fsync(file)", True), ("", False)])
def test_an_unnamed_file_with_an_attribute_needs_its_sync(sync, passes):
    def check(app, key, finished):
        file = app.directory / "file"
        found = file.read_text(), [os.getxattr(file, name) for name in os.listxattr(file)]
        assert found in [("new\n", [b"new"]), *([("old\n", [])] if not finished else [])]

    result = explored(python(REPLACES % sync, "echo old > file"), run, "power-off", check=check)
    assert result.complete
    assert bool(result.failures) != passes


def test_an_attribute_that_was_not_synced_is_lost():
    def check(app, key, finished):
        assert os.listxattr(app.directory / "file") or not finished

    result = explored(
        python("os.setxattr('file', 'user.tag', b'1')", "touch file"), run, "power-off", check=check
    )
    assert failed(result) == ["power-off after the scenario"]


@pytest.mark.parametrize(
    ("script", "named"),
    [
        ("fallocate --insert-range -o 0 -l 4096 file", "operation not supported"),
        ("chattr +d file", "ioctl"),
        ("sed -i s/old/bad/ file", ""),
    ],
)
def test_a_call_that_the_disk_lacks_is_named_as_our_limit(script, named):
    if not shutil.which(script.split()[0]):
        pytest.skip("needs that program")
    said = text.summary(explored(shell(script), run, check=is_whole))
    assert "fails without any fault" in said
    assert named in said
    assert ("a limit of Crosswind" in said) == bool(named)


@pytest.mark.skipif(not shutil.which("sqlite3"), reason="needs sqlite3")
@pytest.mark.parametrize(("journal", "synchronous"), [("delete", "full"), ("wal", "full"), ("delete", "off")])
def test_sqlite_is_atomic_only_with_its_syncs(journal, synchronous):
    tables = f"pragma journal_mode={journal}; create table a as select 0 v; create table b as select 0 v"
    update = f"pragma synchronous={synchronous}; begin; update a set v=1; update b set v=1; commit"

    def check(app, key, finished):
        found = app.run("pragma integrity_check; select v from a union select v from b")
        assert found in ("ok\n0\n", "ok\n1\n")

    sqlite = crosswind.Program("sqlite3 -bail db", setup=["sqlite3", "db", tables])
    result = explored(
        sqlite, lambda app, key: app.run(update), "power-off", check=check, only="sync|write db( |$)"
    )
    assert result.validity.value == ("no" if synchronous == "off" else "yes")


@pytest.mark.skipif(not shutil.which("git"), reason="needs git")
@pytest.mark.parametrize(("fsync", "validity"), [("all", "yes"), ("none", "no")])
def test_git_keeps_its_repository_whole_only_with_its_syncs(fsync, validity):
    if "core.fsyncMethod" not in subprocess.check_output(["git", "help", "--config"], text=True):
        pytest.skip("needs git 2.36")
    git = ["git", "-c", f"core.fsync={fsync}", "-c", "user.name=a", "-c", "user.email=a@example.org"]
    setup = 'git init -q --template= && "$@" commit -qm old --allow-empty && echo new > file'

    def commit(app, key):
        app.run("add", "file")
        app.run("commit", "-m", "new")

    program = crosswind.Program(git, setup=["sh", "-c", setup, "sh", *git])
    result = explored(
        program, commit, "power-off", check=lambda app, *_: app.run("fsck"), only="rename|after"
    )
    assert result.validity.value == validity


KILLED = """
import crosswind, sys
where, pid = sys.argv[1:]
hangs = ["sh", "-c", '(cd /; env -i setsid sleep 999 &); echo $$ > "$0"; exec sleep 999', pid]
options = {"run": {}, "setup": {"setup": hangs}, "server": {"port": 7300}}
options["server's setup"] = {"port": 7300, "setup": hangs}
crosswind.explore(crosswind.Program(hangs, **options[where]), lambda app, key: app.run(), check=lambda *_: None)
"""


def wait_until(holds):
    deadline_s = time.monotonic() + 60
    while not holds():
        assert time.monotonic() < deadline_s
        time.sleep(0.05)


@pytest.mark.parametrize(
    ("where", "number"),
    [("run", signal.SIGTERM), *((it, signal.SIGKILL) for it in ("run", "setup", "server", "server's setup"))],
)
def test_nothing_outlives_a_killed_test(tmp_path, where, number):
    pid = tmp_path / "pid"
    scratch = tmp_path / "scratch"
    scratch.mkdir()
    env = {**os.environ, "TMPDIR": str(scratch)}
    with subprocess.Popen([sys.executable, "-c", KILLED, where, pid], env=env) as test:
        try:
            wait_until(lambda: pid.exists() and pid.read_text())
            started = descendants(test.pid)
        finally:
            test.send_signal(number)
    assert int(pid.read_text()) in started
    wait_until(lambda: all(process_state(it) in ENDED for it in started))
    wait_until(lambda: not list(scratch.glob("*/scratch-*")))
    wait_until(lambda: str(scratch) not in subprocess.check_output(["ps", "-Aww", "-o", "args="], text=True))
    assert str(scratch) not in Path("/proc/mounts").read_text()


@pytest.mark.parametrize(
    ("writes", "is_gap"),
    [
        ('echo 1 > "$0/kept"', True),
        ('cd "$0"; echo 1 > new; mv new kept', True),
        ('ln -s "$0" link; echo 1 > link/kept', True),
        ('echo 1 > "$0/kept"; rm "$0/kept"; echo 1 > /dev/null; echo 1 > /dev/stdout; cat "$0/read"', False),
    ],
)
def test_a_file_outside_the_disk_is_a_gap(writes, is_gap, tmp_path):
    def scenario(app, key):
        (tmp_path / "read").touch()
        app.run(tmp_path)

    program = crosswind.Program(["sh", "-c", f"echo 1 > inside; {writes}"])
    result = explored(program, scenario, "kill", check=lambda app, key, finished: None)
    assert result.validity.value == "yes"
    assert [it.partition(":")[0] for it in result.gaps] == [str(tmp_path / "kept")] * is_gap


# The kernel hides the memory of a process that is not dumpable, as Yama does for all but one's descendants.
EXPLORES_A_PRIVATE_PROGRAM = """
import sys, crosswind
writer = f"import ctypes; ctypes.CDLL(None).prctl(4, {sys.argv[1]}); open('inside', 'w').write('1')"
result = crosswind.explore(
    crosswind.Program(["{python}", "-S", "-c", writer]), lambda app, key: app.run(), "kill",
    check=lambda app, key, finished: None, seed=1, watch_s=0.2,
)
print(result.gaps)
"""


@pytest.mark.parametrize("is_dumpable", [True, False])
def test_it_is_a_gap_if_the_kernel_hides_which_files_are_written(is_dumpable):
    without_ptrace = ["setpriv", "--bounding-set=-sys_ptrace"] if os.geteuid() == 0 else []
    command = [*without_ptrace, sys.executable, "-c", EXPLORES_A_PRIVATE_PROGRAM, str(int(is_dumpable))]
    gaps = subprocess.run(command, capture_output=True, text=True, check=True).stdout.splitlines()[-1]
    if is_dumpable:
        assert gaps == "[]"
    else:
        assert "the kernel hid which files the program writes" in gaps


def test_it_is_a_gap_if_there_is_no_filter(monkeypatch):
    monkeypatch.setattr("crosswind.clusters.disks.syncs.command", lambda directory: [])
    program = crosswind.Program(["sh", "-c", "echo 1 > inside"])
    result = explored(program, lambda app, key: app.run(), "kill", check=lambda app, key, finished: None)
    assert [gap.partition(":")[0] for gap in result.gaps] == ["files outside the working directory"]


def test_a_file_that_a_server_keeps_open_outside_its_disk_is_a_gap(tmp_path):
    (tmp_path / "server.py").write_text(SERVER.replace('"log"', repr(str(tmp_path / "log"))))
    server = crosswind.Program(
        ["{python}", str(tmp_path / "server.py"), "{listen.host}", "", "7000"], port=7000
    )

    def scenario(app, key):
        with socket.create_connection((app.address("program").host, app.address("program").port)) as client:
            client.sendall(b"x")
            client.recv(99)

    result = explored(server, scenario, "kill", check=lambda app, key, finished: None)
    assert any(it.startswith(f"{tmp_path}/log: written outside") for it in result.gaps)
