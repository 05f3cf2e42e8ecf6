"""Services that remember and tick. Each bug is found with no setting, and each twin has no finding."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import crosswind
from crosswind.applications.explore.lines.repeating import _Hooks
from crosswind.applications.explore.search.options import Options
from crosswind.applications.explore.search.stopping import Stopped
from crosswind.applications.judgement.actions import Action, Case
from crosswind.applications.judgement.model.lessons import NeedsRestart
from crosswind.applications.judgement.search.application import Application
from crosswind.applications.judgement.settings import Settings

pytestmark = [pytest.mark.systems, pytest.mark.skipif(not shutil.which("psql"), reason="needs PostgreSQL")]
VOTE = "curl -sS -X POST $URL/vote"
# The session has expired when the search begins.
LOG_IN = "j=$(mktemp); curl -sS -c $j -X POST $URL/login; curl -fsS -b $j -X POST $URL/vote; rm $j; sleep 8"
RACE = "--faults=race"
LOST = "--faults=lose-request"


def explored(folder, habit, broken, faults=RACE, commands=""):
    shutil.copy(Path(__file__).with_name("ticking.py"), folder)
    (folder / "app.toml").write_text(
        f'{commands}roles.db = "postgres"\n[roles.api]\nport = 18310\nrun = "$PYTHON ticking.py"\n'
        f'env = {{ HABIT = "{habit}", BROKEN = "{broken}" }}\n'
    )
    case = "POST /vote+POST /vote" if faults == RACE else "POST /vote"
    flags = [faults, "--fail-fast", "--", "sh", "-c", LOG_IN if habit == "login" else VOTE]
    if commands:
        case = "vote"
        flags = flags[:2]
    command = [sys.executable, "-m", "crosswind", "explore", "app.toml", case, *flags]
    code = subprocess.call(command, cwd=folder)
    [stored] = folder.glob("reports/explorations/2*/exploration.json")
    return code, json.loads(stored.read_text())


@pytest.mark.parametrize("broken", ["yes", ""], ids=["bug", "twin"])
@pytest.mark.parametrize(
    ("habit", "faults", "table"),
    [
        ("other-column", RACE, "polls"),
        pytest.param("buffer", RACE, "polls", marks=pytest.mark.long),
        pytest.param("chance", RACE, "jobs", marks=pytest.mark.long),
        pytest.param("heartbeat", RACE, "polls", marks=pytest.mark.long),
        pytest.param("total", LOST, "polls", marks=pytest.mark.long),
        pytest.param("cache", LOST, "polls", marks=pytest.mark.long),
        pytest.param("login", RACE, "polls", marks=pytest.mark.long),
        pytest.param("queue", "--faults=lose-reply", "letters", marks=pytest.mark.long),
    ],
)
def test_a_habit_neither_hides_a_bug_nor_is_one(tmp_path, habit, faults, table, broken):
    code, result = explored(tmp_path, habit, broken, faults)
    assert [finding["tables"] for finding in result["findings"]] == ([[table]] if broken else [])
    assert code == bool(broken)
    assert result["trials"]


@pytest.mark.long
def test_a_column_that_both_a_timer_and_the_request_change_gives_no_pass(tmp_path):
    _, result = explored(tmp_path, "same-column", "yes")
    assert not result["complete"]
    assert any(
        "polls.votes" in it for it in [*result["gaps"], *(case["problem"] for case in result["cases"])]
    )


@pytest.mark.long
def test_a_row_that_the_request_chooses_by_chance_gives_no_pass(tmp_path):
    _, result = explored(tmp_path, "any-row", "yes", LOST)
    assert not result["complete"]
    assert any("counters.votes" in it for it in result["gaps"])


@pytest.mark.long
@pytest.mark.parametrize("broken", ["yes", ""], ids=["bug", "twin"])
@pytest.mark.parametrize(("habit", "rule"), [("limit", "alive"), ("cache", "acknowledged")])
def test_what_a_restart_cures_can_still_be_a_bug(tmp_path, habit, rule, broken):
    code, result = explored(tmp_path, habit, broken, LOST, f"commands.vote = '{VOTE}'\n")
    assert [finding["rule"] for finding in result["findings"]] == ([rule] if broken else [])
    assert code == bool(broken)
    assert result["trials"]


@pytest.mark.long
def test_a_session_from_prepare_is_renewed_on_a_fresh_cluster(tmp_path):
    # Only the first cluster's session ends during the search.
    prepare = (
        f"curl -sS -c jar -X POST $URL/login; echo >> {tmp_path}/out/logins; [ $(wc -l < {tmp_path}/out/logins) = 1 ]"
        " || psql $DB_URL -c \"update sessions set ends = 'infinity'\""
    )
    commands = (
        f"may_write = ['out']\nprepare = {json.dumps(prepare)}\ncommands.vote = 'sleep 1; {VOTE} -b jar'\n"
    )
    code, result = explored(tmp_path, "login", "", LOST, commands)
    assert code == 0
    assert result["complete"]
    assert (tmp_path / "out/logins").read_text() == "\n\n"


def test_a_file_that_only_the_recording_writes_is_a_gap(tmp_path):
    _, result = explored(tmp_path, "receipt", "", LOST)
    assert not result["complete"]
    assert any("`*.txt`: it was recorded" in it for it in result["gaps"])


@pytest.fixture
def application():
    worker = crosswind.Program(["sh", "-c", "echo ready; sleep 600"], ready="ready")
    settings = Settings.of(crosswind.Rules(), Options(seed=1))
    application = Application(lambda: crosswind.start(db=crosswind.Redis(), worker=worker), settings)
    application.running()
    yield application
    application.cluster.end()


def test_a_request_that_needs_restarts_gets_them_in_its_races_too(application):
    cached = Action("cached", print)
    other = Action("other", print)
    application.session.append(NeedsRestart(cached.name))
    assert application.model.habits.reset(Case((other, cached))).roles == ("worker",)
    assert not application.model.habits.reset(Case((other, other))).roles


def test_links_add_no_delay(application):
    assert application.running()._session.cluster.delay_s == 0


def test_an_order_that_the_time_limit_has_cut_ends_before_lines_are_located(application):
    app = application.running()
    with pytest.raises(Stopped), app.in_order():
        raise Stopped
    _Hooks(set(), of_test=False).prepare(app)
    with pytest.raises(crosswind.NoEffect, match="nothing in its block"), app.in_order():
        pass
