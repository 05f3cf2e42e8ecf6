"""A consumer that sends one mail for each order: `python -m kafka_mailer BROKER LIBRARY early|late`.

early: it commits before it works. A mail is a file, so sending it again does no harm.
"""

import sys
from contextlib import suppress
from pathlib import Path


def with_confluent(broker):
    from confluent_kafka import Consumer, KafkaError, KafkaException

    # With an instance id, a restarted consumer need not wait until its earlier session has ended.
    group = {"group.id": "mailer", "group.instance.id": "mailer", "enable.auto.commit": False}
    prompt = {"enable.partition.eof": True, "socket.timeout.ms": 3000, "reconnect.backoff.max.ms": 500}
    consumer = Consumer({"bootstrap.servers": broker, "auto.offset.reset": "earliest", **group, **prompt})
    consumer.subscribe(["orders"])

    def commit():
        with suppress(KafkaException):
            consumer.commit(asynchronous=False)

    while True:
        order = consumer.poll(1)
        if order is None:
            continue
        if not order.error():
            yield order.value(), commit
        elif order.error().code() == KafkaError._PARTITION_EOF:
            print("consuming", flush=True)


def with_kafka_python(broker):
    from kafka import KafkaConsumer
    from kafka.errors import KafkaError

    group = {"group_id": "mailer", "group_instance_id": "mailer", "enable_auto_commit": False}
    consumer = KafkaConsumer("orders", bootstrap_servers=broker, auto_offset_reset="earliest", **group)

    def commit():
        with suppress(KafkaError):
            consumer.commit()

    is_new = True
    while True:
        for orders in consumer.poll(100, max_records=1).values():
            yield orders[0].value, commit
        if is_new and any(consumer.highwater(it) is not None for it in consumer.assignment()):
            is_new = False
            print("consuming", flush=True)


if __name__ == "__main__":
    broker, library, when = sys.argv[1:]
    for key, commit in {"confluent-kafka": with_confluent, "kafka-python": with_kafka_python}[library](
        broker
    ):
        if when == "early":
            commit()
        Path(f"{key.decode()}.mail").touch()
        if when == "late":
            commit()
