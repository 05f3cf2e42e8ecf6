"""With a real server and a real client library, `explore` finds a bug by name, and its repair passes as complete."""

import contextlib
import json

import grpc
import pymysql
import pytest
from celery import Celery
from celery.exceptions import OperationalError

import crosswind
from crosswind.harness.adapters.system import lacks
from tests.required import lacking

pytestmark = [pytest.mark.slow, pytest.mark.systems, pytest.mark.usefixtures("sampled_last_round")]


def installed(role, name):
    for program, remedy in role.requires.items():
        if lacks(program):
            lacking(name, program, f"not installed: {remedy}")
    return role


def failures(*arguments, **options):
    with pytest.raises(AssertionError) as found:
        crosswind.explore(*arguments, **options)
    return [str(trial.point) for trial in found.value.result.failures]


def connect(at):
    return pymysql.connect(host=at.host, port=at.port, user="root", database="test", read_timeout=5)


class Database(crosswind.MySQL):
    def prepare(self, nodes):
        with connect(nodes[0].listen["sql"]) as db, db.cursor() as cursor:
            cursor.execute("CREATE TABLE IF NOT EXISTS charges (id VARCHAR(64))")
            cursor.execute("CREATE TABLE IF NOT EXISTS keyed_charges (id VARCHAR(64) PRIMARY KEY)")


def charge_into(table):
    def charge(app, key):
        for _ in range(3):
            with contextlib.suppress(pymysql.OperationalError), connect(app.address("db")) as db:
                db.cursor().execute(f"INSERT IGNORE INTO {table} VALUES (%s)", [key])
                db.commit()
                break
        with connect(app.address("db", direct=True)) as db:
            assert db.cursor().execute(f"SELECT id FROM {table} WHERE id = %s", [key]) == 1

    return charge


class Ledger:
    roles = {"db": Database()}


@pytest.mark.long
def test_a_retry_after_a_lost_commit_charges_twice_on_mysql():
    installed(Ledger.roles["db"], "mysql")
    faults = "lose-request,lose-reply,error-reply"
    assert failures(Ledger, charge_into("charges"), faults) == [
        "lose-reply client -> db: COMMIT of INSERT charges -> ok"
    ]
    assert crosswind.explore(Ledger, charge_into("keyed_charges"), faults).complete


class Shop:
    def __init__(self, late):
        alone = "--without-mingle --without-gossip --without-heartbeat"
        command = f"celery -b amqp://guest:guest@{{mq}} -A invoices worker -c1 -linfo {alone}"
        self.roles = {
            "mq": installed(crosswind.RabbitMQ(), "amqp"),
            "worker": crosswind.Program(command, env={"LATE": "yes" * late}, ready="ready."),
        }


def order(app, key):
    invoice = app.directory / key
    broker = f"amqp://guest:guest@{app.address('mq')}"
    for _ in range(3):  # Celery's own retries leave out the opening of a channel
        celery = Celery(broker=broker, broker_transport_options={"confirm_publish": True})
        with contextlib.suppress(OperationalError), celery:
            celery.send_task("invoice", [str(invoice)])
            break
    app.eventually(invoice.exists, within_s=10)


@pytest.mark.long  # each trial of a first run starts RabbitMQ anew
def test_celery_loses_a_job_that_it_acknowledges_early_on_rabbitmq():
    assert failures(Shop(late=False), order, "crash") == ["crash worker -> mq: ack celery -> sent"]


@pytest.mark.long
def test_celery_loses_no_job_that_it_acknowledges_late_on_rabbitmq():
    assert crosswind.explore(Shop(late=True), order, "crash,lose-reply").complete


class Bank:
    def __init__(self, *flags):
        self.roles = {
            "bank": crosswind.Program(["{python}", "{here}/bank.py", "{listen}", *flags], port=50051)
        }


RETRY = {
    "maxAttempts": 5,
    "initialBackoff": "0.1s",
    "maxBackoff": "1s",
    "backoffMultiplier": 2,
    "retryableStatusCodes": ["UNAVAILABLE"],
}


def pay(app, key):
    config = json.dumps({"methodConfig": [{"name": [{}], "retryPolicy": RETRY}]})
    with grpc.insecure_channel(app.address("bank"), [("grpc.service_config", config)]) as channel:
        channel.unary_unary("/shop.Bank/Pay")(key.encode(), timeout=20, wait_for_ready=True)
    with grpc.insecure_channel(app.address("bank", direct=True)) as channel:
        assert channel.unary_unary("/shop.Bank/Count")(key.encode(), timeout=20) == b"1"


def test_the_retry_policy_of_grpc_charges_twice():
    faults = "lose-request,lose-reply,error-reply"
    assert sorted(failures(Bank(), pay, faults)) == [
        f"{fault} client -> bank: /shop.Bank/Pay -> ok" for fault in ("error-reply", "lose-reply")
    ]
    assert crosswind.explore(Bank("--idempotent"), pay, faults).complete
