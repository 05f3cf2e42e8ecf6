"""A real Kafka, with confluent-kafka and kafka-python."""

import pytest

import crosswind
from tests.systems.protocols.test_bugs_by_name import installed

confluent_kafka = pytest.importorskip("confluent_kafka")
pytestmark = [pytest.mark.long, pytest.mark.systems]


@pytest.fixture(autouse=True)
def _installed():
    installed(crosswind.Kafka(), "kafka")


class Mailer:
    start_s = 180

    def __init__(self, library, commits):
        command = f"{{python}} -m kafka_mailer {{kafka}} {library} {commits}"
        self.roles = {
            "kafka": crosswind.Kafka("orders"),
            "mailer": crosswind.Program(command, ready="consuming", restart=True),
        }


class Broker:
    start_s = 180
    roles = {"kafka": crosswind.Kafka("orders")}


def send(address, value, **settings):
    """Return the record's offset."""
    reports = []
    producer = confluent_kafka.Producer({"bootstrap.servers": address, "linger.ms": 0, **settings})
    producer.produce("orders", value, on_delivery=lambda *report: reports.append(report))
    producer.flush(30)
    ((error, record),) = reports
    assert error is None
    return record.offset()


def order(app, key):
    send(app.address("kafka", direct=True), key)
    mail = app.node("mailer").directory / f"{key}.mail"
    app.eventually(mail.exists, within_s=20)
    app.stays(mail.exists)


@pytest.mark.parametrize("library", ["confluent-kafka", "kafka-python"])
@pytest.mark.usefixtures("sampled_last_round")
def test_a_consumer_that_commits_before_it_works_loses_an_order(library):
    with pytest.raises(AssertionError) as failed:
        crosswind.explore(Mailer(library, "early"), order, "crash")
    # A crash at the next Fetch may also come between the commit and the work.
    found = [str(failure.point) for failure in failed.value.result.failures]
    assert "crash mailer -> kafka: OffsetCommit orders -> ok" in found


@pytest.mark.parametrize("library", ["confluent-kafka", "kafka-python"])
@pytest.mark.usefixtures("sampled_last_round")
def test_a_consumer_that_works_before_it_commits_survives(library):
    assert crosswind.explore(
        Mailer(library, "late"), order, "lose-request,lose-reply,crash,error-reply"
    ).complete


def test_passing_errors_are_true_and_only_direct_callers_go_past_the_links():
    with crosswind.start(Broker) as app:
        address = app.address("kafka")
        assert send(app.address("kafka", direct=True), "a") == 0
        assert app.exchanges() == []
        with app.fault("error-reply", "client", "kafka", at="Produce orders", before=True):
            assert send(address, "b") == 1
        with app.fault("error-reply", "client", "kafka", at="Produce orders -> ok", exact=True):
            assert send(address, "written twice") == 3
        with app.fault("error-reply", "client", "kafka", at="Produce orders -> ok", exact=True):
            assert send(address, "c", **{"enable.idempotence": True}) == 4
        with app.killed("kafka"):
            pass
        assert send(address, "d") == 5
