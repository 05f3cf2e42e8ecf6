"""Races on real servers, each with its correct twin."""

import asyncio
import contextlib
import functools
import itertools
import threading
import time
from urllib.request import urlopen

import grpc
import psycopg
import pymysql
import pytest
import redis
import redis.asyncio
from redis.backoff import NoBackoff
from redis.retry import Retry

import crosswind
from crosswind import ExplorationFailed, IncompleteExploration, PlanError, Validity
from crosswind.applications.report import text

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("sampled_last_round", "only_the_search")]
CONNECTIONS = []


def long(*values):
    return pytest.param(*values, marks=pytest.mark.long)


@pytest.fixture(scope="module")
def servers():
    with crosswind.start(db=crosswind.Postgres(fsync="off"), kv=crosswind.Redis("--appendonly", "no")) as app:
        sql(app, "setup").execute("CREATE TABLE counts (key text PRIMARY KEY, n int DEFAULT 0)")
        yield {name: crosswind.External(app.address(name, direct=True)) for name in app.names}


@pytest.fixture(autouse=True)
def leave_nothing(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    yield
    while CONNECTIONS:
        CONNECTIONS.pop().close()


@functools.cache
def sql(app, who):
    CONNECTIONS.append(
        psycopg.connect(f"postgresql://postgres@{app.address('db')}/postgres", autocommit=True)
    )
    return CONNECTIONS[-1]


def db(app):
    return sql(app, threading.get_ident())


@functools.cache
def kv(app):
    return redis.Redis.from_url(f"redis://{app.address('kv')}")


def explored(system, scenario, faults="race", **options):
    try:
        return crosswind.explore(system, scenario, faults, watch_s=0.01, **options)
    except ExplorationFailed as failure:
        print(failure)
        return failure.result


def coupon(app, key, lock=""):
    db(app).execute("INSERT INTO counts VALUES (%s)", [key])

    def redeem():
        with db(app).transaction():
            if db(app).execute(f"SELECT n FROM counts WHERE key = %s {lock}", [key]).fetchone()[0]:
                return "no"
            db(app).execute("UPDATE counts SET n = n + 1 WHERE key = %s", [key])
        return "yes"

    assert sorted(app.together(redeem, redeem)) == ["no", "yes"]


def test_a_coupon_is_redeemed_twice_and_the_printed_test_pins_it(servers, monkeypatch):
    result = explored(servers, coupon)
    [failure] = result.failures
    assert (len(result.trials), failure.switches, failure.order) == (2, 1, "A:1 B:3 A:2")
    assert "<- switch" in text.summary(result)
    page = result.report.read_text()
    assert "A passing order" in page
    assert "UPDATE counts" in page

    names = {"crosswind": crosswind, "system": servers, "scenario": coupon, "coupon": coupon}
    exec(text.scripted_test(result, failure), names)
    with pytest.raises(AssertionError, match="yes"):
        names["test_race"]()
    names["scenario"] = names["coupon"] = functools.partial(coupon, lock="FOR UPDATE")
    names["test_race"]()

    monkeypatch.setenv("CROSSWIND_TRIAL", failure.name)
    assert [trial.order for trial in explored(servers, coupon).trials] == [failure.order]


def test_a_row_lock_is_known_and_not_guessed(servers):
    result = explored(servers, functools.partial(coupon, lock="FOR UPDATE"))
    assert (result.validity, result.complete, result.bound) == (Validity.YES, True, 2)
    assert "orders of up to 2 forced switches" in text.headline(result)


@pytest.mark.parametrize("watches", [False, True])
def test_a_stale_cache(servers, watches):
    def scenario(app, key):
        db(app).execute("INSERT INTO counts VALUES (%s)", [key])

        def read():
            with kv(app).pipeline() as fill:
                if watches:
                    fill.watch(f"{key}:version")
                    fill.multi()
                fill.set(key, db(app).execute("SELECT n FROM counts WHERE key = %s", [key]).fetchone()[0])
                try:
                    fill.execute()
                except redis.WatchError:
                    return

        def write():
            db(app).execute("UPDATE counts SET n = 1 WHERE key = %s", [key])
            kv(app).pipeline().incr(f"{key}:version").delete(key).execute()

        app.together(read, write)
        assert kv(app).get(key) in (None, b"1")

    result = explored(servers, scenario)
    assert result.validity is (Validity.YES if watches else Validity.NO)
    assert result.complete or not watches


def add(app, key):
    kv(app).set(key, int(kv(app).get(key) or 0) + 1)


def program(*arguments, **options):
    return crosswind.Program(["{python}", "{here}/racing.py", *arguments], **options)


@pytest.mark.parametrize("is_early", [True, False])
@pytest.mark.parametrize(("kind", "count"), [("waits", 1), long("waits", 2), ("pauses", 1), ("polls", 1)])
def test_a_job_that_runs_before_its_data_is_there(servers, kind, count, is_early):
    def scenario(app, key):
        def sign_up():
            steps = [lambda: kv(app).lpush(kind, key), lambda: kv(app).set(key, "ann")]
            for step in steps if is_early else reversed(steps):
                step()

        app.together(sign_up)
        assert kv(app).get(f"{key}:mail") == b"ann"

    worker = program(kind, "{kv}", ready="ready", count=count)
    result = explored({"kv": servers["kv"], "worker": worker}, scenario)
    assert result.validity is (Validity.NO if is_early else Validity.YES)
    assert not result.baseline.error
    assert result.complete or is_early or kind == "polls"


@pytest.mark.filterwarnings("ignore::crosswind.IncompleteExploration")
@pytest.mark.parametrize("looks_at", ["other", "tidied"])
def test_a_step_that_comes_once_is_a_gap_only_if_it_conflicts(servers, looks_at):
    def scenario(app, key):
        app.together(lambda: (kv(app).set(key, "ann"), kv(app).lpush("tidies", key), kv(app).get(looks_at)))
        assert kv(app).get(f"{key}:mail") == b"ann"

    result = explored({"kv": servers["kv"], "worker": program("tidies", "{kv}", ready="ready")}, scenario)
    assert (result.validity, result.bound, result.complete) == (Validity.YES, 2, looks_at == "other")
    assert "of worker did not come again" in text.summary(result)


def run_printed(source, system, scenario):
    names = {"crosswind": crosswind, "system": system, "scenario": scenario}
    exec(source, names)
    names["test_race"]()


def test_the_printed_test_does_not_pass_if_other_requests_take_a_workers_turn(servers):
    def scenario(app, key):
        app.together(lambda: (kv(app).lpush("early", key), kv(app).set(key, "ann")))
        assert kv(app).get(f"{key}:mail") == b"ann"

    def system(**env):
        return {"kv": servers["kv"], "worker": program("early", "{kv}", ready="ready", env=env)}

    result = explored(system(), scenario)
    source = text.scripted_test(result, result.failures[0])
    # The order alone misses the bug.
    run_printed(source.replace(", steps=steps", ""), system(BEATS="yes"), scenario)
    with pytest.raises(crosswind.NoEffect, match=r"`worker -> kv: INCRBY`, but .* `worker -> kv: GET`"):
        run_printed(source, system(BEATS="yes"), scenario)
    with pytest.raises(AssertionError, match="nobody"):
        run_printed(source, system(), scenario)


def test_a_fix_that_changes_the_steps_gets_new_ones_that_still_catch_the_bug(servers):
    def scenario(app, key, visit=add):
        app.together(lambda: visit(app, key), lambda: visit(app, key))
        assert kv(app).get(key) == b"2", "a visit is lost"

    fixed = functools.partial(scenario, visit=lambda app, key: kv(app).incr(key))
    result = explored(servers, scenario)
    source = text.scripted_test(result, result.failures[0])
    with pytest.raises(crosswind.NoEffect, match="If your fix has changed them") as refusal:
        run_printed(source, servers, fixed)

    assert not explored(servers, fixed).failures
    new_steps = str(refusal.value).partition("steps = ")[2]
    source = source.replace("steps=steps", f"steps={new_steps}")
    run_printed(source, servers, fixed)
    with pytest.raises(AssertionError, match="a visit is lost"):
        run_printed(source, servers, scenario)


def test_a_worker_that_goes_on_after_it_seemed_idle_is_a_doubt(servers):
    worker = program("dawdles", "{kv}", ready="ready")
    with crosswind.start(kv=servers["kv"], worker=worker) as app, app.in_order() as order:
        app.together(lambda: kv(app).lpush("dawdles", "job"))
        app.eventually(lambda: kv(app).get("job:mail"))
    assert "worker went on after `together`" in " ".join(order.trace.doubts)


@pytest.mark.filterwarnings("ignore::crosswind.IncompleteExploration")
@pytest.mark.parametrize("how", ["plain", "mutex"])
def test_steps_behind_two_services_belong_to_their_callers(servers, how):
    def scenario(app, key):
        def call():
            urlopen(f"http://{app.address('front')}/{how}/{key}").read()

        app.together(call, call)
        assert kv(app).get(key) == b"2"

    listen = "{listen.host}", "{listen.port}"
    roles = {
        "back": program("back", "{kv}", *listen, port=8001),
        "front": program("front", "{back}", *listen, port=8002),
    }
    result = explored({"kv": servers["kv"], **roles}, scenario, switches=1)
    if how == "plain":
        assert [step.link for step in result.failures[0].steps[:3]] == [
            "client -> front",
            "front -> back",
            "back -> kv",
        ]
        assert result.failures[0].order == "A:3 B:4 A:1"
    else:
        assert (result.validity, result.complete) == (Validity.YES, False)
        assert "cannot see" in result.gaps[0]


@pytest.mark.filterwarnings("ignore::crosswind.IncompleteExploration")
@pytest.mark.parametrize("shares_key", [True, False])
def test_functions_on_one_connection_race_and_are_a_gap(servers, shares_key):
    channel = functools.cache(grpc.insecure_channel)

    def scenario(app, key):
        get, put = map(channel(str(app.address("api"))).unary_unary, ["/Counts/Get", "/Counts/Put"])
        keys = [f"{key}:{0 if shares_key else it}".encode() for it in range(2)]
        app.together(*(lambda it=it: put(b"%b %d" % (it, int(get(it)) + 1)) for it in keys))
        assert sum(int(get(it)) for it in set(keys)) == 2

    api = program("grpc", "{kv}", "{listen.host}", "{listen.port}", port=8001)
    result = explored({"kv": servers["kv"], "api": api}, scenario, switches=1)
    if shares_key:
        assert result.failures[0].order == "A:1 B:1 A:1 B:1"
    else:
        assert (result.validity, result.complete) == (Validity.YES, False)
        assert any("actors share a connection (client -> api)" in it for it in result.gaps)


@pytest.fixture(scope="module")
def mysql():
    with crosswind.start(db=crosswind.MySQL()) as app:
        my(app, "setup").execute("CREATE TABLE counts (name varchar(40) PRIMARY KEY, n int DEFAULT 0)")
        yield {"db": crosswind.External(app.address("db", direct=True))}


@functools.cache
def my(app, who):
    at = app.address("db")
    CONNECTIONS.append(
        pymysql.connect(host=at.host, port=at.port, user="root", database="test", autocommit=True)
    )
    return CONNECTIONS[-1].cursor()


@pytest.mark.parametrize("how", ["crossed", "sorted", long("retried")])
@pytest.mark.parametrize("server", ["servers", "mysql"])
def test_a_deadlock_is_a_finding_unless_it_is_retried(request, server, how):
    connect, column = (sql, "key") if server == "servers" else (my, "name")

    def scenario(app, key):
        connect(app, "ab").execute(f"INSERT INTO counts ({column}) VALUES (%s), (%s)", [key + "a", key + "b"])

        def move(rows):
            run = connect(app, rows).execute
            run("BEGIN")
            try:
                for row in sorted(rows) if how == "sorted" else rows:
                    run(f"UPDATE counts SET n = n + 1 WHERE {column} = %s", [key + row])
                run("COMMIT")
            except (psycopg.OperationalError, pymysql.OperationalError):
                run("ROLLBACK")
                if how == "retried":
                    move(rows)

        app.together(lambda: move("ab"), lambda: move("ba"))

    result = explored(request.getfixturevalue(server), scenario, switches=1)
    if how == "crossed":
        assert "B waits at UPDATE counts while A waits at UPDATE counts" in result.failures[0].error
    else:
        assert (result.validity, result.complete) == (Validity.YES, True)


@pytest.mark.filterwarnings("ignore::crosswind.IncompleteExploration")
@pytest.mark.parametrize("lock", ["checked", long("nx"), "list"])
def test_locks_in_redis(servers, lock):
    def scenario(app, key):
        name = f"{key}:lock"
        client = kv(app)
        client.rpush(f"{key}:token", 1)

        def locked():
            if lock == "list":
                client.blpop(f"{key}:token")
            while (
                client.exists(name)
                if lock == "checked"
                else lock == "nx" and not client.set(name, 1, nx=True)
            ):
                time.sleep(0.03)
            if lock == "checked":
                client.set(name, 1)
            add(app, key)
            client.rpush(f"{key}:token", 1) if lock == "list" else client.delete(name)

        app.together(locked, locked)
        assert client.get(key) == b"2"

    result = explored(servers, scenario)
    if lock == "checked":
        assert result.failures[0].switches == 2
        assert len(result.trials) <= 30
    else:
        assert (result.validity, result.complete) == (Validity.YES, lock == "list")
        assert all("not seen to give up" in it for it in result.gaps)


@pytest.mark.long
def test_a_spin_lock_whose_polls_look_like_writes_is_freed(servers):
    def scenario(app, key):
        def locked():
            while not db(app).execute("SELECT pg_try_advisory_lock(1)", prepare=False).fetchone()[0]:
                pass
            add(app, key)
            db(app).execute("SELECT pg_advisory_unlock(1)")

        app.together(locked, locked)
        assert kv(app).get(key) == b"2"

    with pytest.warns(IncompleteExploration, match="guessed to poll"):
        assert explored(servers, scenario, switches=1).validity is Validity.YES


@pytest.mark.long
def test_a_lock_that_cannot_be_asked_about_is_a_guess(servers):
    def scenario(app, key):
        def locked():
            with psycopg.connect(f"postgresql://guest@{app.address('db')}/template1") as guest:
                guest.execute("SELECT pg_advisory_xact_lock(2)")

        app.together(locked, locked)

    with psycopg.connect(host=servers["db"].host, port=5432, user="postgres", autocommit=True) as admin:
        admin.execute("CREATE USER guest; REVOKE CONNECT ON DATABASE postgres FROM PUBLIC")
    with pytest.warns(IncompleteExploration, match="db could not be asked about locks"):
        assert explored(servers, scenario).validity is Validity.YES


def test_async_actors_share_the_scenario_s_loop(servers):
    async def scenario(app, key):
        async with redis.asyncio.Redis.from_url(f"redis://{app.address('kv')}") as client:

            async def increase():
                await client.set(key, int(await client.get(key) or 0) + 1)

            await app.together(increase, increase)
            assert await client.get(key) == b"2"

    assert explored(servers, scenario).failures[0].order == "A:1 B:2 A:1"


@pytest.mark.long
def test_a_long_sleep_keeps_its_actor(servers):
    def scenario(app, key):
        def slowly():
            count = int(kv(app).get(key) or 0)
            time.sleep(0.3)
            kv(app).set(key, count + 1)

        app.together(slowly, lambda: add(app, key))
        assert kv(app).get(key) == b"2"

    assert explored(servers, scenario).failures[0].switches == 1


def test_fan_out_within_an_actor_is_a_gap(servers):
    def scenario(app, key):
        async def both():
            async with redis.asyncio.Redis.from_url(f"redis://{app.address('kv')}") as client:
                await asyncio.gather(client.incr(key), client.incr(key))

        app.together(both, lambda: kv(app).get(key))

    with pytest.warns(IncompleteExploration, match="A had several requests under way"):
        assert not explored(servers, scenario, switches=1).complete


def two_reads(app, key):
    app.together(*[lambda: (kv(app).get(key), kv(app).exists(key))] * 2)


def test_what_shows_nothing_is_not_green(servers):
    def atomic(app, key):
        app.together(lambda: kv(app).incr(key), lambda: kv(app).incr(key))

    def wrong(app, key):
        two_reads(app, key)
        assert kv(app).get(key)

    assert explored(servers, atomic).validity is Validity.VACUOUS
    assert explored(servers, two_reads, switches=0).validity is Validity.VACUOUS
    spent = explored(servers, two_reads, budget_s=1e-9)
    assert (spent.validity, spent.bound) == (Validity.UNKNOWN, 0)
    assert len(spent.trials) == 1
    assert "budget_s" in spent.gaps[0]
    assert "budget_s" in text.headline(spent)
    assert text.headline(explored(servers, wrong)) == "the scenario fails without any race"
    with pytest.raises(PlanError, match=r"calls app\.together"):
        explored(servers, lambda app, key: kv(app).get(key))


def test_a_failure_that_does_not_come_back_is_unknown(servers):
    runs = itertools.count()

    def scenario(app, key):
        two_reads(app, key)
        assert next(runs) != 2

    result = explored(servers, scenario, switches=1)
    assert (result.validity, result.failures) == (Validity.UNKNOWN, [])


@pytest.mark.filterwarnings("ignore::crosswind.IncompleteExploration")
@pytest.mark.parametrize("is_careful", [False, long(True)])
def test_a_fault_that_harms_only_within_a_race(servers, is_careful):
    def scenario(app, key):
        client = redis.Redis.from_url(f"redis://{app.address('kv')}", retry=Retry(NoBackoff(), 0))

        def claim(name):
            client.exists(key)
            try:
                return bool(client.set(key, name, nx=True))
            except redis.ConnectionError:
                owner = client.get(key)
                return owner == name if is_careful else bool(owner)

        def claim_if_free(name):
            return not retried(lambda: client.get(key)) and retried(lambda: claim(name))

        assert app.together(lambda: claim_if_free(b"a"), lambda: claim_if_free(b"b")).count(True) == 1

    def retried(call):
        try:
            return call()
        except redis.ConnectionError:
            return call()

    result = explored(servers, scenario, "race,lose-reply", switches=1, only="SET")
    if is_careful:
        assert result.validity is Validity.YES
        assert result.account.count("faults").tried > 2
    else:
        assert result.failures[0].switches == 1
        assert result.failures[0].name.endswith("; with lose-reply client -> kv: SET -> empty")
        names = {"crosswind": crosswind, "system": servers, "scenario": scenario}
        exec(text.scripted_test(result, result.failures[0]), names)
        with pytest.raises(AssertionError, match="2 == 1"):
            names["test_lose_reply"]()


def test_outside_an_order_the_functions_simply_run_at_once(servers):
    barrier = threading.Barrier(2, timeout=30)

    async def later():
        return await asyncio.to_thread(barrier.wait)

    with crosswind.start(servers) as app:
        assert sorted(app.together(barrier.wait, later)) == [0, 1]
        with pytest.raises(ZeroDivisionError):
            app.together(lambda: 1 / 0, lambda: int("x"))
        with pytest.raises(PlanError, match="functions without arguments"):
            app.together(1)
        with pytest.raises(PlanError, match="is not a valid order"):
            app.in_order("A2")
        with pytest.raises(crosswind.NoEffect, match="C took no step"), app.in_order("A:1 C:1"):
            two_reads(app, "key")


@pytest.mark.parametrize("options", [{"switches": -1}, {"depth": 2}, {"only": "GET"}, {"network": "hosts"}])
def test_arguments_that_do_not_go_with_races(servers, options):
    with pytest.raises(PlanError, match=next(iter(options))):
        crosswind.explore(servers, two_reads, "race", **options)


@pytest.mark.parametrize("is_hopeless", [False, long(True)])
def test_a_first_order_that_fails_is_a_race_if_a_free_run_passes(servers, is_hopeless):
    def scenario(app, key):
        def sign_up():
            kv(app).lpush("waits", key)
            time.sleep(0.5)
            return kv(app).get(f"{key}:mail")

        assert app.together(sign_up) == [b"ann" if is_hopeless else b"nobody"]

    result = explored({"kv": servers["kv"], "worker": program("waits", "{kv}", ready="ready")}, scenario)
    assert len(result.failures) == (not is_hopeless)
    assert ("also when its actors run freely" if is_hopeless else "a race broke") in text.headline(result)


@pytest.mark.parametrize("is_careful", [False, True])
def test_a_slow_reply_fills_a_local_cache_too_late(servers, monkeypatch, is_careful):
    def scenario(app, key):
        cache = {}

        def read():
            value = kv(app).get(key)
            cache.setdefault(key, value) if is_careful else cache.update({key: value})

        def write():
            kv(app).delete(key)
            kv(app).set(key, "new")
            cache[key] = b"new"

        app.together(read, write)
        assert cache[key] == b"new"

    result = explored(servers, scenario, switches=1)
    if is_careful:
        assert result.complete
    else:
        assert result.failures[0].name == "race A:1~ B:2 A:1"
        monkeypatch.setenv("CROSSWIND_TRIAL", result.failures[0].name)
        assert explored(servers, scenario).failures


@pytest.mark.parametrize("fields", [("state", "text"), long(("text", "state"))])
def test_a_write_that_answers_zero_wakes_a_worker_that_polls(servers, fields):
    def scenario(app, key):
        direct = redis.Redis.from_url(f"redis://{app.address('kv', direct=True)}")
        direct.hset("post", mapping={"state": "draft", "text": "draft"})
        app.together(lambda: [kv(app).hset("post", it, "ready") for it in fields])
        assert direct.hmget("post", "state", "sent") == [b"sent", b"ready"]

    worker = program("watches", "{kv}", ready="ready")
    result = explored({"kv": servers["kv"], "worker": worker}, scenario, switches=1)
    assert not result.baseline.error
    assert bool(result.failures) == (fields[0] == "state")


@pytest.mark.parametrize(
    ("tries", "flaw"), [(30, "goes on"), long(5, "last try"), long(20, "last try"), long(5, ""), long(20, "")]
)
def test_a_bounded_retry_runs_to_its_end(servers, tries, flaw):
    def scenario(app, key):
        def locked():
            for attempt in range(1, tries + 1):
                if has_lock := kv(app).set(f"{key}:lock", 1, nx=True):
                    if flaw == "last try" and attempt == tries:
                        return 0
                    break
                time.sleep(0.02)
            if has_lock or flaw == "goes on":
                add(app, key)
                kv(app).delete(f"{key}:lock")
                return 1
            return 0

        assert sum(app.together(locked, locked)) == int(kv(app).get(key))
        assert not kv(app).exists(f"{key}:lock")

    result = explored(servers, scenario, switches=1, budget_s=300)
    assert (bool(result.failures), result.complete) == (bool(flaw), not flaw)


@pytest.mark.long
def test_a_timeout_that_expires_while_another_actor_polls_is_a_gap_and_no_failure(servers):
    def scenario(app, key):
        url = f"redis://{app.address('kv')}"
        client = redis.Redis.from_url(url, socket_timeout=2, retry=Retry(NoBackoff(), 0))

        def locked():
            with client.lock(f"{key}:lock", blocking_timeout=3):
                client.incr(key)

        app.together(locked, locked)

    with pytest.warns(IncompleteExploration, match="perhaps since a timeout had expired"):
        assert explored(servers, scenario, switches=1).validity is Validity.YES


@pytest.mark.parametrize("is_careful", [False, long(True)])
def test_a_switch_within_the_recovery_from_a_fault(servers, is_careful):
    def scenario(app, key):
        client = redis.Redis.from_url(f"redis://{app.address('kv')}", retry=Retry(NoBackoff(), 0))

        def increase():
            client.exists(key)
            try:
                client.incr(key)
            except redis.ConnectionError:
                client.incr(key) if is_careful else add(app, key)

        app.together(increase, increase)
        assert client.get(key) == b"2"

    with pytest.warns(IncompleteExploration, match="only") if is_careful else contextlib.nullcontext():
        result = explored(servers, scenario, "race,lose-request", switches=1, only="INCR", budget_s=300)
    assert [failure.name for failure in result.failures] == (
        [] if is_careful else ["race A:3 B:1; with lose-request client -> kv: INCRBY"]
    )


def test_late_work_of_a_service_is_a_doubt_and_its_work_for_a_check_is_none(servers):
    back = program("back", "{kv}", "{listen.host}", "{listen.port}", port=8001)
    with crosswind.start(kv=servers["kv"], back=back) as app:
        url = f"http://{app.address('back')}"
        key = crosswind.new_key()
        with app.in_order("A:1~") as checked:
            assert (
                app.together(lambda: urlopen(f"{url}/plain/{key}").status, lambda: kv(app).get(key))[0] == 204
            )
            urlopen(f"{url}/plain/{key}").read()
        with app.in_order() as late:
            app.together(lambda: urlopen(f"{url}/later/{key}:late").read())
            app.eventually(lambda: kv(app).exists(f"{key}:late"))
    assert not checked.trace.doubts
    assert [step.actor for step in checked.trace.steps if step.is_slow] == ["A"]
    assert "back went on after `together`" in " ".join(late.trace.doubts)


@pytest.mark.parametrize("is_atomic", [False, long(True)])
def test_statements_that_read_and_write_are_released_at_once(servers, monkeypatch, is_atomic):
    def scenario(app, key):
        def claim(name):
            row = key if is_atomic else key + name
            db(app).execute(
                "INSERT INTO counts SELECT %s FROM pg_sleep(0.01)"
                " WHERE NOT EXISTS (SELECT FROM counts WHERE starts_with(key, %s)) ON CONFLICT DO NOTHING",
                [row, key],
            )

        app.together(lambda: claim("a"), lambda: claim("b"))
        assert db(app).execute("SELECT FROM counts WHERE starts_with(key, %s)", [key]).rowcount == 1

    if is_atomic:
        with pytest.warns(IncompleteExploration, match="only a sample"):
            assert explored(servers, scenario).validity is Validity.YES
        return
    result = explored(servers, scenario)
    assert result.failures[0].order == "A:1& B:1"
    names = {"crosswind": crosswind, "system": servers, "scenario": scenario}
    exec(text.scripted_test(result, result.failures[0]), names)
    with pytest.raises(AssertionError, match="2 == 1"):
        names["test_race"]()
    monkeypatch.setenv("CROSSWIND_TRIAL", result.failures[0].name)
    assert explored(servers, scenario).failures
