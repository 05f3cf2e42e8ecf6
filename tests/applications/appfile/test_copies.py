"""Several copies of a recorded application share its cases."""

import json
import shlex
import shutil
import socket
from dataclasses import replace
from pathlib import Path

import pytest

from crosswind.applications.appfile.cases import Names
from crosswind.applications.appfile.copies.claims import LEADER, Claims
from crosswind.applications.appfile.copies.demand import Situation, further_copies
from crosswind.applications.appfile.copies.merging import merge, note_failure
from crosswind.applications.appfile.copies.transcript import Entry, Transcript
from crosswind.applications.results.judgement import CaseResult, Judgement
from crosswind.applications.results.result import BLIND_SPOTS, CASES
from crosswind.checkers.verdict import Validity
from crosswind.reports.account import Effect
from tests.applications.appfile.test_command import run

SHORT_OF_TIME = Situation(
    ready_s=20,
    searched_s=10,
    left_s=150,
    begun_cases=1,
    waiting_cases=20,
    copies=1,
    cores=2,
    busy_cores=0.5,
    free_bytes=8e9,
    copy_bytes=1e9,
)


@pytest.mark.parametrize(
    ("changes", "count"),
    [
        ({}, 3),
        ({"busy_cores": 1.1}, 1),
        ({"busy_cores": 1.9}, 0),
        ({"free_bytes": 3e9}, 1),
        ({"copies": 2, "busy_cores": 1.0}, 2),
        ({"copies": 2, "busy_cores": 1.9}, 0),
        ({"begun_cases": 10}, 3),
        ({"begun_cases": 20}, 0),
        ({"ready_s": 80}, 0),
        ({"searched_s": 4.5}, 0),
    ],
)
def test_copies_start_only_if_they_are_needed_and_have_room(changes, count):
    assert further_copies(replace(SHORT_OF_TIME, **changes)) == count


def test_a_case_has_one_owner(tmp_path):
    ours, theirs = (Claims(tmp_path, ["POST /a", "POST /b"]) for _ in range(2))

    assert theirs.claim("POST /b", 1)
    assert not ours.claim("POST /b", LEADER)
    assert ours.claim("POST /a", LEADER)
    assert ours.owned_by(1) == ["POST /b"]


def transcript(amounts, statements, background=()):
    work = frozenset((table, "update", "amount", amount) for table, amount in amounts.items())
    entry = Entry(None, Names("", "", "POST /pay", (), ""), "200", {}, work, frozenset(statements))
    return Transcript([entry], frozenset(background), frozenset(background))


@pytest.mark.parametrize(
    ("amounts", "statements", "differs"),
    [
        ({"orders": "5", "beats": "1"}, ["GET", "POLL"], False),
        ({"orders": "5", "payments": "5"}, ["GET"], True),
        ({"orders": "15"}, ["GET"], True),
        ({"orders": "5"}, ["GET", "HGET"], True),
    ],
)
def test_a_copy_must_do_the_recorded_work_apart_from_that_of_timers(amounts, statements, differs):
    repeated = transcript({"orders": "5"}, ["GET"], background=["beats", "POLL"])

    assert transcript(amounts, statements).differing_names(repeated) == ({"POST /pay"} if differs else set())


def passed(title):
    """Return the result of a search that has passed one of the cases a and b."""
    result = Judgement("db", "app", False, "", 1, False, finished=True, first_round_done=True)
    result.cases.append(CaseResult(title, [title], trials=1, validity=Validity.YES))
    for case in "ab":
        result.account.add(CASES, case)
    result.account.tried(CASES, title)
    return result


def test_two_searches_complete_each_other():
    whole = passed("a")
    assert not whole.complete

    merge(whole, passed("b"), ["b"], ())

    assert whole.complete
    assert whole.validity is Validity.YES


@pytest.mark.parametrize("effects", [(Effect.NONE, Effect.UNKNOWN), (Effect.UNKNOWN, Effect.INCOMPLETE)])
def test_the_worse_gap_counts(effects):
    whole, part = map(passed, "ab")
    for result, effect in zip((whole, part), effects, strict=True):
        result.account.leave_out(BLIND_SPOTS, "a link", "it was not seen", effect)

    merge(whole, part, ["b"], ())

    assert whole.validity is Validity.UNKNOWN


def test_the_cases_of_a_failed_copy_prevent_a_pass_even_if_gaps_are_allowed():
    whole = passed("a")
    whole.allow_gaps = True

    note_failure(whole, ["b"], "its process has died")

    assert whole.validity is Validity.UNKNOWN


APP = """
roles.db = "redis"
roles.api = {{ port = {port}, run = "exec python wallets.py", env = {{ FIXED = "{fixed}" }} }}
"""
USE = """
echo ran >> "$RUNS"
token=$(curl -fsS -X POST $URL/login | cut -d '"' -f 4)
post() { curl -fsS -i -X POST -H "Authorization: Bearer $token" "$URL$1"; }
wallet=$(post /wallets | sed -n 's/^Location: //p' | tr -d '\r')
post $wallet/euros
post $wallet/points
"""
# The leader waits until its follower has the first case or has ended, so that no test depends on their speeds.
PATIENT_LEADER = """
import os, sys
from crosswind.harness.cli import main
from crosswind.applications.appfile.copies import transcript
from crosswind.applications.appfile.copies.follower import Follower
from crosswind.applications.appfile.copies.leader import Leader

begin = Leader.begin

def begin_and_wait(leader, cases, progress):
    begin(leader, cases, progress)
    while leader.size() < 2 and not leader._processes[0].has_ended.wait(0.01):
        pass

Leader.begin = begin_and_wait
{change}
sys.exit(main())
"""
RACES = [f"POST /wallets/*/{field}+POST /wallets/*/{field}" for field in ("euros", "points")]


def explore(tmp_path, port, fixed, change=""):
    folder = tmp_path / "app"
    folder.mkdir()
    shutil.copy(Path(__file__).with_name("wallets.py"), folder)
    (folder / "app.toml").write_text(APP.format(port=port, fixed=fixed))
    (folder / "use.sh").write_text(USE)
    program = shlex.quote(PATIENT_LEADER.format(change=change))
    arguments = f"app.toml {shlex.join(RACES)} -v --jobs 2 -- bash -e use.sh"
    return run(f"RUNS={tmp_path}/runs python -c {program} explore {arguments}", folder)


@pytest.mark.long
def test_the_findings_of_all_copies_are_reported_and_can_be_repeated(tmp_path):
    code, output = explore(tmp_path, 18171, "no")

    assert code == 1, output
    assert "1 more copy of the application explored" in output
    assert (tmp_path / "runs").read_text() == "ran\n"
    [stored] = tmp_path.glob("app/reports/explorations/*/exploration.json")
    findings = json.loads(stored.read_text())["findings"]
    assert {finding["subject"] for finding in findings} == set(RACES)
    # The leader's findings come first.
    code, output = run(f"RUNS={tmp_path}/runs {findings[-1]['command']}", tmp_path / "app")
    assert code == 1, output


@pytest.mark.slow
def test_the_correct_twin_passes_on_two_copies(tmp_path):
    code, output = explore(tmp_path, 18172, "yes")

    assert code == 0, output
    assert "1 more copy of the application explored" in output
    assert output.splitlines()[-1].startswith("PASS")
    for race in RACES:
        assert f"\n{race}: " in output


@pytest.mark.long
def test_a_copy_that_dies_prevents_a_pass(tmp_path):
    code, output = explore(tmp_path, 18173, "yes", "Follower.note_trial = lambda *_: os.kill(os.getpid(), 9)")

    assert code == 2, output
    assert "its process has died" in output


@pytest.mark.long
def test_a_copy_that_cannot_repeat_the_recording_leaves_all_cases_to_the_leader(tmp_path):
    code, output = explore(tmp_path, 18174, "no", "transcript.ids_of = lambda *_: {}")

    assert code == 1, output
    assert "was not used: it answered POST /wallets with 401 in place of 201" in output
    assert "FAIL  2 findings" in output


@pytest.mark.long
def test_a_finding_outlives_the_copy_that_has_made_it(tmp_path):
    dies_at_its_end = "Follower.finish = lambda *_: os.kill(os.getpid(), 9)"
    code, output = explore(tmp_path, 18175, "no", dies_at_its_end)

    assert code == 1, output
    assert "FAIL  2 findings" in output


@pytest.mark.long
def test_a_call_to_a_server_of_the_user_is_reported_from_a_copy_too(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        only_on_the_copy = f"os.register_at_fork(after_in_child=lambda: os.environ.update(LEDGER='{port}'))"
        code, output = explore(tmp_path, 18176, "yes", only_on_the_copy)

    assert code == 2, output
    assert f"api was refused a connection to 127.0.0.1:{port}" in output.replace("localhost", "127.0.0.1")


@pytest.mark.long
def test_a_copy_that_looks_up_an_outside_host_has_a_gap(tmp_path):
    only_on_the_copy = (
        "os.register_at_fork(after_in_child=lambda: os.environ.update(RATES_HOST='rates.test'))"
    )
    _, output = explore(tmp_path, 18177, "yes", only_on_the_copy)

    assert "api looked up a host name on a copy" in output
    assert output.splitlines()[-1].startswith("INCOMPLETE")
