"""Changes of a schema, and data in unusual places. Each is judged, or is a gap."""

from contextlib import closing

import pymongo
import pytest

import crosswind
from crosswind.applications.stores import Stores, stores_of
from tests.applications.stores.test_more_stores import server
from tests.applications.stores.test_stores import Cache, My, Pg, app, only, run_all  # noqa: F401

pytestmark = [pytest.mark.slow, pytest.mark.systems]

# (a statement, the words that its gap must have)
IN_BOTH = [
    ("create view prices as select 1 as n", "prices"),
    ("create or replace view prices as select 2 as n", "prices was altered"),
    ("create index by_n on bag (n)", "index by_n"),
    ("create sequence tickets", "tickets"),
    ("create table tenant (id int primary key)", "empty table"),
    ("alter table bag alter column n set default 3", "bag was altered"),
    ("alter table bag add constraint positive check (n > 0)", "constraint positive"),
    ("drop view prices", "prices was altered or dropped"),
]
IN_POSTGRES = [
    ("create schema tenant_a", "schema tenant_a"),
    ("create function one() returns int language sql as 'select 1'", "function one"),
    ("create trigger again before update on child for each row execute function note()", "trigger again"),
    ("create type mood as enum ('good')", "type mood"),
    ("alter type mood add value 'bad'", "type mood was altered"),
    ("create policy mine on bag using (n = 1)", "policy mine"),
    ("create rule silent as on delete to leaf do instead nothing", "rule silent"),
    ("drop schema tenant_a", "schema tenant_a was altered or dropped"),
]
IN_MYSQL = [
    ("create database tenant_a", "database tenant_a"),
    ("create procedure one() select 1", "procedure test.one"),
    ("create trigger again before update on bag for each row set new.n = 1", "trigger test.again"),
    ("create event nightly on schedule every 1 day disable do select 1", "event test.nightly"),
    ("create user tenant_a", "user 'tenant_a'"),
    ("drop user tenant_a", "was altered or dropped"),
    ("drop database tenant_a", "database tenant_a was altered or dropped"),
]


@pytest.mark.parametrize(
    ("kind", "changes"), [(Pg, IN_BOTH), (Pg, IN_POSTGRES), (My, IN_BOTH), (My, IN_MYSQL)]
)
def test_each_change_of_the_schema_is_a_gap(app, kind, changes):  # noqa: F811
    with closing(kind(app)) as db:
        db.create()
        for some in (changes[:4], changes[4:]):  # only the first few gaps have names
            with only(app, db.name) as stores:
                for statement, words in some:
                    stores.gaps.clear()
                    db.run(statement)
                    stores.reset()
                    assert [words in it for it in stores.gaps] == [True], (statement, stores.gaps)


def test_a_new_role_is_a_gap(app):  # noqa: F811
    with closing(Pg(app)) as db:
        db.create()
        with only(app, "pg") as stores:
            db.run("create role tenant_b")
            stores.verify()
            db.run("drop role tenant_b")
            assert "created the role tenant_b" in stores.gaps[0]


@pytest.mark.parametrize("kind", [Pg, My])
def test_a_filled_table_is_no_gap_but_a_view_beside_it_is(app, kind):  # noqa: F811
    with closing(kind(app)) as db:
        db.create()
        with only(app, db.name) as stores:
            db.run("create table late (id int primary key, n int not null default 1 check (n > 0))")
            db.run("create view later as select 1 as n")
            db.run("insert into late (id) values (1)")
            stores.reset()
            stores.verify()
            assert ["later" in it for it in stores.gaps] == [True]


@pytest.mark.parametrize(("kind", "schema"), [(My, "mysql"), (My, "sys"), (Pg, "information_schema")])
def test_a_table_in_a_schema_of_the_server_is_read_and_reset(app, kind, schema):  # noqa: F811
    orders = f"{schema}.orders"
    with closing(kind(app)) as db:
        db.create()
        run_all(db, f"create table {orders} (id int primary key) ; insert into {orders} values (1)")
        try:
            with only(app, db.name) as stores:
                run_all(db, f"update {orders} set id = 2 ; insert into parent (id) values (1)")
                assert {it.table for it in stores.read()} == {orders, "parent"}
                stores.reset()
                assert list(db.run(f"select id from {orders}")) == [(1,)]
                assert stores.verify() == stores.gaps == []
        finally:
            db.run(f"drop table {orders}")


def test_a_write_to_a_template_database_is_a_gap(app):  # noqa: F811
    with closing(Pg(app, "template1")) as db:
        db.run("create table orders (n int)")
        with only(app, "pg") as stores:
            stores.verify()
            assert not stores.gaps
            db.run("insert into orders values (1)")
            stores.verify()
            db.run("drop table orders")
            assert "template database template1" in stores.gaps[0]


def test_a_hypertable_is_a_gap_and_other_tables_are_read(app):  # noqa: F811
    """Imitate TimescaleDB: its catalog, a chunk, and its refusal to enable a trigger on a hypertable."""
    with closing(Pg(app)) as db:
        db.create()
        db.run("""
            create table metrics (n int);
            create schema _timescaledb_catalog;
            create table _timescaledb_catalog.hypertable as select 'public' schema_name, 'metrics' table_name;
            create table _hyper_1_1_chunk () inherits (metrics);
            create function refuse() returns event_trigger language plpgsql as $$ begin
                if exists (select from pg_event_trigger_ddl_commands() where objid = 'metrics'::regclass) then
                    raise feature_not_supported;
                end if;
            end $$;
            create event trigger refuse on ddl_command_end when tag in ('ALTER TABLE') execute function refuse();
            alter event trigger refuse enable always""")
        try:
            with only(app, "pg") as stores:
                db.run("insert into _hyper_1_1_chunk values (1); insert into bag values (1)")
                db.run("insert into _timescaledb_catalog.hypertable values ('public', 'gone')")
                assert [it.table for it in stores.read()] == ["bag"]
                stores.reset()
                assert stores.gaps == ["pg: the hypertable `metrics` is neither read nor reset"]
        finally:
            db.run("drop event trigger refuse; drop schema _timescaledb_catalog cascade")


def test_a_redis_that_refuses_tracking_is_read_whole(app):  # noqa: F811
    with closing(Cache(app)) as cache:
        cache.create()
        first, other = cache.dbs
        first.execute_command("ACL SETUSER plain on >pw ~* &* +@all -client -keys")
        first.mset({f"key:{n}": n for n in range(2500)})
        first.xadd("events", {"n": 1})
        with only(app, "cache", user="plain", password="pw") as stores:
            first.delete("key:7")
            first.xadd("events", {"n": 2})
            other.set("paid", "yes")
            assert [it.key for it in stores.read()] == ["paid", "events", "key:7"]
            stores.reset()
            assert (first.get("key:7"), first.xlen("events"), other.get("paid")) == (b"7", 1, None)
            assert stores.verify() == stores.gaps == []
            assert "refuses CLIENT TRACKING" in stores.notes[0]


def test_a_new_function_in_redis_is_a_gap(app):  # noqa: F811
    with closing(Cache(app)) as cache, only(app, "cache") as stores:
        cache.dbs[0].function_load("#!lua name=shop\nredis.register_function('one', function() return 1 end)")
        stores.verify()
        assert "created the library shop" in stores.gaps[0]


@pytest.fixture(scope="module")
def mongodb():
    with crosswind.start(db=server("mongodb")) as running:
        url = f"mongodb://{running.address('db', direct=True)}"
        with pymongo.MongoClient(url, directConnection=True, retryWrites=False) as client:
            client.shop.orders.insert_one({"total": 1})
            yield running, client


@pytest.mark.long
@pytest.mark.parametrize("database", ["admin", "config", "local"])
def test_a_collection_in_a_database_of_mongodb_is_read_and_reset(mongodb, database):
    running, client = mongodb
    client[database].orders.insert_one({"_id": 1})
    with Stores(stores_of(running)) as stores:
        client[database].orders.insert_one({"_id": 2})
        client.shop.orders.insert_one({"total": 2})
        assert [it.table for it in stores.read()] == [f"{database}.orders", "orders"]
        stores.reset()
        assert list(client[database].orders.find()) == [{"_id": 1}]
        assert stores.verify() == stores.gaps == []


@pytest.mark.long
def test_each_change_of_the_schema_of_mongodb_is_a_gap(mongodb):
    running, client = mongodb
    shop = client.shop
    changes = {
        "view shop.totals": lambda: shop.command("create", "totals", viewOn="orders", pipeline=[]),
        "created the index total_1 on shop.orders": lambda: shop.orders.create_index("total"),
        "index total_1 on shop.orders was altered or dropped": lambda: shop.orders.drop_index("total_1"),
        "index n_1 on shop.late": lambda: shop.late.create_index("n"),
        "options of shop.orders": lambda: shop.command("collMod", "orders", validator={"total": {"$gt": 0}}),
        "user shop.tenant": lambda: shop.command("createUser", "tenant", pwd="pw", roles=[]),
    }
    for words, change in changes.items():
        with Stores(stores_of(running)) as stores:
            change()
            stores.reset()
            assert [words in it for it in stores.gaps] == [True], (words, stores.gaps)


@pytest.mark.parametrize(
    "change", ["password null", "valid until '2020-01-01'", "bypassrls", "set search_path = other", None]
)
def test_each_change_of_a_role_is_a_gap(change, app):  # noqa: F811
    with closing(Pg(app)) as db:
        db.create()
        db.run("create role leaver login password 'letmein'")
        try:
            with only(app, "pg") as stores:
                db.run(f"alter role leaver {change or 'login'}")
                stores.verify()
                assert ["the role leaver" in gap for gap in stores.gaps] == ([True] if change else [])
        finally:
            db.run("drop role leaver")
