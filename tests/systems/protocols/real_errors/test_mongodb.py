"""`error-reply` and a MongoDB that really steps down, shuts down, or has conflicts."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext

import pytest

import crosswind
from tests.systems.protocols.test_bugs_by_name import installed

pymongo = pytest.importorskip("pymongo")
pytestmark = [pytest.mark.long, pytest.mark.systems]


@pytest.fixture(scope="module")
def app():
    with crosswind.start(db=installed(crosswind.MongoDB(), "mongodb")) as app:
        yield app


@pytest.fixture
def rival(app):
    with pymongo.MongoClient(app.address("db", direct=True), directConnection=True) as client:
        yield client


def injected(app, at, **how):
    return app.fault("error-reply", "client", "db", at=at, **how)


def lead(app, rival):
    rival.admin.command("replSetFreeze", 0)
    app.eventually(lambda: rival.admin.command("hello")["isWritablePrimary"], within_s=30)


@contextmanager
def stepped_down(app, rival):
    rival.admin.command("replSetStepDown", 600, force=True)
    yield
    lead(app, rival)


def seen(error):
    """Return what drivers and applications go by."""
    details = error.details
    return (
        type(error),
        details["code"],
        details["codeName"],
        sorted(error._error_labels),
        "topologyVersion" in details,
    )


def outcome(app, rival, trouble, act):
    rival.shop.jobs.delete_many({})
    # In this mode the driver learns of a step-down only from an error.
    options = {"retryWrites": False, "retryReads": False, "serverMonitoringMode": "poll"}
    with pymongo.MongoClient(app.address("db"), heartbeatFrequencyMS=600_000, **options) as client:
        client.shop.jobs.find_one()
        with trouble, pytest.raises(pymongo.errors.PyMongoError) as raised:
            act(client)
    return seen(raised.value), rival.shop.jobs.distinct("_id")


def retryable(client):
    client.shop.command(
        "insert", "jobs", documents=[{"_id": 1}], txnNumber=pytest.importorskip("bson").Int64(1)
    )


@pytest.mark.parametrize(
    ("at", "act"),
    [
        ("insert", lambda client: client.shop.jobs.insert_one({"_id": 1})),
        ("insert", retryable),
        ("find", lambda client: client.shop.jobs.find_one()),
    ],
    ids=["write", "retryable write", "read"],
)
def test_a_primary_that_has_stepped_down(app, rival, at, act):
    real = outcome(app, rival, stepped_down(app, rival), act)
    assert outcome(app, rival, injected(app, at, before=True), act) == real


def test_a_read_that_accepts_a_secondary_survives_a_step_down(app, rival):
    with pymongo.MongoClient(app.address("db"), readPreference="primaryPreferred") as client:
        client.shop.jobs.find_one()
        assert [it.error for it in app.exchanges() if it.label == "find jobs"][-1] == "InterruptedAtShutdown"
        with stepped_down(app, rival):
            client.shop.jobs.find_one()


@pytest.mark.parametrize("at", ["insert", "commitTransaction"])
def test_a_transaction_that_fails(app, rival, at):
    def act(disturb):
        def transact(client):
            with client.start_session() as session:
                session.start_transaction()
                client.shop.jobs.find_one(session=session)
                if disturb and at == "insert":
                    rival.shop.jobs.insert_one({"_id": 1})
                    rival.shop.jobs.delete_one({"_id": 1})
                client.shop.jobs.insert_one({"_id": 1}, session=session)
                if disturb:
                    rival.admin.command("killSessions", [session.session_id])
                session.commit_transaction()

        return transact

    rival.shop.jobs.insert_one({})
    assert outcome(app, rival, injected(app, at), act(False)) == outcome(app, rival, nullcontext(), act(True))


def test_a_primary_that_steps_down_while_a_write_waits_for_a_member(app, rival):
    def write(w):
        concern = pymongo.WriteConcern(w=w)
        return lambda client: client.shop.get_collection("jobs", write_concern=concern).insert_one({"_id": 1})

    @contextmanager
    def interrupted():
        def step_down():
            app.eventually(lambda: rival.shop.jobs.find_one(1), within_s=30)
            rival.admin.command("replSetStepDown", 600, force=True)

        with ThreadPoolExecutor() as pool:
            done = pool.submit(step_down)
            yield
            done.result()
        lead(app, rival)

    given = outcome(app, rival, injected(app, "insert jobs -> ok", exact=True), write("majority"))
    # A second member that never runs, and has no vote.
    config = rival.admin.command("replSetGetConfig")["config"]
    absent = {"_id": 1, "host": f"{app.address('db', direct=True).host}:1", "votes": 0, "priority": 0}
    config |= {"version": config["version"] + 1, "members": [*config["members"], absent]}
    rival.admin.command("replSetReconfig", config)
    try:
        assert given == outcome(app, rival, interrupted(), write(2))
        assert given[1] == [1]
    finally:
        config |= {"version": config["version"] + 1, "members": config["members"][:1]}
        rival.admin.command("replSetReconfig", config, force=True)


class Standalone(crosswind.MongoDB):
    def start(self, node, nodes):
        start = super().start(node, nodes)
        return [it for it in start.command if it != "--replSet=rs0"]


def test_a_server_without_a_replica_set_that_shuts_down():
    role = installed(Standalone(), "mongodb")
    with crosswind.start(db=role) as app, pymongo.MongoClient(app.address("db"), retryReads=False) as client:
        client.shop.jobs.insert_one({})
        with injected(app, "find"), pytest.raises(pymongo.errors.PyMongoError) as given:
            client.shop.jobs.find_one()
        with ThreadPoolExecutor() as pool:
            slow = pool.submit(client.shop.jobs.find_one, {"$where": "sleep(60000) || true"})
            app.eventually(lambda: client.admin.command("currentOp", op="query", ns="shop.jobs")["inprog"])
            with app.stopped("db"):
                # Ours also has the topology's version. Or the driver would wait for news of a restart that never comes.
                assert seen(slow.exception())[:-1] == seen(given.value)[:-1]
