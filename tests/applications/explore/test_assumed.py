"""A guess may put a trial last, but does not drop it. tests/truth has wait loops, periodic workers and pushes."""

import contextlib
import functools
import itertools
import time
from collections import Counter
from urllib.request import urlopen

import psycopg
import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import crosswind
from crosswind.applications.explore.faults.later import LaterExchanges
from crosswind.applications.explore.faults.points import Selection
from crosswind.applications.explore.faults.series import LAST_OF_SERIES
from crosswind.applications.explore.races.orders import Orders
from crosswind.applications.explore.running.attempt import Attempt, Plan
from crosswind.applications.explore.search import stopping
from crosswind.applications.explore.search.assumed import LastRound
from crosswind.applications.explore.search.jobs import Jobs
from crosswind.applications.explore.search.options import Options
from crosswind.applications.explore.search.progress import Progress
from crosswind.applications.report import text
from crosswind.applications.results.result import ASSUMED, Exploration, Message, Outcome, Point, Trial
from crosswind.clusters.proxies.gate import script_keys
from crosswind.clusters.proxies.lock_waits import blocked_client
from crosswind.harness.scripted.schedule import Choice
from crosswind.reports.account import Account

pytestmark = pytest.mark.usefixtures("sampled_last_round", "only_the_search")

twins = pytest.mark.parametrize(
    "is_correct", [pytest.param(False, marks=pytest.mark.slow), pytest.param(True, marks=pytest.mark.long)]
)


@pytest.fixture(autouse=True)
def leave_nothing(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def last_round(monkeypatch, failing=(), **options):
    """Run a last round of two kinds after 50 s of other trials. Each trial takes 2 s."""
    clock = type("Clock", (), {"now_s": 0, "monotonic": lambda self: self.now_s})()
    monkeypatch.setattr(stopping, "time", clock)
    result = Exploration("system", "scenario", False, "", 1, False, finished=True)
    taken = []
    result.record(Trial(Point("lose-reply", "api", "db", "GET -> ok")))
    with contextlib.closing(Progress(result)) as progress:
        last = LastRound(result, progress, Options(**{"seed": 1} | options))
        clock.now_s = 50
        for name, nth in itertools.product(("GET", "BEGIN"), range(2, 42)):
            last.add(Plan(Point("lose-reply", "api", "db", name, nth), assumption=name), int(nth < 41))
        while plan := last.take():
            clock.now_s += 2
            taken.append(case := (plan.assumption, plan.point.nth))
            last.learn(plan, Trial(plan.point, Outcome.FAIL if case in failing else Outcome.OK))
        last.close()
    return result, taken


def test_the_sample_gets_a_fifth_of_the_time_and_leaves_no_gap(monkeypatch):
    result, taken = last_round(monkeypatch)
    assert set(taken[:2]) == {("GET", 41), ("BEGIN", 41)}
    assert sorted(Counter(name for name, _ in taken).values()) == [2, 3]
    assert result.complete
    assert "5 of 80 assumed repeats were tried" in text.summary(result)
    assert last_round(monkeypatch)[1] == taken != last_round(monkeypatch, seed=2)[1]
    assert [len(last_round(monkeypatch, assumed=it)[1]) for it in ("all", "none")] == [80, 0]
    with pytest.raises(crosswind.PlanError, match='expected "sample", "all" or "none"'):
        Options(seed=1, assumed=True)


def test_a_refuted_kind_gets_more_time_and_its_rest_is_a_gap(monkeypatch):
    result, taken = last_round(monkeypatch, failing=[("GET", 41)])
    tried = Counter(name for name, _ in taken)
    assert tried["GET"] > 20
    assert tried["BEGIN"] < 4
    assert result.account.count(ASSUMED).missed == 40 - tried["GET"]
    assert "but lose-reply api -> db: GET #41 did not" in result.gaps[0]


@pytest.mark.slow
def test_a_crash_that_a_job_sees_at_its_end_is_raised():
    class Runner:
        def close(self):
            raise crosswind.Crashed("worker exited")

    with pytest.raises(crosswind.Crashed, match="worker exited"), Jobs([Runner()]).running(2, []):
        pass


def connect(app, direct=False):
    url = f"redis://{app.address('db', direct=direct)}"
    return redis.from_url(url, protocol=2, driver_info=None, retry=Retry(NoBackoff(), 0))


def retried(call, *arguments):
    with contextlib.suppress(redis.ConnectionError):
        return call(*arguments)
    return call(*arguments)


def failures(scenario, faults="lose-reply", system=None, **options):
    """Return the names of the trials that failed. A pass must be complete."""
    system = system or {"db": crosswind.Redis("--appendonly", "no")}
    try:
        assert crosswind.explore(system, scenario, faults, watch_s=0.02, **options).complete
    except crosswind.ExplorationFailed as error:
        assert error.result.failures, str(error)
        return [failure.name for failure in error.result.failures]
    return []


@twins
def test_an_earlier_fault_has_used_up_the_only_retry(is_correct):
    spent = set()

    def vote(app, key):
        with connect(app) as db:
            for write in (lambda: db.set("open", 1), lambda: (db.set if is_correct else db.incr)(key, 1)):
                try:
                    write()
                except redis.ConnectionError:
                    if app not in spent:
                        spent.add(app)
                        write()
        assert connect(app, direct=True).get(key) == b"1"

    assert failures(vote) == ([] if is_correct else ["lose-reply client -> db: INCRBY -> ok"])


@pytest.mark.long
@pytest.mark.parametrize("version", ["broken", "correct"])
def test_the_stores_judge_a_trial_after_a_restart(version):
    def vote(app, key):
        urlopen(f"http://{app.address('api')}/votes", b"").close()

    command = ["{python}", "{here}/explored.py", "retries_once", version, "{listen}", "{db}"]
    system = {"db": crosswind.Redis(), "api": crosswind.Program(command, port=8000)}
    found = failures(vote, system=system, judge=True)
    assert found == (["lose-reply api -> db: INCRBY -> ok"] if version == "broken" else [])


@twins
def test_the_second_routine_exchange_of_a_name(is_correct):
    def file_away(app, key):
        with connect(app) as db:
            retried(db.select, 1)
            with contextlib.suppress(redis.ConnectionError):
                retried(db.select, 2) if is_correct else db.select(2)
            with contextlib.suppress(redis.ConnectionError):
                db.set(key, 1)
        assert not connect(app, direct=True).exists(key)

    assert failures(file_away) == ([] if is_correct else ["lose-reply client -> db: SELECT -> ok #2"])


@twins
def test_a_reply_of_the_first_run_and_of_every_fourth(is_correct):
    runs = Counter()

    def log_in(app, key):
        day = runs[app] // 4
        runs[app] = runs[app] + 1
        with connect(app) as db:
            try:
                is_first = db.sadd("days", day)
            except redis.ConnectionError:
                is_first = is_correct or not day
        with connect(app, direct=True) as direct:
            if is_first:
                direct.sadd("greeted", day)
            assert direct.sismember("greeted", day)

    assert failures(log_in) == ([] if is_correct else ["lose-reply client -> db: SADD -> ok in a later run"])
    # A filter sees the line as it is printed.
    with pytest.warns(match="SADD -> ok: left out by `only` or `skip`"):
        crosswind.explore({"db": crosswind.Redis()}, log_in, "lose-reply", skip="ok in a later run")


@twins
def test_a_function_is_stopped_before_its_first_request(is_correct):
    def stamp_twice(app, key):
        clock = itertools.count(1)

        def stamp():
            with connect(app) as db:
                db.zadd(key, {"latest": next(clock)}, gt=is_correct)
                db.get("other")

        app.together(stamp, stamp)
        assert connect(app, direct=True).zscore(key, "latest") == 2

    assert failures(stamp_twice, "race", switches=1) == ([] if is_correct else ["race A:1^ B:2 A:2"])


@pytest.mark.long
def test_race_keeps_the_faults_of_the_first_run_and_their_lines(monkeypatch):
    @functools.cache
    def install(app):
        retried(connect(app).incr, "installed")

    def scenario(app, key):
        install(app)
        app.together(*[lambda: [retried(connect(app).get, it) for it in "ab"]] * 2)
        assert connect(app, direct=True).get("installed") == b"1"

    line = "lose-reply client -> db: INCRBY -> ok in the first run"
    assert failures(scenario, "race,lose-reply", switches=1, only="INCRBY") == [line]
    monkeypatch.setenv("CROSSWIND_TRIAL", line)
    assert failures(scenario, "race,lose-reply") == [line]


@pytest.mark.long
def test_a_function_within_a_transaction_is_not_atomic():
    def scenario(app, key):
        def run(statement, autocommit=True):
            with psycopg.connect(f"postgresql://postgres@{app.address('db')}", autocommit=autocommit) as db:
                return db.execute(statement).rowcount

        run(
            "DROP TABLE IF EXISTS hits; CREATE TABLE hits AS SELECT 0 AS n;"
            " CREATE OR REPLACE FUNCTION make_hit() RETURNS int LANGUAGE plpgsql AS $$ DECLARE old int; BEGIN"
            " SELECT n INTO old FROM hits; PERFORM pg_sleep(0.01); UPDATE hits SET n = old + 1; RETURN NULL; END $$"
        )
        app.together(lambda: run("SELECT make_hit()", False), lambda: run("UPDATE hits SET n = n + 1"))
        assert run("SELECT FROM hits WHERE n = 2")

    assert "&" in failures(scenario, "race", {"db": crosswind.Postgres()})[0]


@pytest.mark.long
def test_a_time_limit_within_the_last_round_leaves_no_gap():
    clusters = set()

    def scenario(app, key):
        clusters.add(app)
        time.sleep(60 * (len(clusters) > 1))
        for name in "ab":
            with contextlib.suppress(redis.ConnectionError):
                connect(app).set(name, 1)

    assert not failures(scenario, time_limit_s=15)
    assert len(clusters) == 2


def updates(*statements):
    return [
        Message(0, "api", "db", "request", "UPDATE bills", at, "postgres", False, None, statement=it)
        for at, it in enumerate(statements)
    ]


def test_a_long_series_is_tried_from_both_ends():
    points = Selection("lose-request", "", "", 5, "").plan([updates(*"x" * 16)] * 2, (), account := Account())
    assert [point.nth for point in points] == [1, 2, 3, 15, 16]
    assert any("repeats=5" in it for it in account.gaps())


@pytest.mark.parametrize("statement", ["SET n = ?", "SET n = n + ?"])
def test_another_statement_under_a_known_name_is_a_gap(statement):
    usual = updates("SET n = ?")
    selection = Selection("lose-request", "", "", 10, "")
    LaterExchanges(usual, [usual] * 2, (), []).join(updates(statement), selection, (), account := Account())
    assert ["another statement" in it for it in account.gaps()] == ([True] if "+" in statement else [])


def test_a_waiting_worker_is_found_behind_nat():
    lines = b"id=3 addr=10.0.0.3:5000 fd=7 flags=N db=0\nid=4 addr=10.0.0.4:5000 fd=8 flags=b db=0\n"
    assert blocked_client(lines, "127.0.0.4:5000") == b"4"
    lines += b"id=5 addr=10.0.0.5:5000 fd=9 flags=b db=0\n"
    assert [blocked_client(lines, it) for it in ("10.0.0.5:5000", "127.0.0.4:5000", "10.0.0.5:500")] == [
        b"5",
        b"",
        b"",
    ]


def test_a_script_uses_the_keys_that_it_declares():
    [request] = redis.Connection().pack_command("EVAL", "local n = 1\r\nreturn n", 2, "a", "b", "value")
    assert script_keys(request) == [b"a", b"b"]
    assert script_keys(request[:25]) == []


def unhurried(kind, version):
    command = ["{python}", "{here}/unhurried.py", kind, version, "{db}"]
    if kind in ("thread", "votes"):
        return {"db": crosswind.Redis(), "api": crosswind.Program([*command, "{listen}"], port=8000)}
    return {"db": crosswind.Redis(), "worker": crosswind.Program(command, ready="ready")}


def reserve(app, key):
    with connect(app) as db:
        db.publish("news", key)
        app.together(lambda: db.hset("stock", mapping={"ordered": key, "reserved": key}))
    assert not connect(app, direct=True).exists("alarm")


@pytest.mark.long
@pytest.mark.parametrize("kind", ["worker", "between-jobs", "thread", "subscriber"])
def test_an_order_waits_for_a_slow_timer(kind):
    [name] = failures(reserve, "race", unhurried(kind, "broken"), switches=1)
    assert ":2 A:1" in name


@pytest.mark.long
def test_a_correct_slow_timer_passes():
    assert not failures(reserve, "race", unhurried("worker", "correct"), switches=1)


@pytest.mark.long
@pytest.mark.parametrize("table", ["stock", "other"])
@pytest.mark.filterwarnings("ignore::crosswind.IncompleteExploration")
def test_a_rare_timer_is_a_gap_if_it_uses_the_same_data(table):
    def scenario(app, key):
        app.together(*[lambda: [connect(app).hset(table, it, 1) for it in "ab"]] * 2)

    gaps = crosswind.explore(unhurried("rare", "broken"), scenario, "race", switches=1).gaps
    assert ["let its timer fire more often" in it for it in gaps] == ([True] if table == "stock" else [])


@pytest.mark.long
@pytest.mark.parametrize("version", ["broken", "correct"])
def test_only_one_call_on_a_link_has_a_timeout(version):
    def vote(app, key):
        urlopen(f"http://{app.address('api')}/votes", b"").close()

    found = failures(vote, "hang", unhurried("votes", version), judge=True, late_s=2)
    assert found == (["hang api -> db: INCRBY -> ok"] if version == "broken" else [])


@pytest.mark.slow
@pytest.mark.parametrize("checks_memory", [False, True])
def test_a_race_of_the_first_run_is_a_gap(checks_memory):
    ready = set()

    def scenario(app, key):
        def salt():
            with connect(app) as db:
                if not (app in ready if checks_memory else db.exists("salt")):
                    db.set("salt", crosswind.new_key())
                    ready.add(app)
                db.incr(key)  # with one request each, the actors could not overlap
                return db.get("salt")

        assert len(set(app.together(salt, salt))) == 1

    with pytest.warns(crosswind.IncompleteExploration):
        [gap] = crosswind.explore({"db": crosswind.Redis()}, scenario, "race", switches=1, watch_s=0.02).gaps
    assert "only the first run had SET" in gap


@pytest.mark.long
@pytest.mark.parametrize("lock", ["", "FOR UPDATE"])
def test_a_trigger_makes_a_plain_write_read(lock):
    def scenario(app, key):
        def run(statement):
            with psycopg.connect(f"postgresql://postgres@{app.address('db')}", autocommit=True) as db:
                return db.execute(statement).rowcount

        run(
            "DROP TABLE IF EXISTS hits, total; CREATE TABLE hits (n int); CREATE TABLE total AS SELECT 0 AS n;"
            " CREATE OR REPLACE FUNCTION tally() RETURNS trigger LANGUAGE plpgsql AS $$ DECLARE was int; BEGIN"
            f" SELECT n INTO was FROM total {lock}; PERFORM pg_sleep(0.02); UPDATE total SET n = was + 1; RETURN NULL;"
            " END $$; CREATE TRIGGER tally AFTER INSERT ON hits EXECUTE FUNCTION tally()"
        )
        app.together(*[lambda: [run("INSERT INTO hits VALUES (1)"), run("SELECT FROM total")]] * 2)
        assert run("SELECT FROM total WHERE n = 2")

    found = failures(scenario, "race", {"db": crosswind.Postgres(fsync="off")}, switches=1)
    assert ["&" in it for it in found] == ([] if lock else [True])


@twins
@pytest.mark.filterwarnings("ignore::crosswind.IncompleteExploration")
def test_the_last_call_of_a_wait_loop_that_may_write(is_correct):
    lengths = itertools.cycle([4, 7, 5])
    verb = "SET" if is_correct else "INCRBY"
    script = (
        "if redis.call('DECR', 'left') > 0 then return 'pending' end"
        f" redis.call('{verb}', KEYS[1], 1) return 'cleared'"
    )

    def top_up(app, key):
        with connect(app) as db, connect(app, direct=True) as direct:
            direct.set("left", next(lengths))
            while retried(db.eval, script, 1, key) == b"pending":
                pass
            assert direct.get(key) == b"1"

    try:
        result = crosswind.explore(
            {"db": crosswind.Redis()}, top_up, "lose-reply", only="new answer", watch_s=0.02
        )
    except crosswind.ExplorationFailed as error:
        result = error.result
    assert [trial.outcome for trial in result.trials] == [Outcome.OK if is_correct else Outcome.FAIL]


def loop(length, **facts):
    return [
        Message(0, "api", "jobs", side, label, at, "http", False, None, **facts)
        for at in range(length)
        for side, label in (("request", "GET /job"), ("reply", "GET /job -> 200"))
    ]


def test_a_loop_that_trials_show_to_be_longer_goes_to_the_last_round():
    later = LaterExchanges(loop(3), [loop(3), loop(4)], (), assumed := [])
    for length, ends in ((4, []), (6, [6]), (5, [6])):
        later.note(
            Point("lose-reply", "api", "jobs", "GET /job"), Attempt(Trial(None), next_run=loop(length))
        )
        later.plan_longer_loops(Selection("lose-reply", "", "", 10, ""), ())
        assert [it.point.nth for it in assumed if it.rank == LAST_OF_SERIES] == ends


@pytest.mark.parametrize(("polls", "last"), [((), 9), ([("api", "jobs", "reply", "GET /job -> 200")], 7)])
def test_a_wait_that_gives_up_is_tried_at_its_highest_number(polls, last):
    runs = [loop(2) + loop(it, is_repeat=True)[4:] for it in (7, 9)]
    Selection("lose-reply", "", "", 10, "").plan(runs, (), Account(), (), polls, assumed := [])
    assert [it.point.nth for it in assumed if it.rank == LAST_OF_SERIES] == [last]


def test_a_worker_gets_a_second_round_in_the_last_round():
    orders = Orders(1, Account())
    steps = [Choice("A", ("A",), ""), Choice("w", ("w",), ""), Choice("A", ("A",), "", resting="w")]
    orders.tried(orders.take(), steps)
    assert not orders
    assert list(map(str, orders.assumed)) == ["A:1 w:2"]


@pytest.mark.long
def test_a_worker_acts_on_what_two_rounds_have_seen():
    def scenario(app, key):
        with connect(app) as db:
            app.together(lambda: [db.set("draft", key), db.delete("draft")])
            assert not db.exists("alarm")

    [name] = failures(scenario, "race", unhurried("between-polls", "correct"), switches=1, assumed="all")
    assert "worker:3" in name


@pytest.mark.long
@pytest.mark.parametrize("version", ["broken", "correct"])
@pytest.mark.filterwarnings("ignore::crosswind.IncompleteExploration")
def test_a_timer_between_polls_is_a_gap_and_work_at_the_start_is_none(version):
    def scenario(app, key):
        with connect(app) as db:
            app.together(lambda: [db.hset("stock", "seen", key), db.set("seen", key)], lambda: db.get("seen"))

    gaps = crosswind.explore(unhurried("between-polls", version), scenario, "race", switches=1).gaps
    assert any("HGET" in it for it in gaps) if version == "broken" else not gaps


@pytest.mark.long
def test_an_order_waits_for_a_timer_whose_conflict_is_hidden():
    def scenario(app, key):
        with connect(app) as db:
            db.hset("next", mapping={"ordered": key, "reserved": key})
            app.together(lambda: db.rename("next", "stock"))
            assert not db.exists("alarm")

    [name] = failures(scenario, "race", unhurried("worker", "broken"), switches=1)
    assert ":2 A:1" in name
