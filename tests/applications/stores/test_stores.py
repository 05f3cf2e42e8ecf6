"""Reading and resetting real stores, compared with full dumps."""

import random
import threading
import urllib.request
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import replace
from types import SimpleNamespace

import psycopg
import pymysql
import pytest
import redis

import crosswind
from crosswind.applications.stores import StoreError, Stores, stores_of
from crosswind.applications.stores.stores import expect_drivers
from crosswind.harness.errors import PlanError
from crosswind.system.servers import Stub
from tests.systems.protocols.test_bugs_by_name import installed

pytestmark = [pytest.mark.slow, pytest.mark.systems]
TEXTS = [
    "",
    "a",
    "A",
    "a ",
    "it's",
    'say "x", (y)',
    "back\\slash",
    "ü☃",
    '{"b": 1,  "a": null}',
    "null",
    None,
]


@pytest.fixture(scope="module")
def app():
    roles = {
        "pg": installed(crosswind.Postgres(fsync="off"), "postgresql"),
        "my": installed(crosswind.MySQL(innodb_flush_log_at_trx_commit=2), "mariadb"),
        "cache": installed(crosswind.Redis("--requirepass", "sesame", "--appendfsync", "no"), "redis"),
        "provider": Stub(),
    }
    with crosswind.start(**roles) as app:
        yield app


def only(app, name, **other):
    return Stores([replace(it, **other) for it in stores_of(app) if it.name == name])


class Sql:
    def run(self, statement, *values):
        with self.db.cursor() as cursor:
            cursor.execute(statement, values or None)
            return cursor.fetchall() if cursor.description else None

    def close(self):
        self.db.close()

    def change(self, draw):
        id = draw.randrange(1, 9)
        other = draw.randrange(1, 9)
        text = draw.choice(TEXTS)
        statement = draw.choice(
            [
                ("insert into parent (id, name, ratio) values (%s, %s, %s)", id, text, draw.random()),
                ("insert into child (parent, note) values (%s, %s)", id, text),
                ("insert into child (parent, note) values (%s, %s)", other, text),
                ("insert into leaf select id, %s from child", id),
                ("insert into bag (n, t) values (%s, %s), (%s, %s)", id % 2, text, id % 2, text),
                ("update parent set name = %s, data = %s where id <= %s", text, draw.randbytes(3), id),
                ("update parent set id = %s where id = %s", id, other),
                ("update child set note = %s, parent = %s where parent = %s", text, id, other),
                ("update bag set t = %s where n = %s", text, id % 2),
                ("delete from parent where id = %s", id),
                ("delete from bag where t = %s", text),
                ("truncate bag",),
                *self.more(id, text),
            ]
        )
        self.run("begin")
        with suppress(psycopg.IntegrityError, pymysql.IntegrityError):
            self.run(*statement)
        self.run("commit" if draw.random() < 0.9 else "rollback")


class Pg(Sql):
    name = "pg"

    def __init__(self, app, database="postgres"):
        self.db = psycopg.connect(
            f"postgresql://postgres@{app.address('pg', direct=True)}/{database}", autocommit=True
        )

    def create(self):
        self.run("""
            drop publication if exists p;
            drop schema if exists public, "Odd one" cascade; create schema public; create schema "Odd one";
            set timezone = 'Asia/Tokyo'; set datestyle = 'ISO, DMY'; set bytea_output = 'escape';
            create table parent (id int primary key, name text, ratio float4, data bytea, t json default '{"a":  1}',
                at timestamptz default now(), twice int generated always as (2 * id) stored,
                tags text[] default '{a,"b c"}');
            create table child (id int generated always as identity primary key, note text,
                parent int references parent on delete cascade on update cascade);
            create table leaf (child int references child on delete cascade, n int, primary key (child, n));
            create table bag (n int, t text);
            create table "Odd one"."a'b" (n int, t text) partition by list (n);
            create table low partition of "Odd one"."a'b" for values in (1, 2, 3);
            create table "Odd one".high partition of "Odd one"."a'b" default;
            create unlogged table quick (n int);
            create function note() returns trigger language plpgsql as
                $$ begin insert into bag values (7, new.note); new.note = new.note || '!'; return new; end $$;
            create trigger note before insert on child for each row execute function note()""")

    def more(self, id, text):
        return [
            ("""insert into "Odd one"."a'b" values (%s, %s)""", id, text),
            ("""update "Odd one"."a'b" set n = %s""", id),
            ("insert into quick values (%s)", id),
            ("truncate parent, quick cascade",),
        ]

    def dump(self):
        tables = ["parent", "child", "leaf", "bag", '"Odd one"."a\'b"', "quick"]
        return Counter(
            (it.replace('"', ""), row) for it in tables for (row,) in self.run(f"select x::text from {it} x")
        )


class My(Sql):
    name = "my"

    def __init__(self, app):
        at = app.address("my", direct=True)
        self.db = pymysql.connect(host=at.host, port=at.port, user="root", database="test", autocommit=True)

    def create(self):
        statements = """
            drop database if exists crosswind; drop database test; create database test; use test;
            set time_zone = '+09:00';
            create table parent (id int primary key, name varchar(40), ratio float, data blob, flags bit(3) default 5,
                at timestamp(3) default now(3) on update now(3), twice int as (2 * id) stored);
            create table child (id int auto_increment primary key, note text, parent int,
                foreign key (parent) references parent (id) on delete cascade on update cascade);
            create table leaf (child int, n int, primary key (child, n),
                foreign key (child) references child (id) on delete cascade);
            create table orphan (name varchar(40) primary key, parent int,
                foreign key (parent) references parent (id) on delete set null on update set null);
            create table bag (n int, t varchar(40), f double default 0.1);
            create table old (n int) engine MyISAM;
            create trigger note before insert on child for each row set new.note = concat(new.note, '!');
            create trigger audit after insert on child for each row insert into bag (n, t) values (7, left(new.note, 9))
            """
        for statement in statements.split(";"):
            self.run(statement)

    def more(self, id, text):
        return [
            ("replace into orphan values (%s, %s)", text or "-", id),
            ("replace into parent (id) values (%s)", id),
            ("insert into old values (%s)", id),
        ]

    def dump(self):
        tables = ["parent", "child", "leaf", "orphan", "bag", "old"]
        exact = {"parent": ", ratio + 0e0"}
        return Counter(
            (it, row) for it in tables for row in self.run(f"select *{exact.get(it, '')} from {it}")
        )


class Cache:
    name = "cache"

    def __init__(self, app):
        at = app.address("cache", direct=True)
        self.dbs = [redis.Redis(at.host, at.port, db, "sesame", protocol=2) for db in (0, 3)]

    def close(self):
        for it in self.dbs:
            it.close()

    def create(self):
        self.dbs[0].flushall()

    def change(self, draw):
        key = draw.choice([b"a", b"b", b"c", b"d", b"\xff"])
        value = draw.choice([b"x", b"y", b"\xfe"])
        commands = [
            *(
                ("SET", key, value),
                ("SET", key, value, "EX", 100),
                ("RPUSH", key, value),
                ("SADD", key, value),
            ),
            *(("HSET", key, value, key), ("ZADD", key, draw.random(), value), ("XADD", "s", "*", key, value)),
            *(("XGROUP", "CREATE", "s", "g", 0), ("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">")),
            *(("DEL", key), ("PERSIST", key), ("RENAME", key, "d"), ("MOVE", key, 3), ("PEXPIRE", key, 0)),
        ]
        with suppress(redis.ResponseError):
            draw.choice(self.dbs).execute_command(
                *draw.choice([*commands * 3, ("FLUSHDB",), ("SWAPDB", 0, 3)])
            )

    def dump(self):
        read = {
            b"string": lambda db, key: db.get(key),
            b"list": lambda db, key: db.lrange(key, 0, -1),
            b"set": lambda db, key: sorted(db.smembers(key)),
            b"hash": lambda db, key: sorted(db.hgetall(key).items()),
            b"zset": lambda db, key: db.zrange(key, 0, -1, withscores=True),
            b"stream": lambda db, key: (db.xrange(key), [it["pending"] for it in db.xinfo_groups(key)]),
        }
        return Counter(
            (
                f"{name}:{key.decode(errors='backslashreplace')}",
                repr((db.type(key), read[db.type(key)](db, key), db.ttl(key) > 0)),
            )
            for name, db in zip(("cache", "cache/3"), self.dbs, strict=True)
            for key in db.scan_iter()
        )


@pytest.mark.parametrize("kind", [Pg, My, Cache])
def test_random_changes_are_read_and_any_snapshot_comes_back(app, kind, seed=1, rounds=90):
    draw = random.Random(seed)
    with closing(kind(app)) as db:
        db.create()
        for _ in range(40):
            db.change(draw)
        with only(app, kind.name) as stores:
            origin = db.dump()
            kept = [(stores.start, origin)]
            tables = set()
            for _ in range(rounds):
                for _ in range(draw.randrange(8)):
                    db.change(draw)
                if draw.random() < 0.7:
                    state = stores.read()
                    now = db.dump()
                    assert Counter(it.table for it in state if it.new) == Counter(
                        t for t, _ in (now - origin).elements()
                    )
                    assert Counter(it.table for it in state if it.old) == Counter(
                        t for t, _ in (origin - now).elements()
                    )
                    kept.append((stores.snapshot(), now))
                    tables |= {it.table for it in state}
                if draw.random() < 0.5:
                    snapshot, origin = draw.choice(kept)
                    stores.reset(snapshot)
                    assert db.dump() == origin
                    assert stores.read() == ()
                    assert stores.verify() == []
            assert len(tables) >= 5
            assert stores.gaps == stores.notes == []
    assert app.exchanges() == []


@pytest.fixture(params=[Pg, My])
def db(request, app):
    with closing(request.param(app)) as db:
        db.create()
        db.run("insert into parent (id, name) values (1, 'a'), (2, 'b')")
        yield db


def test_an_update_has_its_key_and_both_rows_and_sequences_run_on(app, db):
    last_id = "select lastval()" if db.name == "pg" else "select last_insert_id()"
    with only(app, db.name) as stores:
        db.run("update parent set name = %s where id = 2", 'a "b", \\c')
        (change,) = stores.read()
        assert (change.table, change.key, change.old["name"]) == ("parent", "2", "b")
        assert (change.new["name"], change.new["ratio"]) == ('a "b", \\c', None)
        for id in (1, 2):
            stores.reset()
            db.run("insert into child (parent, note) values (1, 'x')")
            assert db.run(last_id)[0][0] == id
            assert [it.table for it in stores.read()] == [
                "bag",
                "child",
            ]  # the application's trigger still works


def test_writers_do_not_wait_for_each_other_and_an_open_transaction_is_ended(app, db, monkeypatch):
    monkeypatch.setattr(
        f"crosswind.applications.stores.{'postgres' if db.name == 'pg' else 'mysql'}.LOCK_TIMEOUT_S", 1
    )
    before = db.dump()
    with only(app, db.name) as stores, closing(type(db)(app)) as slow:
        slow.run("begin")
        slow.run("update parent set name = 'late' where id = 1")
        db.run("set lock_timeout = 1000" if db.name == "pg" else "set innodb_lock_wait_timeout = 1")
        db.run("update parent set name = 'now' where id = 2")
        assert [it.key for it in stores.read()] == ["2"]
        stores.reset()
        with pytest.raises((psycopg.OperationalError, pymysql.OperationalError)):
            slow.run("commit")
        assert db.dump() == before
        assert "stayed open" in stores.notes[0]


def test_a_new_table_is_read_and_emptied_and_an_altered_one_is_a_gap(app, db):
    with only(app, db.name) as stores:
        db.run("create table late (n int)")
        db.run("insert into late values (1), (1)")
        assert [(it.table, it.new) for it in stores.read()] == [("late", {"n": "1"})] * 2
        stores.reset()
        assert not db.run("select * from late")
        assert not stores.gaps
        assert "created the table late" in stores.notes[0]
        db.run("alter table parent add more int")
        stores.read()
        assert "`parent` was altered" in stores.gaps[0]
        with pytest.raises(StoreError, match="`parent` was altered"):
            stores.reset()


@pytest.mark.parametrize("kind", [Pg, My, Cache])
def test_changes_are_still_known_after_the_server_was_killed(app, kind):
    draw = random.Random(2)
    with closing(kind(app)) as db:
        db.create()
        db.run("set global innodb_flush_log_at_trx_commit = 1") if kind is My else None
        before = db.dump()
        with only(app, kind.name) as stores:
            for _ in range(30):
                db.change(draw)
            with app.killed(kind.name):
                pass
            assert stores.read()
            stores.reset()
    with closing(kind(app)) as db:
        assert db.dump() == before


@pytest.mark.parametrize("method", ["scram-sha-256", "md5"])
def test_postgres_with_a_password_and_two_databases(app, method):
    with closing(Pg(app)) as db:
        db.create()
        db.run("create materialized view totals as select 1")
        db.run("drop database if exists shop")
        db.run("create database shop")
        db.run(f"set password_encryption = '{method}'; drop role if exists {method[:3]}")
        db.run(f"create role {method[:3]} superuser login password 'pä ss'")
        rules = app.node("pg").directory / "hba.conf"
        rules.write_text(f"host all {method[:3]} all {method}\n{rules.read_text()}")
        db.run("select pg_reload_conf()")

        def is_refused():
            try:
                with only(app, "pg", user=method[:3], password="wrong"):
                    return False
            except StoreError as error:
                return "password authentication failed" in str(error)

        app.eventually(is_refused)
        with closing(Pg(app, "shop")) as shop:
            shop.run("create table orders (n int)")
            with only(app, "pg", user=method[:3], password="pä ss") as stores:
                shop.run("insert into orders values (1)")
                assert [it.table for it in stores.read()] == ["shop.orders"]
                assert "materialized view" in stores.gaps[0]
        db.run("drop database shop with (force)")
        db.run(f"reassign owned by {method[:3]} to postgres")


def test_mysql_as_a_plain_user_reads_tables_whole(app):
    with closing(My(app)) as db:
        db.create()
        db.run("drop trigger note")
        db.run("drop trigger audit")
        db.run("create user if not exists shop identified by 'pw'")
        db.run("grant all on test.* to shop")
        with only(app, "my", user="shop", password="pw") as stores:
            db.run("insert into parent (id) values (1)")
            assert [it.key for it in stores.read()] == ["1"]
            stores.reset()
            assert not db.dump()
            assert "read whole" in stores.notes[0]


def test_a_reset_renews_times_to_live_and_a_cookie_names_its_table(app):
    with closing(Cache(app)) as db:
        db.create()
        db.dbs[0].set("lock", 1, ex=100)
        with only(app, "cache") as stores:
            db.dbs[0].expire("lock", 5)
            db.dbs[0].mset({"sess:Zk3_q9Xw-Lm2Vb7Tn4Ys": 1, "user:17": 1})
            assert [it.table for it in stores.read()] == ["cache:sess:*", "cache:user:#"]
            assert stores.tables_named_by(["s%3AZk3_q9Xw-Lm2Vb7Tn4Ys.signed", "17"]) == {"cache:sess:*"}
            stores.reset()
            assert db.dbs[0].ttl("lock") > 5
            db.dbs[0].expire("lock", 30 * 86400)
            assert [it.new["days_to_live"] for it in stores.read()] == [30]


def test_calls_to_a_stub_are_rows_and_a_folder_is_reset(app, tmp_path):
    def call(**headers):
        url = f"http://{app.address('provider', direct=True)}/charges"
        urllib.request.urlopen(urllib.request.Request(url, b"amount=5", headers)).close()

    (tmp_path / "jar").write_text("old")
    with Stores([it for it in stores_of(app) if it.kind == "stub"], [tmp_path]) as stores:
        for _ in range(2):
            call()
            call(**{"Idempotency-Key": "k"})
        (tmp_path / "jar").write_text("new")
        (tmp_path / "more").touch()
        assert [(it.table, it.new["body"]) for it in stores.read()] == [
            ("provider:calls", {"amount": "5"})
        ] * 4
        assert (
            sum(it.new.get("idempotency") == "k" and "Host" in it.new["headers"] for it in stores.read()) == 2
        )
        later = stores.snapshot()
        stores.reset()
        assert (stores.read(), [it.read_text() for it in tmp_path.iterdir()]) == ((), ["old"])
        stores.reset(later)
        call()
        assert (len(stores.read()), (tmp_path / "jar").read_text()) == (1, "new")


def test_a_store_that_ran_already_is_refused(app):
    with crosswind.start(db=crosswind.External(app.address("pg", direct=True))) as other:
        with pytest.raises(StoreError, match=r"db is an external server.*load a dump"):
            stores_of(other)
        assert stores_of(other, skip=["db"]) == []


def run_all(db, statements):
    for statement in statements.split(" ; ") if statements else ():
        db.run(statement)


TWO = "create table x (id int primary key, n int) ; insert into x values (2, 0), (1, 0)"
MANY = (
    "select 1000 * a.n + 100 * b.n + 10 * c.n + d.n from digits a, digits b, digits c, digits d where a.n < 2"
)
DIGITS = f"create table digits (n int) ; insert into digits values {','.join(f'({n})' for n in range(10))}"
BUMP = "update x set n = n + 1 where id = 2"
# {name: (the store, the schema, a change of the table x, whether it needs the snapshot)}
HARD = {
    "row order": (Pg, TWO, BUMP, False),
    "row order without a key": (My, TWO.replace(" primary key", ""), BUMP, False),
    "deferred key": (Pg, TWO.replace("key", "key initially deferred"), BUMP, False),
    "another owner": (Pg, f"{TWO} ; alter table x owner to pg_monitor", BUMP, False),
    "invalid check": (Pg, f"{TWO} ; alter table x add check (n > 0) not valid", BUMP, True),
    "invalid domain": (
        Pg,
        f"create domain d int ; {TWO.replace('n int', 'n d')} ; alter domain d add check (value > 0) not valid",
        BUMP,
        True,
    ),
    "always trigger": (
        Pg,
        (
            f"{TWO} ; create function f() returns trigger language plpgsql as 'begin new.n = 9; return new; end'"
            " ; create trigger f before insert on x for each row execute function f()"
            " ; alter table x enable always trigger f"
        ),
        BUMP,
        True,
    ),
    "triggers off": (
        Pg,
        TWO,
        f"alter table x disable trigger all; {BUMP}; alter table x enable trigger all",
        True,
    ),
    "published": (
        Pg,
        "create table x (n int) ; create publication p for all tables",
        "insert into x values (1)",
        True,
    ),
    "made again": (Pg, TWO, f"drop table x; {TWO.replace(' ; ', ';')}; {BUMP}", True),
    "swapped": (
        My,
        TWO,
        "create table y like x ; insert into y values (1, 5), (2, 5) ; rename table x to z, y to x ; drop table z",
        True,
    ),
    "cascade by collation": (
        My,
        (
            "create table y (s varchar(9) primary key) ; insert into y values ('Öl')"
            " ; create table x (id int primary key, s varchar(9), foreign key (s) references y (s) on update cascade)"
            " ; insert into x values (1, 'ol')"
        ),
        "update y set s = 'oil'",
        False,
    ),
    "long row": (
        My,
        "create table x (id int primary key, n int, b longblob) ; insert into x values (2, 0, repeat('a', 9e6))",
        BUMP,
        False,
    ),
    "many rows": (
        My,
        f"{DIGITS} ; create table x (id int primary key, n int default 0) ; insert into x (id) {MANY}",
        "update x set n = 1",
        False,
    ),
}


@pytest.mark.parametrize("name", HARD)
def test_a_change_is_seen_and_the_rows_come_back_in_their_order(app, name):
    kind, schema, change, is_slower = HARD[name]
    with closing(kind(app)) as db:
        db.create()
        run_all(db, schema)
        before = db.run("select * from x")
        with only(app, db.name) as stores:
            for _ in range(2):
                run_all(db, change)
                assert "x" in {it.table for it in stores.read()}
                stores.reset()
                assert db.run("select * from x") == before
            assert stores.verify() == stores.gaps == []
            assert ["slower" in it for it in stores.notes] == ([True] if is_slower else [])
        if "invalid" in name:
            with pytest.raises(psycopg.IntegrityError):
                db.run("insert into x values (3, 0)")


def test_a_large_table_keeps_its_order_on_demand(app, db):
    run_all(db, f"{DIGITS} ; create table x (id int, n int default 0) ; insert into x (id) {MANY}")
    before = db.run("select * from x")
    with only(app, db.name) as stores:
        db.run(BUMP)
        stores.reset()
        assert [stores.keep_order([it]) for it in ("parent", "x", "x")] == [False, True, False]
        stores.reset()
        assert db.run("select * from x") == before


def test_a_replaced_view_is_a_gap_unless_it_is_the_same(app):
    with closing(Pg(app)) as db:
        db.create()
        db.run("create view price as select 0")
        with only(app, "pg") as stores:
            for count in range(2):
                db.run(f"create temp table t{count} (n int); create or replace view price as select {count}")
                stores.reset()
                assert (len(stores.gaps), stores.notes) == (count, [])


def test_an_idle_reader_keeps_its_connection(app):
    with closing(Pg(app)) as db, closing(Pg(app)) as reader:
        db.create()
        run_all(db, TWO)
        with only(app, "pg") as stores:
            run_all(reader, "begin ; select * from x")
            db.run(BUMP)
            stores.reset()
            assert reader.run("select sum(n) from x") == [(0,)]


def test_checksums_find_a_change_that_the_log_lacks(app, db):
    logs = "select concat(table_schema, '.', table_name) from information_schema.tables"
    logs += " where table_schema = 'crosswind' or table_name = 'crosswind_log'"
    before = db.dump()
    with only(app, db.name) as stores:
        assert stores.verify() == []
        db.run("update parent set data = 'Oslo' where id = 1")
        for (log,) in db.run(logs):
            db.run(f"delete from {log}")
        stores.reset()
        assert stores.verify() == ["parent"]
        assert "changed unseen" in stores.gaps[0]
        assert [it.new["data"] for it in stores.read()] == ["Oslo"]
        stores.reset()
        assert (db.dump(), stores.verify()) == (before, [])


@pytest.mark.parametrize(
    ("kind", "table"),
    [
        (Pg, "unlogged table x (n int)"),
        (Pg, "table x (n int)"),
        (My, "table x (n int)"),
        (My, "table x (n int) engine MyISAM"),
    ],
)
def test_a_background_writer_fails_no_reset_and_no_check(app, kind, table):
    def write():
        # MyISAM has no row locks, so its reset must not depend on a pause between two writes.
        pause_s = 0 if "MyISAM" in table else 0.002
        while not done.wait(pause_s):
            db.run("update x set n = n + 1")

    with closing(kind(app)) as db:
        db.create()
        run_all(db, f"create {table} ; insert into x values (0)")
        with only(app, db.name) as stores, ThreadPoolExecutor() as pool:
            done = threading.Event()
            writer = pool.submit(write)
            try:
                for _ in range(40):
                    stores.reset()
                    assert stores.verify() == []
            finally:
                done.set()
            writer.result()
            stores.reset()
            assert list(db.run("select n from x")) == [(0,)]


def test_checksums_find_a_key_whose_notice_was_lost(app):
    with closing(Cache(app)) as cache, only(app, "cache") as stores:
        cache.dbs[1].set("quiet", 1)
        stores._trackers[0][1]._changed_names()
        assert (stores.read(), stores.verify()) == ((), ["cache/3:quiet"])
        stores.reset()
        assert not cache.dbs[1].exists("quiet")


def test_a_stream_gets_its_owners_and_its_last_id_back(app):
    with closing(Cache(app)) as cache:
        cache.create()
        db = cache.dbs[0]
        db.xadd("s", {"a": 1}, "1-1")
        db.xgroup_create("s", "g", 0)
        db.xreadgroup("g", "ann", {"s": ">"})
        with only(app, "cache") as stores:
            for _ in range(2):
                db.xdel("s", db.xadd("s", {"a": 2}, "2-1"))
                stores.reset()
            db.xclaim("s", "g", "bob", 0, ["1-1"])
            assert [it.new["stream"]["groups"]["g"]["owners"] for it in stores.read()] == [["bob"]]
            stores.reset()
            assert [it["name"] for it in db.xinfo_consumers("s", "g")] == [b"ann"]


def test_fields_of_a_hash_get_their_times_to_live_back(app):
    with closing(Cache(app)) as cache:
        cache.create()
        db = cache.dbs[0]
        db.hset("h", mapping={"a": 1, "b": 2})
        try:
            db.hexpire("h", 900, "a")
        except redis.ResponseError:
            pytest.skip("needs Redis 7.4 or Valkey 9")
        with only(app, "cache") as stores:
            db.hexpire("h", 60, "a", "b")
            assert [list(it.new["expiring"]) for it in stores.read()] == [["a", "b"]]
            stores.reset()
            assert db.httl("h", "a")[0] > 60
            assert db.httl("h", "b") == [-1]


def test_a_missing_driver_is_named_before_the_start(monkeypatch):
    monkeypatch.setattr("crosswind.applications.stores.stores.lacks", lambda name: True)
    expect_drivers(SimpleNamespace(roles={"db": crosswind.Redis()}))
    with pytest.raises(PlanError, match=r"db: MySQL needs.*pip install"):
        expect_drivers(SimpleNamespace(roles={"db": crosswind.MySQL()}))
