"""Mail, MongoDB and S3 on real servers, and stores that cannot be read."""

import random
import urllib.request
from contextlib import closing, suppress
from pathlib import Path

import boto3
import pymongo
import pytest

import crosswind
from crosswind.harness.explore.state import Stores, stores_of
from crosswind.harness.explore.state.exchanges import Exchanges
from crosswind.harness.explore.state.tracker import Remarks
from tests.harness.explore.appfile.test_command import run
from tests.systems.protocols.test_bugs_by_name import installed

pytestmark = [pytest.mark.slow, pytest.mark.systems]
SERVERS = {"mongodb": (crosswind.MongoDB, "mongodb"), "s3": (crosswind.Minio, "minio")}


def server(kind):
    return installed(SERVERS[kind][0](), SERVERS[kind][1])


@pytest.mark.parametrize(
    ("kind", "table", "port"),
    [
        ("smtp", "store:mails", 18471),
        pytest.param("mongodb", "receipts", 18472, marks=pytest.mark.long),
        pytest.param("s3", "store:receipts", 18473, marks=pytest.mark.long),
    ],
)
def test_a_doubled_receipt_is_found_and_its_twin_passes(kind, table, port, tmp_path):
    if kind in SERVERS:
        server(kind)
    (tmp_path / "app.toml").write_text(f"""
        commands.pay = "curl -sS -X POST $URL/pay"
        roles.store = "{kind}"
        roles.api = {{ port = {port}, run = "$PYTHON {Path(__file__).with_name("receipts.py")}" }}""")
    command = f"KIND={kind} crosswind explore app.toml pay --faults=lose-reply,error-reply"
    code, output = run(f"{command} -x", tmp_path)
    assert code == 1 and f"acknowledged:pay:{table}:doubled" in output, output
    code, output = run(f"FIXED=yes {command}", tmp_path)
    assert code == 0, output


def check_random_changes(stores, change, dump, rounds):
    draw, origin = random.Random(1), dump()
    kept = [(stores.start, origin)]
    for _ in range(rounds):
        for _ in range(draw.randrange(4)):
            change(draw)
        now, state = dump(), stores.read()
        assert sum(bool(it.new) for it in state) == len({*now} - {*origin})
        assert sum(bool(it.old) for it in state) == len({*origin} - {*now})
        kept.append((stores.snapshot(), now))
        snapshot, origin = draw.choice(kept)
        stores.reset(snapshot)
        assert sorted(dump()) == sorted(origin)
        assert (stores.read(), stores.verify(), stores.gaps) == ((), [], [])


@pytest.mark.long
def test_mongodb_is_read_and_reset():
    def change(draw):
        one, n = {"_id": draw.randrange(6)}, draw.randrange(9)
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
                assert dump() == before and db.a.index_information()["n_1"]["unique"]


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
            s3.put_object(Bucket="files", Key="a", Body=b"first")
            with Stores(stores_of(app)) as stores:
                check_random_changes(stores, change, dump, 15)


def test_a_store_that_cannot_be_read_is_a_gap_only_once_it_is_called():
    with crosswind.start(api=crosswind.Stub(), index=crosswind.Stub()) as app:
        exchanges = Exchanges(app, {"index": "index is not read"}, remarks := Remarks())
        for role, gaps in (("api", []), ("index", ["index is not read; client calls it at POST /add"])):
            urllib.request.urlopen(f"http://{app.address(role)}/add", b"").close()
            assert (exchanges.delta(), remarks.gaps) == ({}, gaps)
