"""Which statements, frames and remedies a failure shows."""

import json

import pytest

from crosswind.clusters.proxies.exchanges.sql import statement_names
from crosswind.harness.explore.lines.places import Places
from crosswind.reports.exploration import excerpt
from crosswind.reports.exploration.finding import Finding, Rule
from crosswind.reports.exploration.finding_text import by_cause, entry_lines
from crosswind.reports.exploration.order import RaceStep
from crosswind.reports.exploration.result import Message, Trial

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


@pytest.mark.parametrize(
    ("remedy", "rule", "rows"),
    [
        (excerpt.CHECK_THEN_WRITE, "serial", [f"A {READ}", f"B {READ}", f"B {INSERT}", f"A {INSERT}"]),
        ("", "serial", [f"A {READ}", f"A {INSERT}", f"B {READ}", f"B {INSERT}"]),
        (
            excerpt.CHECK_THEN_WRITE,
            "serial",
            [f"A {READ}", f"B {INSERT}", f"B {SET}", f"A {INSERT}", f"A {SET}"],
        ),
        (excerpt.OVERWRITE, "serial", [f"A {READ}", f"B {UPSERT}", f"A {UPSERT}"]),
        (excerpt.OVERWRITE, "serial", [f"A {READ}", f"B {SET}", f"A {SET}"]),
        (excerpt.STALE_CHECK, "serial", [f"A {READ}", f"B {ADD}", f"A {ADD}"]),
        ("", "serial", [f"A {READ} FOR UPDATE", f"B {SET}", f"A {SET}"]),
        (excerpt.RETRY, "acknowledged", [f"A {INSERT}", f"A {COMMIT}!", f"A {INSERT}", f"A {COMMIT}"]),
        ("", "acknowledged", [f"A {INSERT}!", f"A {SET}"]),
        (excerpt.TWO_COMMITS, "atomic", [f"A {INSERT}", f"A {COMMIT}", f"A {SET}!"]),
        (excerpt.TWO_SERVERS, "atomic", [f"A {INSERT}", f"A {COMMIT}", "A LPUSH ?!"]),
        (excerpt.EARLY_JOB, "serial", [f"A {INSERT}", "A LPUSH ?", f"worker {READ}", f"A {COMMIT}"]),
        ("", "serial", [f"A {INSERT}", f"A {COMMIT}", "A LPUSH ?", f"worker {READ}"]),
    ],
)
def test_a_remedy_needs_its_pattern_and_other_reads_are_folded(remedy, rule, rows):
    noise = ["A SELECT x FROM options"] * 20
    assert excerpt.cause_of(trial_of(rule, *rows))[0] == remedy
    noisy = trial_of(rule, *noise, *rows, *noise)
    assert excerpt.cause_of(noisy)[0] == remedy
    assert {it.table for it in excerpt.excerpt_of(noisy)} <= {"t", "?"}


def test_findings_with_one_retried_statement_share_an_entry_and_keep_their_names():
    sent = {"a": INSERT, "b": ADD, "c": INSERT}
    trials = {case: trial_of("acknowledged", f"A {it}!", f"A {it}", case=case) for case, it in sent.items()}
    given = [trial.finding for trial in trials.values()], lambda it: trials[it.subject]
    assert [[it.subject for it in group] for group in by_cause(*given)] == [["a", "c"], ["b"]]
    names = [it.split()[1] for it in entry_lines(*given) if "Name:" in it]
    assert names == [f"acknowledged:{it}:t" for it in "acb"]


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


def test_the_line_that_started_the_server_is_not_blamed_for_a_commit(places):
    server = ["/usr/lib/python3.11/socketserver.py", 7, "serve_forever", "handle()"]
    assert places([COMMIT, DRIVER, server, ["/app/views.py", 3, "<module>", "three"]]) == ["line unknown"]
