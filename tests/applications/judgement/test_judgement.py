"""The five rules on a running service, each beside the harmless habit that is nearest to it."""

import json
import shutil
from http.client import HTTPConnection

import pytest
import redis

import crosswind
from crosswind import Rules, Validity
from crosswind.applications.judgement.actions import Action, Answer, Case, Reply
from crosswind.applications.judgement.api import explore_cases

pytestmark = [
    pytest.mark.systems,
    pytest.mark.skipif(not shutil.which("redis-server"), reason="needs Redis"),
    pytest.mark.usefixtures("sampled_last_round"),
]
ENV = {"DB": "{db}", "BANK": "{bank}", "HOST": "{listen.host}", "PORT": "{listen.port}"}
ROLES = {
    "db": crosswind.Redis(),
    "bank": crosswind.Stub(),
    "api": crosswind.Program("{python} {here}/judged.py", port=8000, env=ENV),
}


@pytest.fixture(autouse=True)
def _in_a_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def posting(name):
    """Return an action that ignores the status, as `curl` does. A name such as "a,b" makes two requests."""

    def perform(app):
        api = app.address("api")
        for path in name.split(","):
            http = HTTPConnection(api.host, api.port, timeout=20)
            try:
                http.request("POST", f"/{path}")
                text = http.getresponse().read().decode()
            except OSError:
                return Reply(Answer.ERROR, "exit 52")
            finally:
                http.close()
        return Reply(Answer.SUCCESS, "", text)

    return Action(name, perform)


def judged(names, faults, rules=None, **options):
    cases = [Case((posting(it),)) for it in names.split()]
    return explore_cases(
        ROLES, cases, rules or Rules(), faults, title="t", command=lambda it: it.name, **options
    )


def names_of(result):
    return sorted(finding.name for finding in result.findings)


def test_each_defect_is_one_finding_and_no_harmless_habit_is_any(capsys):
    broken = "swallows refuses halves charges locks_for_ever"
    harmless = "sound admits heals charges_by_key undoes locks first,heals"
    result = judged(f"{broken} {harmless}", "lose-request,lose-reply")
    assert [it.rpartition(":db:")[0] or it for it in names_of(result)] == [
        "acknowledged:swallows",
        "atomic:charges:bank:calls",
        "atomic:halves",
        "atomic:locks_for_ever",
        "refused:refuses",
    ]
    assert {it.subject for it in result.to_review} == {"admits", "undoes", "locks_for_ever"}
    verdicts = {case.name: case.validity for case in result.cases}
    assert verdicts == dict.fromkeys(broken.split(), Validity.NO) | dict.fromkeys(
        harmless.split(), Validity.YES
    )
    said = capsys.readouterr().out
    page = result.report.read_text()
    assert (
        "refused: refuses answered 409, but its work in `db:name` is done, after lose-reply api -> db" in said
    )
    assert "CROSSWIND_TRIAL='lose-request api -> db: SET' swallows" in said
    assert "<- lose-request" in said
    assert "a retry completes the work" in said
    assert "until that expires" in said
    assert all(finding.name in page for finding in result.findings)
    assert result.exit_code == 1
    stored = json.loads(result.report.with_name("exploration.json").read_text())
    assert sorted(finding["name"] for finding in stored["findings"]) == names_of(result)


def test_work_that_a_failed_request_leaves_and_a_retry_repeats_is_to_review(tmp_path):
    empty_baseline = Rules(baseline=tmp_path / "baseline.toml")
    result = judged("reserves notifies reserves_atomically reserves_once", "lose-request", empty_baseline)
    assert {it.name for it in result.to_review} == {"atomic:reserves:db:stock", "atomic:notifies:bank:calls"}
    assert not result.findings
    assert [case.validity for case in result.cases] == [Validity.NO, Validity.NO, Validity.YES, Validity.YES]
    completed = [it.split()[0] for it in result.notes if "a retry completes the work" in it]
    assert completed == ["reserves_once"]


@pytest.mark.long
def test_a_last_call_that_a_retry_repeats_is_to_review_and_a_last_write_is_said_to_be_left_out():
    result = judged("charges_last charges_last_by_key reserves_atomically", "lose-reply")
    assert [it.name for it in result.to_review] == ["atomic:charges_last:bank:calls"]
    assert not result.findings
    assert "charges_last_by_key can fail with all its work done; a retry does not repeat it" in result.notes
    assert any("is judged only if the fault hit a stub or a mail server" in it for it in result.notes)


@pytest.mark.long
def test_a_rate_limit_may_count_a_retry_but_other_counters_that_expire_may_not():
    result = judged("throttles throttles_and_reserves holds_seats spends_quota", "lose-request", only="SET")
    assert not result.findings
    reviewed = {(trial.partition(":")[0], *it.tables) for it in result.to_review for trial in it.trials}
    assert reviewed == {
        ("throttles_and_reserves", "db:stock"),
        ("holds_seats", "db:rate"),
        ("spends_quota", "db:quota"),
    }
    assert any(it.startswith("`db:visits` may count a retry") for it in result.notes)


def test_work_that_is_repeated_after_the_reply_is_found_and_can_be_known():
    name = "acknowledged:later:db:mails:doubled"
    result = judged("later", "lose-request,lose-reply", Rules(known=[name], within_s=1))
    assert names_of(result) == [name]
    assert result.exit_code == 0
    assert not result.failures


@pytest.mark.long
def test_a_leak_is_found_although_one_fault_does_not_show_it():
    [finding] = judged("leaks", "lose-request,lose-reply,close", fail_fast=True).findings
    assert finding.name == "alive:api->db"
    assert "3 times" in finding.hint


def test_a_silent_connection_is_a_note_unless_other_requests_hang_too():
    result = judged("sound blocks", "hang", Rules(timeout_s=3))
    assert [case.validity for case in result.cases] == [Validity.YES, Validity.NO]
    assert names_of(result) == ["alive:api->db:hangs"]
    assert sum("silent connection" in it for it in result.notes) == 1


def test_a_read_is_vacuous_and_state_in_memory_gets_restarts():
    result = judged("nothing remembers", "lose-reply")
    nothing, remembers = result.cases
    assert nothing.validity is Validity.VACUOUS
    assert "changes nothing" in nothing.problem
    assert remembers.validity is Validity.YES
    assert any("a restart helped" in it for it in result.notes)


def raced(name):
    return explore_cases(
        ROLES, [Case((posting(name),) * 2)], Rules(), "race", title="t", command=str, fail_fast=True
    )


@pytest.mark.long
def test_a_rate_limit_hides_no_race():
    assert names_of(raced("limited")) == ["serial:limited+limited:db:limited"]


@pytest.mark.long
def test_a_rate_limit_is_no_damage_of_a_fault():
    result = judged("limited", "lose-request")
    assert result.exit_code == 0
    assert all(trial.hit for trial in result.trials)


@pytest.mark.long
def test_a_number_that_survives_the_reset_is_not_masked():
    def prepare(app):
        redis.from_url(f"redis://{app.address('db')}", protocol=2).set("total", 0)

    result = judged("drifts", "lose-request", Rules(prepare=prepare))
    assert not result.masks
    assert any("a restart with each reset" in it for it in result.notes)


def test_what_controls_also_show_is_chance():
    result = raced("queues")
    assert result.exit_code == 0
    assert not result.to_review
    assert any("db:sweep" in it for it in result.gaps)


@pytest.mark.long
def test_a_bug_that_shows_one_time_in_five_is_confirmed():
    assert names_of(judged("seldom", "lose-request")) == ["acknowledged:seldom:db:seldom:missing"]


@pytest.mark.long
def test_jobs_find_the_same():
    result = judged("swallows sound", "lose-request,lose-reply", jobs=2)
    assert [case.validity for case in result.cases] == [Validity.NO, Validity.YES]
    assert not result.warnings


def visit(app, key):
    with redis.Redis(app.address("db").host, app.address("db").port, protocol=2, driver_info=None) as db:
        db.set(key, int(db.get(key) or 0) + 1)


def test_a_python_scenario_needs_no_assertion(monkeypatch):
    with pytest.raises(crosswind.ExplorationFailed, match="serial: two concurrent runs of visit") as found:
        crosswind.explore({"db": crosswind.Redis()}, visit, "race", judge=True)
    [finding] = found.value.result.findings
    monkeypatch.setenv("CROSSWIND_TRIAL", found.value.result.first_trial(finding).name)
    again = crosswind.Rules(known=[finding.name])
    with pytest.warns(crosswind.IncompleteExploration):
        result = crosswind.explore({"db": crosswind.Redis()}, visit, judge=again)
    assert {case.trials for case in result.cases} == {1}
    assert names_of(result) == [finding.name]
