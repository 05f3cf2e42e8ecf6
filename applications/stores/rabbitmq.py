"""Tracks the messages that wait in RabbitMQ.

To read a message, a client must take it and put it back. That would disturb a consumer, so the messages of a queue
with consumers are only counted.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import count
from typing import Any

from crosswind.applications.stores.masks import without_tokens
from crosswind.applications.stores.tracker import (
    REPLY_TIMEOUT_S,
    Change,
    Delta,
    Remarks,
    StoreError,
    add,
    by_table,
    minus,
    readable,
)
from crosswind.harness.scripted import App
from crosswind.system.interface import Address
from crosswind.system.libraries import library
from crosswind.system.servers import rabbitmq_census as census
from crosswind.system.servers.rabbitmq_census import Queue

_CLASSIC = "rabbit_classic_queue"
_QUORUM = "rabbit_quorum_queue"
_EXCHANGE = "crosswind"
_NOT_FOUND = 404


@dataclass(frozen=True)
class _Message:
    """A message in a queue.

    age: its index among all messages that were read, by which a reset orders a queue
    """

    routing_key: str
    body: bytes
    columns: str  # its properties as JSON
    properties: Any = field(compare=False)
    age: int = field(compare=False)


class Queues:
    """Tracks each queue as a table. In a delta, None stands for a message that is only counted."""

    def __init__(
        self, app: App, name: str, amqp: Address, census_address: tuple[str, int], remarks: Remarks
    ) -> None:
        self._app = app
        self._name = name
        self._amqp = amqp
        self._census_address = census_address
        self._remarks = remarks
        self._pika = library("pika")
        self._ages = count()
        self._cursor = 0
        self._cached_messages: dict[str, list[_Message]] = {}
        self._leftover_counts = Counter[str]()  # the messages that consumers have kept through a reset
        self._start = self._contents()

    def delta(self) -> Delta:
        return minus(self._contents(), self._start)

    def _queues(self) -> dict[str, Queue]:
        queues = {}
        for queue in census.ask(self._census_address, REPLY_TIMEOUT_S):
            vhost = "" if queue.vhost == "/" else f"/{queue.vhost}"
            table = f"{self._name}{vhost}:{queue.name}"
            if queue.type in (_CLASSIC, _QUORUM):
                queues[table] = queue
            else:
                self._remarks.gap(f"`{table}` is a stream or delays messages, and is neither read nor reset")
        return queues

    def _contents(self) -> Delta:
        """Return all messages that the queues hold now, apart from those that have outlived a reset."""
        # The messages that were read earlier are still valid, unless someone may have called the broker since.
        for exchange in self._app.exchanges(self._cursor):
            has_missed_exchanges = exchange.index > self._cursor
            if has_missed_exchanges or (exchange.target == self._name and not exchange.routine):
                self._cached_messages.clear()
            self._cursor = exchange.index + 1

        contents: Delta = {}
        for table, queue in self._queues().items():
            # `ready` messages wait in the queue, and `held` ones are with a consumer, which has not acknowledged them.
            # Held messages cannot be read, so they are only counted. The count leaves out the leftovers, which are the
            # messages that the last reset could not remove.
            self._leftover_counts[table] = min(self._leftover_counts[table], queue.ready + queue.held)
            unread_count = queue.held - self._leftover_counts[table]
            # The ready messages are not read either if we cannot take them, or if some leftovers have returned to the
            # queue. A negative count shows the latter.
            if queue.consumers or queue.is_exclusive or unread_count < 0:
                unread_count += queue.ready
            else:
                self._cached_messages.setdefault(table, [])
                if len(self._cached_messages[table]) != queue.ready:
                    self._cached_messages[table] = self._browse(queue)
                add(contents, (((table, message), 1) for message in self._cached_messages[table]))
            add(contents, [((table, None), unread_count)])
        return contents

    def _browse(self, queue: Queue) -> list[_Message]:
        """Take all messages from a queue, put them back, and return them."""
        messages = []
        with self._channel(queue) as channel:
            # `basic_get` returns three Nones once the queue is empty.
            for method, properties, body in iter(lambda: channel.basic_get(queue.name), (None, None, None)):
                (properties.headers or {}).pop("x-delivery-count", None)
                properties.user_id = None  # only that user could publish it again
                columns = {name: value for name, value in vars(properties).items() if value}
                text = json.dumps(columns, sort_keys=True, default=str)
                messages.append(_Message(method.routing_key, body, text, properties, next(self._ages)))
            # A quorum queue drops a message that is put back too often. So its messages are published anew instead.
            if queue.type == _QUORUM:
                channel.basic_ack(multiple=True)
                _publish(channel, queue, messages)
            else:
                channel.basic_nack(multiple=True)
            channel.queue_declare(queue.name, passive=True)  # the queue answers once it has them back
        return messages

    def restore(self, target: Delta) -> None:
        """Purge each queue that differs from the target, and publish the target's messages in their order."""
        # `target` is a delta from the start. Adding it to the start gives the full contents that each queue must have.
        changed_tables = by_table(minus(target, self.delta()))
        wanted_contents = by_table(add(dict(self._start), target.items()))
        queues = self._queues() if changed_tables else {}
        for table in changed_tables:
            rows = Counter(wanted_contents[table])
            # None stands for the messages that were only counted. Their content is unknown, so they are not published.
            unread_count = rows.pop(None, 0)
            queue = queues.get(table)
            if not queue:
                if rows:
                    self._remarks.gap(f"the queue `{table}` was deleted, which no reset undoes")
                continue
            if not queue.is_exclusive:
                with self._channel(queue) as channel:
                    channel.queue_purge(queue.name)
                    _publish(channel, queue, sorted(rows.elements(), key=lambda message: message.age))
            self._cached_messages.pop(table, None)

            # A purge cannot remove the messages that a consumer holds, nor any of an exclusive queue. Remember by how
            # many they exceed the target's counted messages. `_contents` subtracts that number, so that the next read
            # matches the target. The number is negative if the queue holds fewer than the target.
            unpurged_count = queue.held + queue.ready if queue.is_exclusive else queue.held
            self._leftover_counts[table] = unpurged_count - unread_count
            if self._leftover_counts[table]:
                self._remarks.note(
                    f"the messages that a consumer of `{table}` holds are counted, but not reset"
                )

    def changes(self, delta: Delta) -> Iterator[Change]:
        """Yield the changes. Equal messages with one `message_id` count once, since a consumer can drop the repeat."""
        seen = set()
        for (table, message), copies in delta.items():
            # A message that was only counted is None, and gets this placeholder as its row.
            row: dict[str, object] = {"message": "not yet acknowledged"}
            row_count = abs(copies)
            if message:
                row = {
                    "routing_key": message.routing_key,
                    "body": readable(message.body),
                    **json.loads(message.columns),
                }
                if message_id := row.pop("message_id", None):
                    identity = table, message_id, message.body, copies > 0
                    row_count = 0 if identity in seen else 1
                    seen.add(identity)
            old, new = (None, row) if copies > 0 else (row, None)
            yield from [Change(without_tokens(table), "", old, new, "rabbitmq")] * row_count

    @contextmanager
    def _channel(self, queue: Queue) -> Iterator[Any]:
        """Open a channel for one step, since a fault may restart the broker between two."""
        pika = self._pika
        census.ask(self._census_address, REPLY_TIMEOUT_S, adds_user=True)
        login = pika.PlainCredentials(census.USER, census.USER)
        settings = pika.ConnectionParameters(
            self._amqp.host, self._amqp.port, queue.vhost, login, blocked_connection_timeout=REPLY_TIMEOUT_S
        )
        try:
            with pika.BlockingConnection(settings) as connection:
                yield connection.channel()
        except pika.exceptions.AMQPError as error:
            if error.args[:1] != (_NOT_FOUND,):  # the queue has just been deleted
                raise StoreError(repr(error)) from None

    def close(self) -> None:
        pass


def _publish(channel: Any, queue: Queue, messages: Sequence[_Message]) -> None:
    """Add messages to one queue. An exchange of our own lets them keep their routing keys."""
    if messages:
        channel.confirm_delivery()
        channel.exchange_declare(_EXCHANGE, "fanout")
        channel.queue_bind(queue.name, _EXCHANGE)
        for message in messages:
            channel.basic_publish(_EXCHANGE, message.routing_key, message.body, message.properties)
        channel.exchange_delete(_EXCHANGE)
