"""Which statements, frames and remedies a failure shows."""

import json
from dataclasses import replace

import pytest

from crosswind.applications.explore.lines.places import Places
from crosswind.applications.report.finding_text import entry_lines
from crosswind.applications.results import excerpt, remedies
from crosswind.applications.results.causes import by_cause
from crosswind.applications.results.finding import Evidence, Finding, Part, Rule
from crosswind.applications.results.rank import ranking_of
from crosswind.applications.results.result import Message, Trial
from crosswind.applications.results.table_use import TableUse
from crosswind.clusters.proxies.exchanges.sql import statement_names
from crosswind.harness.scripted.order import RaceStep

READ = "SELECT n FROM t"
INSERT = "INSERT INTO t VALUES (?)"
COMMIT = "COMMIT of INSERT t"
SET = "UPDATE t SET n = ?"
ADD = "UPDATE t SET n = n - ?"
UPSERT = f"{INSERT} ON CONFLICT (id) DO UPDATE SET n = EXCLUDED.n"
DRIVER = ["/v/site-packages/psycopg/cursor.py", 9, "execute", "wait()"]


def trial_of(rule, *rows, stacks=(), case="pay"):
    """Return a trial of rows such as "A SELECT n FROM t". A row that ends with ! has lost its reply."""
    trial = Trial(None, finding=Finding(Rule(rule), case, f"{case} is wrong", ["t"], trials=["one"]))
    for number, row in enumerate(rows):
        actor, text = row.rstrip("!").split(" ", 1)
        name = text if text == COMMIT else statement_names(text.encode())[0]
        protocol = "redis" if name == "LPUSH" else "postgres"
        fault = "lose-reply" if "!" in row else None
        more = {"statement": text, "stack": json.dumps(stacks[number]) if stacks else ""}
        trial.messages.append(
            Message(0, "api", protocol, "reply", f"{name} -> ok", number, protocol, False, fault, **more)
        )
        if rule == "serial":
            trial.steps.append(RaceStep(actor, name, exchange=number))
    return trial


def causes_of(trials):
    """Return the causes of {the name of a case: its trial}."""
    findings = [trial.finding for trial in trials.values()]
    return by_cause(
        findings, lambda finding: trials[finding.subject], lambda finding: ranking_of(finding, TableUse())
    )


def subjects_by_cause(trials):
    return [[finding.subject for finding in cause.findings] for cause in causes_of(trials)]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("remedy", "rule", "rows"),
    [
        (remedies.CHECK_THEN_WRITE, "serial", [f"A {READ}", f"B {READ}", f"B {INSERT}", f"A {INSERT}"]),
        ("", "serial", [f"A {READ}", f"A {INSERT}", f"B {READ}", f"B {INSERT}"]),
        (
            remedies.CHECK_THEN_WRITE,
            "serial",
            [f"A {READ}", f"B {INSERT}", f"B {SET}", f"A {INSERT}", f"A {SET}"],
        ),
        (remedies.OVERWRITE, "serial", [f"A {READ}", f"B {UPSERT}", f"A {UPSERT}"]),
        (remedies.OVERWRITE, "serial", [f"A {READ}", f"B {SET}", f"A {SET}"]),
        (remedies.STALE_CHECK, "serial", [f"A {READ}", f"B {ADD}", f"A {ADD}"]),
        ("", "serial", [f"A {READ} FOR UPDATE", f"B {SET}", f"A {SET}"]),
        (remedies.RETRY, "acknowledged", [f"A {INSERT}", f"A {COMMIT}!", f"A {INSERT}", f"A {COMMIT}"]),
        ("", "acknowledged", [f"A {INSERT}!", f"A {SET}"]),
        (remedies.TWO_COMMITS, "atomic", [f"A {INSERT}", f"A {COMMIT}", f"A {SET}!"]),
        (remedies.TWO_SERVERS, "atomic", [f"A {INSERT}", f"A {COMMIT}", "A LPUSH ?!"]),
        (remedies.EARLY_JOB, "serial", [f"A {INSERT}", "A LPUSH ?", f"worker {READ}", f"A {COMMIT}"]),
        ("", "serial", [f"A {INSERT}", f"A {COMMIT}", "A LPUSH ?", f"worker {READ}"]),
    ],
)
def test_a_remedy_needs_its_pattern_and_other_reads_are_folded(remedy, rule, rows):
    noise = ["A SELECT x FROM options"] * 20
    assert remedies.cause_of(trial_of(rule, *rows))[0] == remedy
    noisy = trial_of(rule, *noise, *rows, *noise)
    assert remedies.cause_of(noisy)[0] == remedy
    assert {it.table for it in excerpt.excerpt_of(noisy)} <= {"t", "?"}


def test_findings_with_one_retried_statement_share_an_entry_and_keep_their_names():
    sent = {"a": INSERT, "b": ADD, "c": INSERT}
    trials = {case: trial_of("acknowledged", f"A {it}!", f"A {it}", case=case) for case, it in sent.items()}
    assert subjects_by_cause(trials) == [["a", "c"], ["b"]]
    lines = entry_lines(causes_of(trials), lambda finding: trials[finding.subject])
    names = [line.split()[1] for line in lines if "Name:" in line]
    assert names == [f"acknowledged:{case}:t" for case in "acb"]


@pytest.mark.parametrize(("wrong_table", "remedy"), [("t", ""), ("app_sessions", remedies.OVERWRITE)])
def test_the_race_of_a_session_explains_only_a_wrong_session(wrong_table, remedy):
    save = "UPDATE app_sessions SET data = ?"
    trial = trial_of("serial", "A SELECT data FROM app_sessions", f"B {save}", f"A {save}")
    trial.finding.tables = [wrong_table]
    assert remedies.cause_of(trial)[0] == remedy


CACHE_RACE = [
    "A SELECT value FROM objectcache",
    "B SELECT value FROM objectcache",
    "B UPDATE objectcache SET value = ?",
    "A UPDATE objectcache SET value = ?",
]


def test_the_race_of_a_cache_does_not_explain_other_wrong_data():
    trial = trial_of("serial", f"B {INSERT}", f"A {INSERT}", *CACHE_RACE)
    assert excerpt.conflict_in(trial, excerpt.statements_of(trial)) is None
    shown = [(statement.actor, statement.text) for statement in excerpt.excerpt_of(trial)]
    assert shown[:2] == [("B", INSERT), ("A", INSERT)]


def test_many_writes_to_a_cache_do_not_hide_the_stale_read_of_the_wrong_data():
    trial = trial_of("serial", *CACHE_RACE * 26, f"A {READ}", f"B {INSERT}", f"A {INSERT}")
    assert [statement.text for statement in excerpt.excerpt_of(trial)] == [READ, INSERT, INSERT]


def race_with_duplicate_key(case="pay", outcome="duplicate key"):
    trial = trial_of("serial", f"A {READ}", f"B {READ}", f"B {INSERT}", f"A {INSERT}", case=case)
    trial.finding = Finding(Rule.SERIAL, case, "", ["error"], trials=["one"])
    trial.messages[-1] = replace(trial.messages[-1], server_error=outcome)
    return trial


@pytest.mark.parametrize(
    ("outcome", "remedy"),
    [
        ("duplicate key", remedies.DUPLICATE_KEY),
        ("foreign key violation", remedies.BROKEN_CONSTRAINT),
        ("", remedies.CHECK_THEN_WRITE),
    ],
)
def test_a_constraint_that_has_stopped_the_write_is_not_recommended(outcome, remedy):
    assert remedies.cause_of(race_with_duplicate_key(outcome=outcome))[0] == remedy


def test_a_constraint_does_not_excuse_the_work_beside_it():
    trial = race_with_duplicate_key()
    name = "serial:pay:credits"
    trial.finding.parts.append(Part(name, "credits:doubled", "", evidence=Evidence("credits", "postgres")))
    assert remedies.cause_of(trial)[0] == remedies.WORK_BESIDE_CONSTRAINT


def test_an_insert_that_ignores_conflicts_has_its_index_already():
    insert = f"{INSERT} ON CONFLICT DO NOTHING"
    trial = trial_of("serial", f"A {READ}", f"B {READ}", f"B {insert}", f"A {insert}")
    assert remedies.cause_of(trial)[0] == remedies.WORK_BESIDE_CONSTRAINT

    trial.finding.parts.append(Part("serial:pay:t", "t:extra", "the index has let both rows in"))
    assert remedies.cause_of(trial)[0] == remedies.CHECK_THEN_WRITE


def test_a_retry_that_a_key_has_rejected_needs_no_key():
    trial = trial_of("acknowledged", f"A {INSERT}!", f"A {INSERT}")
    trial.messages[-1] = replace(trial.messages[-1], server_error="duplicate key")
    assert remedies.cause_of(trial)[0] != remedies.RETRY


def test_the_errors_of_one_constraint_are_one_cause():
    trials = {case: race_with_duplicate_key(case) for case in ("a+a", "a+b")}
    [cause] = causes_of(trials)
    assert cause.reason == "a constraint of `t` stopped the write, so the data is right"


def test_races_at_different_statements_stay_apart():
    writes = {"a+a": SET, "b+b": INSERT, "a+c": SET}
    trials = {
        case: trial_of("serial", f"A {READ}", f"B {write}", f"A {write}", case=case)
        for case, write in writes.items()
    }
    assert subjects_by_cause(trials) == [["a+a", "a+c"], ["b+b"]]


@pytest.fixture
def places(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("api/views.py", "api/twice.py", "worker/twice.py", "src/org/shop/Pay.java"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text("one\ntwo\nthree\n")

    def places(*sent):
        trial = trial_of("atomic", *(f"A {it[0]}" for it in sent), stacks=[it[1:] for it in sent])
        found = Places(tmp_path)
        return [found.with_place(it).where for it in found.with_stacks(trial)]

    return places


@pytest.mark.parametrize(
    ("file", "code", "shown"),
    [
        ("/app/views.py", "two", "api/views.py"),
        ("/app/views.py", "of an older image", "/app/views.py"),
        ("/app/twice.py", "two", "/app/twice.py"),
        ("/srv/worker/twice.py", "two", "worker/twice.py"),
        ("/v/site-packages/api/views.py", "two", "api/views.py"),
        ("/v/site-packages/wiki/views.py", "two", "wiki/views.py"),
        ("org/shop/Pay.java", "", "src/org/shop/Pay.java"),
        ("org/springframework/samples/Pet.java", "", "org/springframework/samples/Pet.java"),
        ("org/other/Pay.java", "", "org/other/Pay.java"),
    ],
)
def test_a_frame_becomes_a_file_of_the_project_only_if_that_is_certain(places, file, code, shown):
    assert places([READ, DRIVER, [file, 2, "f", code]]) == [f"{shown}:2 in f"]


def test_a_function_that_passes_statements_on_gives_way_to_its_callers(places):
    helper, first, second = (
        ["/app/views.py", at, "", it] for at, it in enumerate(["one", "two", "three"], 1)
    )
    assert places([READ, helper, first], [SET, helper, second]) == ["api/views.py:2", "api/views.py:3"]
    assert places([READ, helper, first], [READ, helper, second]) == ["api/views.py:1"] * 2


def test_the_line_that_started_the_server_is_not_blamed(places):
    server = ["/usr/lib/python3.11/socketserver.py", 7, "serve_forever", "handle()"]
    assert places([SET, DRIVER, server, ["/app/views.py", 3, "<module>", "three"]]) == ["line unknown"]


def test_nothing_is_said_about_the_line_of_a_commit(places):
    frame = ["/app/views.py", 3, "", "three"]
    assert places([SET, frame], [COMMIT, frame]) == ["api/views.py:3", ""]


def shown_frames(folder, stacks, case="pay"):
    """Return the frames that are shown for the last of some stacks. Each is a text such as "db.py:1 views.py:7"."""
    raw_stacks = [
        [[file, int(line), "", ""] for file, line in (frame.split(":") for frame in stack.split())]
        for stack in stacks
    ]
    rows = [f"A UPDATE t SET column_{'x' * number} = ?" for number in range(len(stacks))]
    trial = trial_of("atomic", *rows[:-1], f"{rows[-1]}!", stacks=raw_stacks, case=case)
    places = Places(folder)
    statement = places.with_place(places.with_stacks(trial)[-1])
    return " ".join(map(str, (statement.place, *statement.callers)))


@pytest.fixture
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("db.py", "models.py", "views.py", "web.py", "index.php"):
        (tmp_path / name).write_text("code\n" * 20)
    return tmp_path


@pytest.mark.parametrize(
    ("stacks", "shown"),
    [
        pytest.param(
            ["db.py:1 db.py:2 views.py:1", "db.py:1 db.py:2 views.py:2"], "views.py:2", id="two helpers"
        ),
        pytest.param(
            ["db.py:1 db.py:2 views.py:1", "db.py:1 db.py:2 views.py:2", "db.py:1 db.py:3 views.py:3"],
            "views.py:3",
            id="a method of the database class that has one caller",
        ),
        pytest.param(
            ["views.py:1 web.py:1", "views.py:2 web.py:1", "views.py:3 web.py:1"],
            "views.py:3 web.py:1",
            id="one file has all statements",
        ),
        pytest.param(
            [f"views.py:9 views.py:{line} web.py:1" for line in (1, 2, 3)],
            "views.py:3 web.py:1",
            id="one file has the helper and its callers",
        ),
        pytest.param(
            ["models.py:1 views.py:1", "models.py:1"], "models.py:1", id="a stack that is cut short"
        ),
        pytest.param(
            ["models.py:1 models.py:2 views.py:1 web.py:1"],
            "models.py:1 models.py:2 views.py:1",
            id="up to three",
        ),
        pytest.param(
            ["example.com/trace@v1.2.0/conn.go:5 shop/store/orders.go:7 example.com/mux@v2.0.0/mux.go:9"],
            "shop/store/orders.go:7",
            id="a Go dependency",
        ),
        pytest.param(
            [f"shop/driver/wrap.go:5 shop/store/orders.go:{line}" for line in (7, 8)],
            "shop/store/orders.go:8",
            id="a wrapper in an installed application",
        ),
        pytest.param(
            [f"/opt/wiki/Page.php:{line} index.php:1" for line in range(1, 10)],
            "/opt/wiki/Page.php:9 index.php:1",
            id="the project only starts the application",
        ),
    ],
)
def test_the_line_is_where_the_application_decides(project, stacks, shown):
    assert shown_frames(project, stacks) == shown


def test_a_caller_of_all_requests_is_left_out(project):
    stacks = ["models.py:1 views.py:1 web.py:1", "models.py:2 views.py:2 web.py:1"]
    assert shown_frames(project, stacks, case="pay+refund") == "models.py:2 views.py:2"


def test_the_check_of_a_random_id_does_not_push_out_that_of_the_name():
    checks = ["SELECT 1 FROM t WHERE name = ?", "SELECT 1 FROM t WHERE uuid = ?"]
    rows = [f"{actor} {check}" for actor in "AB" for check in checks]
    trial = trial_of("serial", *rows, f"B {INSERT}", f"A {INSERT}")
    trial.messages[:4] = [replace(message, label="SELECT t -> empty") for message in trial.messages[:4]]
    assert {statement.text for statement in excerpt.excerpt_of(trial)} == {*checks, INSERT}


def test_a_wrong_reply_is_explained_by_the_data_that_differs_with_it():
    cache_read = "SELECT v FROM cache"
    cache_write = "UPDATE cache SET v = ?"
    rows = [f"{actor} {text}" for text in (cache_read, cache_write, READ, SET) for actor in "AB"]
    trial = trial_of("serial", *rows)
    trial.finding.tables = ["replies"]
    trial.finding.parts.append(Part("serial:pay:t", "t:different", "", evidence=Evidence("t", "postgres")))
    assert {statement.text for statement in excerpt.excerpt_of(trial)} == {READ, SET}


def test_the_line_to_change_is_not_that_of_a_cache():
    trial = trial_of("serial", f"A {READ}", f"B {SET}", "A UPDATE cache SET v = ?")
    _, (first, _) = remedies.cause_of(trial)
    assert first.text == READ
