"""Late work after a request that answered success despite a fault, on broken services and their correct twins."""

import re
import shutil

import pytest

import crosswind
from crosswind import Rules, Validity
from crosswind.applications.explore.search.stopping import Limits
from crosswind.applications.judgement.actions import Case
from crosswind.applications.judgement.api import explore_cases
from crosswind.applications.judgement.search import late_watch
from crosswind.applications.judgement.search.source import CaseSource
from crosswind.applications.judgement.settings import LATE_WATCH_VARIABLE, late_watch_s
from crosswind.applications.results.judgement import verdict
from crosswind.harness.errors import PlanError
from crosswind.system.servers.smtp import Smtp
from tests.applications.judgement.test_judgement import ENV, names_of, posting

needs_redis = pytest.mark.skipif(not shutil.which("redis-server"), reason="needs Redis")
pytestmark = [pytest.mark.systems, needs_redis, pytest.mark.usefixtures("sampled_last_round")]
DOUBLE_CHARGE = "acknowledged:{}:bank:calls:doubled"
LOST_CHARGE = "lose-reply api -> bank: POST /charges -> 200"


@pytest.fixture(autouse=True)
def _in_a_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def explored(
    names,
    faults="lose-reply",
    *,
    delay_s=2,
    watch_s=3.5,
    ignore=(),
    restart=(),
    only="bank",
    polls=False,
    **options,
):
    env = ENV | {
        "MAIL": "{mail}",
        "DELAY_S": str(delay_s),
        "TAKES_JOBS": "yes" if polls or "leaves_a_job" in names else "",
        "TAKES_STEPS": "yes" if "queues_failed_steps" in names else "",
    }
    roles = {
        "db": crosswind.Redis(),
        "bank": crosswind.Stub(),
        "mail": Smtp(),
        "api": crosswind.Program("{python} {here}/resending.py", port=8000, env=env),
    }
    cases = [Case(tuple(map(posting, name.split("+")))) for name in names.split()]
    rules = Rules(late_watch_s=watch_s, ignore=ignore, restart=restart)
    return explore_cases(
        roles, cases, rules, faults, title="t", command=lambda it: it.name, only=only, **options
    )


@pytest.mark.long
def test_a_call_that_is_sent_again_after_15_s_is_found_by_default(monkeypatch):
    monkeypatch.delenv(LATE_WATCH_VARIABLE)
    result = explored("resends", delay_s=15, watch_s=None, fail_fast=True)
    assert names_of(result) == [DOUBLE_CHARGE.format("resends")]
    assert result.findings[0].trials[0].startswith("resends: lose-reply api -> bank")


@pytest.mark.long
def test_a_timer_that_the_next_request_cancels_is_found():
    name = "resends_until_next_request"
    assert names_of(explored(name, only="")) == [DOUBLE_CHARGE.format(name)]


@pytest.mark.long
def test_a_call_that_a_timer_sends_after_a_failure_is_found():
    result = explored("fails_and_resends", "lose-request,lose-reply")
    assert names_of(result) == ["atomic:fails_and_resends:bank:calls"]
    assert "Look for a timer" in result.findings[0].hint


@pytest.mark.long
def test_late_work_after_a_failure_passes_if_it_has_a_key_or_needs_no_fault():
    result = explored("fails_and_resends_with_key fails_and_always_writes_late")
    assert result.exit_code == 0
    assert not result.to_review
    assert "watched for late work for 3.5 s (late_watch_s) after 2 trials, each alone" in result.notes


@pytest.mark.long
def test_a_failure_that_is_not_watched_is_named():
    result = explored("plain", "error-reply", only="db")
    assert any(it.startswith("a failed request is watched for late work only if") for it in result.notes)


@pytest.mark.long
def test_the_twins_are_watched_alone_and_the_pass_says_how_long():
    result = explored("resends_with_key gives_up")
    assert result.exit_code == 0
    assert not result.to_review
    assert "watched for late work for 3.5 s (late_watch_s) after 2 trials, each alone" in result.notes


@pytest.mark.long
def test_usual_replies_share_one_watch_and_the_pass_says_so(monkeypatch, capsys):
    watches = []
    watch = late_watch.watch

    def counted(habits, seconds):
        watches.append(seconds)
        return watch(habits, seconds)

    monkeypatch.setattr(late_watch, "watch", counted)
    result = explored("shrugs", only="GET")
    assert result.exit_code == 0
    assert not result.to_review
    assert watches == [3.5]
    assert (
        "watched for late work for 3.5 s (late_watch_s) after 2 trials in a shared watch"
        in capsys.readouterr().out
    )


@pytest.mark.long
def test_a_poll_needs_no_control_as_long_as_the_watch(monkeypatch):
    watches = []
    watch = late_watch.watch

    def counted(habits, seconds):
        watches.append(seconds)
        return watch(habits, seconds)

    monkeypatch.setattr(late_watch, "watch", counted)
    result = explored("shrugs", only="GET", polls=True)
    assert result.exit_code == 0
    assert max(watches) == 3.5


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "finding"),
    [
        ("writes_late", "acknowledged:writes_late:db:paid:different"),
        ("resends_with_new_key", DOUBLE_CHARGE.format("resends_with_new_key")),
        ("mails_late", "acknowledged:mails_late:mail:mails:doubled"),
        ("reads_its_order", DOUBLE_CHARGE.format("reads_its_order")),
        ("leaves_a_job", DOUBLE_CHARGE.format("leaves_a_job")),
    ],
)
def test_late_work_is_a_finding_of_its_own_trial_although_resets_follow(name, finding):
    result = explored(f"{name} gives_up", ignore=["retries"])
    assert names_of(result) == [finding]
    assert [case.validity for case in result.cases] == [Validity.NO, Validity.YES]


@pytest.mark.long
def test_late_work_is_not_blamed_on_later_trials_or_lost_in_their_crashes():
    result = explored("resends plain", "lose-reply,crash", delay_s=0.7, only="")
    assert [finding.name for finding in result.findings if finding.rule == "acknowledged"] == [
        DOUBLE_CHARGE.format("resends")
    ]
    assert all(it.startswith("resends: lose-reply") for it in result.findings[-1].trials)
    assert not result.unconfirmed
    assert not any("without faults" in it for it in result.gaps)


@pytest.mark.long
def test_a_single_trial_stays_unconfirmed_if_its_late_work_changes_nothing_in_the_watch():
    result = explored("queues_order", delay_s=4, watch_s=6, only="", trial="lose-reply api -> db: SET -> ok")
    assert not result.findings
    assert result.validity is Validity.UNKNOWN


@pytest.mark.long
@pytest.mark.parametrize("name", ["queues_charge_with_key", "resends_with_key_one_at_a_time"])
def test_a_single_trial_is_not_blamed_for_the_late_work_of_its_own_repetitions(name):
    result = explored(name, delay_s=4, watch_s=6, trial=LOST_CHARGE)
    assert result.exit_code == 0
    assert any(note.startswith("the data was judged only after the first fault") for note in result.notes)


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "finding"),
    [
        ("queues_charge", DOUBLE_CHARGE.format("queues_charge")),
        ("queues_charge_with_key_and_leaks", "alive:api->bank"),
        ("resends_from_third_failure", DOUBLE_CHARGE.format("resends_from_third_failure")),
    ],
)
def test_a_single_trial_shows_late_work_and_damage_that_adds_up(name, finding):
    assert names_of(explored(name, delay_s=4, watch_s=6, trial=LOST_CHARGE)) == [finding]


@pytest.mark.long
@pytest.mark.parametrize("when", ["from_third_failure", "from_sixth_failure", "at_every_third_failure"])
def test_a_harmless_late_retry_hides_no_bug_at_a_later_fault_of_a_single_trial(when):
    name = f"queues_and_resends_{when}"
    assert names_of(explored(name, delay_s=4, watch_s=6, trial=LOST_CHARGE)) == [DOUBLE_CHARGE.format(name)]


@pytest.mark.long
def test_a_single_trial_says_so_if_endless_late_work_has_forced_a_restart():
    result = explored("queues_charge_and_never_stops", delay_s=4, watch_s=6, trial=LOST_CHARGE)
    assert result.exit_code == 0
    assert any(note.startswith("the services were restarted before") for note in result.notes)


@pytest.mark.long
def test_late_work_that_needs_no_fault_is_no_finding():
    result = explored("always_writes_late gives_up")
    assert result.exit_code == 0
    assert not result.to_review


@pytest.mark.long
def test_a_202_may_do_its_work_late_but_must_do_it():
    result = explored("gives_up resends_with_key", "lose-request")
    assert names_of(result) == ["acknowledged:gives_up:bank:calls:missing"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "fault", "request_name", "table"),
    [
        ("ends_its_hold_late", "lose-request", "SREM", "db:holds"),
        ("refuses_and_undoes_late", "lose-reply", "SET", "db:booked"),
    ],
)
def test_a_difference_that_the_application_repairs_is_only_a_note(name, fault, request_name, table):
    result = explored(name, fault, only=request_name, watch_s=5)
    assert result.exit_code == 0
    assert not result.to_review
    assert any(f"can leave `{table}` wrong after a fault" in note for note in result.notes)


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "delay_s", "table"),
    [
        ("keeps_its_hold", 2, "db:holds"),
        ("ends_its_hold_late", 500, "db:holds"),
        ("frees_a_sold_seat", 2, "db:seat"),
    ],
)
def test_a_difference_that_stays_or_that_a_repair_makes_is_a_finding(name, delay_s, table):
    result = explored(name, "lose-request", only="SREM", delay_s=delay_s, watch_s=5)
    assert result.exit_code == 1
    assert [finding.tables for finding in result.findings] == [[table]]


@pytest.mark.long
def test_a_provisional_finding_is_watched_after_the_first_round_of_the_other_cases(capsys):
    result = explored("ends_its_hold_late keeps_its_hold", "lose-request", only="SREM", watch_s=5)
    news = re.findall(r"(?m)^(PROVISIONAL|REPAIRED|FOUND) ", capsys.readouterr().out)
    assert news == ["PROVISIONAL", "PROVISIONAL", "REPAIRED", "FOUND"]
    assert [case.validity for case in result.cases] == [Validity.YES, Validity.NO]


@pytest.mark.long
def test_a_finding_says_so_if_the_time_limit_has_shortened_the_wait_for_its_repair():
    result = explored("keeps_its_hold", "lose-request", only="SREM", watch_s=20, time_limit_s=20)
    assert result.exit_code == 1
    assert "of late_watch_s=20 to see whether the application repairs this" in result.findings[0].hint


@pytest.mark.long
def test_a_difference_is_unconfirmed_if_the_time_limit_ends_a_watch_that_the_user_has_lengthened():
    result = explored(
        "ends_its_hold_late", "lose-request", only="SREM", delay_s=60, watch_s=65, time_limit_s=25
    )
    assert result.validity is Validity.UNKNOWN
    assert [trial.finding.tables for trial in result.unconfirmed] == [["db:holds"]]


@pytest.mark.long
@pytest.mark.parametrize(("name", "exit_code"), [("frees_a_failed_hold", 0), ("keeps_a_failed_hold", 1)])
def test_a_retry_that_a_hold_has_refused_is_sent_again_after_the_repair(name, exit_code):
    assert explored(name, only="SADD", delay_s=8, watch_s=10).exit_code == exit_code


@pytest.mark.long
@pytest.mark.parametrize(("name", "exit_code"), [("notes_its_event_last", 0), ("notes_its_event_first", 1)])
def test_a_retry_that_only_the_memory_of_a_service_drops_is_found(name, exit_code):
    assert explored(name, "lose-request", only="SET", watch_s=0, restart=["api"]).exit_code == exit_code


@pytest.mark.slow
def test_a_row_that_only_a_second_run_writes_is_a_finding():
    result = explored("credits_its_own_retry", only="SETNX", watch_s=0)
    assert result.exit_code == 1
    assert [finding.tables for finding in result.findings] == [["db:credit"]]


@pytest.mark.long
def test_jobs_of_different_steps_in_one_queue_are_each_watched():
    result = explored("queues_failed_steps", only="INCRBY|SET", ignore=["steps"])
    assert [finding.tables for finding in result.findings] == [["db:points"]]


@pytest.mark.long
def test_a_watch_that_the_time_limit_cuts_short_is_a_gap():
    result = explored("resends gives_up", delay_s=500, watch_s=600, time_limit_s=20)
    assert verdict(result)[0] == "INCOMPLETE"
    assert any("the watch was cut short" in it for it in result.gaps)


@pytest.mark.long
def test_a_time_limit_keeps_time_for_the_watch(monkeypatch):
    left_s = [1000.0]
    learn = CaseSource.learn

    def learn_and_use_up_the_time(source, plan, made):
        learn(source, plan, made)
        if source.watched_trials:
            left_s[0] = 3.6

    monkeypatch.setattr(Limits, "left_s", property(lambda _: left_s[0]))
    monkeypatch.setattr(CaseSource, "learn", learn_and_use_up_the_time)
    result = explored("resends_with_key plain", time_limit_s=1000)
    assert "watched for late work for 3.5 s (late_watch_s) after 1 trial, each alone" in result.notes
    assert result.stopped == "time_limit_s=1000 was used up"
    assert [case.name for case in result.cases] == ["resends_with_key"]
    assert verdict(result)[0] == "INCOMPLETE"


@pytest.mark.long
def test_only_races_get_the_time_that_the_watch_leaves(monkeypatch):
    monkeypatch.setattr(late_watch.LateWatch, "leaves_time", lambda watch: False)
    result = explored("shrugs shrugs+plain", None, only="", time_limit_s=1000)
    assert {trial.case for trial in result.trials} == {"shrugs+plain"}
    assert result.stopped == "time_limit_s=1000 was used up"


@pytest.mark.long
def test_a_finished_first_round_says_that_it_has_no_faults_at_reads(monkeypatch):
    monkeypatch.setattr(late_watch.LateWatch, "leaves_time", lambda watch: not watch._shared.result.trials)
    result = explored("shrugs", only="db", watch_s=0, time_limit_s=1000)
    assert [trial.point.request for trial in result.trials] == ["SET"]
    assert result.first_round_done
    assert any("faults at reads come in a later round" in note for note in result.notes)
    assert any("GET" in gap for gap in result.gaps)


@pytest.mark.parametrize("text", ["soon", "-1", "nan", "inf"])
def test_a_watch_needs_a_number_of_seconds(text, monkeypatch):
    monkeypatch.setenv(LATE_WATCH_VARIABLE, text)
    with pytest.raises(PlanError, match=f"{LATE_WATCH_VARIABLE}=.*expected a number of seconds"):
        late_watch_s(None)
