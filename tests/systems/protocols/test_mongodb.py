"""A real MongoDB, with PyMongo."""

from contextlib import suppress

import pytest

import crosswind
from tests.systems.protocols.test_bugs_by_name import installed

pymongo = pytest.importorskip("pymongo")
pytestmark = [pytest.mark.long, pytest.mark.systems]


@pytest.fixture(autouse=True)
def _installed():
    installed(crosswind.MongoDB(), "mongodb")


class Cashier:
    def __init__(self, how):
        self.roles = {
            # The transaction of a crashed worker holds its locks for so long.
            "db": crosswind.MongoDB("--setParameter=transactionLifetimeLimitSeconds=3"),
            "cashier": crosswind.Program(
                f"{{python}} -m mongodb_cashier {{db}} {how}", ready="working", restart=True
            ),
        }


class Server:
    roles = {"db": crosswind.MongoDB()}


def order(app, key):
    def charges():
        with suppress(pymongo.errors.AutoReconnect):  # the server restarts
            shop.orders.update_one({"_id": key}, {"$setOnInsert": {"paid": False}}, upsert=True)
            return shop.orders.find_one(key)["paid"] and [shop.charges.count_documents({"order": key})]

    # Without `directConnection`, the driver would change to the member's address, which leads through the links.
    with pymongo.MongoClient(app.address("db", direct=True), directConnection=True) as client:
        shop = client.shop
        assert app.eventually(charges, within_s=30) == [1]


@pytest.mark.usefixtures("sampled_last_round")
def test_a_worker_without_a_transaction_charges_twice():
    with pytest.raises(AssertionError) as failed:
        crosswind.explore(Cashier("apart"), order)
    assert {str(failure.point) for failure in failed.value.result.failures} == {
        "crash cashier -> db: insert charges -> ok",
        "crash cashier -> db: update orders",
    }


@pytest.mark.usefixtures("sampled_last_round")
def test_a_worker_with_a_transaction_survives():
    # The driver's monitor says hello every ten seconds, so those faults would hit after the checks.
    result = crosswind.explore(Cashier("together"), order, "all", skip="hello.* in a later run")
    assert result.finished
    gaps = [entry for entry in result.account if entry.is_gap]
    assert all("hello" in gap.case and "`skip`" in gap.reason for gap in gaps)


def test_passing_errors_tell_the_truth():
    def error(at, **options):
        return app.fault("error-reply", "client", "db", at=at, exact=True, **options)

    with crosswind.start(Server) as app, pymongo.MongoClient(app.address("db"), retryWrites=False) as client:
        jobs = client.shop.jobs
        with error("insert jobs", before=True), pytest.raises(pymongo.errors.NotPrimaryError):
            jobs.insert_one({"_id": "refused"})
        with error("insert jobs -> ok"), pytest.raises(pymongo.errors.WriteConcernError):
            jobs.insert_one({"_id": "written"})
        with client.start_session() as session, error("commitTransaction of insert jobs", before=True):
            session.start_transaction()
            jobs.insert_one({"_id": "aborted"}, session=session)
            with pytest.raises(pymongo.errors.OperationFailure, match="TransientTransactionError"):
                session.commit_transaction()
            assert not list(
                client.admin.aggregate([{"$currentOp": {}}, {"$match": {"transaction": {"$exists": 1}}}])
            )
        assert jobs.distinct("_id") == ["written"]
