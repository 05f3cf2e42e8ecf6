"""Mail, MongoDB, S3 and RabbitMQ on real servers, and stores that cannot be read."""

import random
import re
import urllib.request
from contextlib import closing, suppress
from pathlib import Path
from types import SimpleNamespace

import boto3
import pika
import pymongo
import pytest

import crosswind
from crosswind.applications.stores import Stores, stores_of
from crosswind.applications.stores.exchanges import Exchanges
from crosswind.applications.stores.tracker import Remarks
from tests.applications.appfile.test_command import run
from tests.systems.protocols.test_bugs_by_name import installed

pytestmark = [pytest.mark.slow, pytest.mark.systems]
SERVERS = {
    "mongodb": (crosswind.MongoDB, "mongodb"),
    "s3": (crosswind.Minio, "minio"),
    "rabbitmq": (crosswind.RabbitMQ, "amqp"),
}


def server(kind):
    return installed(SERVERS[kind][0](), SERVERS[kind][1])


@pytest.mark.parametrize(
    ("kind", "table", "port"),
    [
        ("smtp", "store:mails", 18471),
        pytest.param("mongodb", "receipts", 18472, marks=pytest.mark.long),
        ("s3", "store:receipts", 18473),
        pytest.param("rabbitmq", "store:receipts", 18474, marks=pytest.mark.long),
    ],
)
def test_a_doubled_receipt_is_found_and_its_twin_passes(kind, table, port, tmp_path):
    if kind in SERVERS:
        server(kind)
    (tmp_path / "app.toml").write_text(f"""
        known = ["acknowledged:pay:{table}:doubled"]
        commands.pay = "curl -sS -X POST $URL/pay"
        commands.twin = "curl -sS -X POST $URL/twin"
        roles.store = "{kind}"
        roles.api = {{ port = {port}, run = "$PYTHON {Path(__file__).with_name("receipts.py")}" }}""")
    # One exploration starts the server only once. It passes only if the known finding is the only difference.
    code, output = run(f"KIND={kind} crosswind explore app.toml pay twin --faults=lose-reply", tmp_path)
    assert code == 0, output
    assert f"acknowledged:pay:{table}:doubled: pay answered 204" in output, output
    assert re.search(rf"twin: [1-9]\d* trials?; it changes {table}", output), output


def check_random_changes(stores, change, dump, rounds):
    draw = random.Random(1)
    origin = dump()
    kept = [(stores.start, origin)]
    for _ in range(rounds):
        for _ in range(draw.randrange(4)):
            change(draw)
        now = dump()
        state = stores.read()
        assert sum(bool(it.new) for it in state) == len(set(now) - set(origin))
        assert sum(bool(it.old) for it in state) == len(set(origin) - set(now))
        kept.append((stores.snapshot(), now))
        snapshot, origin = draw.choice(kept)
        stores.reset(snapshot)
        assert sorted(dump()) == sorted(origin)
        assert (stores.read(), stores.verify(), stores.gaps) == ((), [], [])


@pytest.mark.long
def test_mongodb_is_read_and_reset():
    def change(draw):
        one = {"_id": draw.randrange(6)}
        n = draw.randrange(9)
        steps = [
            lambda: db.a.replace_one(one, {"n": n}, upsert=True),
            lambda: db.a.update_one(one, {"$set": {"n": n}}),
            lambda: db.a.delete_one(one),
            lambda: db.b.insert_one({"raw": b"\xff", "list": [n]}),
        ]
        with suppress(pymongo.errors.DuplicateKeyError):
            draw.choice([*steps * 3, lambda: db.a.aggregate([{"$out": "b"}]), db.a.drop])()

    def dump():
        return [repr((name, it)) for name in "ab" for it in db[name].find()]

    with crosswind.start(db=server("mongodb")) as app:
        url = f"mongodb://{app.address('db', direct=True)}"
        with pymongo.MongoClient(url, directConnection=True) as client:
            db = client.shop
            db.a.create_index("n", unique=True)
            db.a.insert_many({"_id": n, "n": n} for n in (3, 1, 2))
            before = dump()
            with Stores(stores_of(app)) as stores, client.start_session() as session:
                check_random_changes(stores, change, dump, 30)
                stores.reset()
                with session.start_transaction():
                    db.a.delete_one({"_id": 3}, session=session)
                    assert not stores.read()
                assert [(it.table, it.key) for it in stores.read()] == [("a", "3")]
                session.start_transaction()
                db.a.delete_one({"_id": 1}, session=session)
                stores.reset()
                with pytest.raises(pymongo.errors.OperationFailure):
                    session.commit_transaction()
                assert dump() == before
                assert db.a.index_information()["n_1"]["unique"]


def test_s3_is_read_and_reset():
    def change(draw):
        at = {"Bucket": "files", "Key": draw.choice(["a", "b/ä +", "c"])}
        if draw.random() < 0.3:
            s3.delete_object(**at)
        else:
            s3.put_object(**at, Body=draw.choice([b"", b"\xff"]), Metadata={"by": draw.choice("xy")})

    def dump():
        keys = [it["Key"] for it in s3.list_objects_v2(Bucket="files").get("Contents", ())]
        found = {it: s3.get_object(Bucket="files", Key=it) for it in keys}
        return [repr((key, it["Body"].read(), it["Metadata"])) for key, it in found.items()]

    with crosswind.start(files=server("s3")) as app:
        url = f"http://{app.address('files', direct=True)}"
        with closing(boto3.Session("minioadmin", "minioadmin").client("s3", endpoint_url=url)) as s3:
            s3.create_bucket(Bucket="files")
            s3.put_object(Bucket="files", Key="a", Body=b"first", Tagging="kept=a+year")
            with Stores(stores_of(app)) as stores:
                check_random_changes(stores, change, dump, 15)
                for it in s3.list_objects_v2(Bucket="files").get("Contents", ()):
                    s3.delete_object(Bucket="files", Key=it["Key"])
                s3.delete_bucket(Bucket="files")
                stores.reset()
                assert dump() == [repr(("a", b"first", {}))]
                tags = s3.get_object_tagging(Bucket="files", Key="a")["TagSet"]
                assert tags == [{"Key": "kept", "Value": "a year"}]


@pytest.mark.long
def test_rabbitmq_is_read_and_reset():
    def rows():
        return [(it.table, (it.new or it.old).get("body"), bool(it.new)) for it in stores.read()]

    with (
        crosswind.start(SimpleNamespace(roles={"mq": server("rabbitmq")}, start_s=300)) as app,
        pika.BlockingConnection(pika.URLParameters(f"amqp://{app.address('mq')}")) as broker,
    ):
        channel = broker.channel()
        channel.confirm_delivery()
        for name, more in {"classic": {}, "quorum": {"x-delivery-limit": 1}}.items():
            channel.queue_declare(name, durable=True, arguments={"x-queue-type": name, **more})
            channel.queue_bind(name, "amq.fanout")
        for body in "bca":
            channel.basic_publish("amq.fanout", "key", body, pika.BasicProperties(headers={"n": 1}))
        with Stores(stores_of(app)) as stores:
            for name in ("classic", "quorum") * 2:
                method, properties, body = channel.basic_get(name, auto_ack=True)
                assert (method.routing_key, properties.headers["n"], body) == ("key", 1, b"b")
                channel.basic_publish("", name, "d")
                assert rows() == [(f"mq:{name}", "d", True), (f"mq:{name}", "b", False)]
                stores.reset()
                assert not rows()
            channel.queue_declare("held", durable=True)
            channel.basic_consume("held", print)
            for _ in range(2):
                channel.basic_publish("", "held", "e")
                assert rows() == [("mq:held", None, True)]
                stores.reset()
            assert not stores.gaps
            assert "counted, but not reset" in stores.notes[0]
            channel.queue_declare("log", durable=True, arguments={"x-queue-type": "stream"})
            assert not rows()
            assert "`mq:log` is a stream" in stores.gaps[0]


def test_a_store_that_cannot_be_read_is_a_gap_only_once_it_is_called():
    with crosswind.start(api=crosswind.Stub(), index=crosswind.Stub()) as app:
        exchanges = Exchanges(app, {"index": "index is not read"}, remarks := Remarks())
        for role, gaps in (("api", []), ("index", ["index is not read; client calls it at POST /add"])):
            urllib.request.urlopen(f"http://{app.address(role)}/add", b"").close()
            assert (exchanges.delta(), remarks.gaps) == ({}, gaps)
