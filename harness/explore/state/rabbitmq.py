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

from crosswind.harness.explore.state.masks import without_tokens
from crosswind.harness.explore.state.tracker import (
    ANSWER_S,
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
    """A message. age: its place among all messages that were read, by which a reset orders a queue"""

    routing_key: str
    body: bytes
    columns: str  # its properties as JSON
    properties: Any = field(compare=False)
    age: int = field(compare=False)


class Queues:
    """Tracks each queue as a table. In a delta, None stands for a message that is only counted."""

    def __init__(
        self, app: App, name: str, amqp: Address, listing: tuple[str, int], remarks: Remarks
    ) -> None:
        self._app = app
        self._name = name
        self._amqp = amqp
        self._listing = listing
        self._remarks = remarks
        self._pika = library("pika")
        self._ages = count()
        self._cursor = 0
        self._read: dict[str, list[_Message]] = {}
        self._left = Counter[str]()  # the messages that consumers have kept through a reset
        self._start = self._contents()

    def delta(self) -> Delta:
        return minus(self._contents(), self._start)

    def _queues(self) -> dict[str, Queue]:
        queues = {}
        for it in census.ask(self._listing, ANSWER_S):
            table = f"{self._name}{'' if it.vhost == '/' else f'/{it.vhost}'}:{it.name}"
            if it.type in (_CLASSIC, _QUORUM):
                queues[table] = it
            else:
                self._remarks.gap(f"`{table}` is a stream or delays messages, and is neither read nor reset")
        return queues

    def _contents(self) -> Delta:
        for it in self._app.exchanges(self._cursor):
            if it.index > self._cursor or (it.target == self._name and not it.routine):
                self._read.clear()
            self._cursor = it.index + 1
        contents: Delta = {}
        for table, queue in self._queues().items():
            self._left[table] = min(self._left[table], queue.ready + queue.held)
            counted = queue.held - self._left[table]
            if queue.consumers or queue.is_exclusive or counted < 0:
                counted += queue.ready
            else:
                if len(self._read.setdefault(table, [])) != queue.ready:
                    self._read[table] = self._browse(queue)
                add(contents, (((table, it), 1) for it in self._read[table]))
            add(contents, [((table, None), counted)])
        return contents

    def _browse(self, queue: Queue) -> list[_Message]:
        messages = []
        with self._channel(queue) as channel:
            for method, properties, body in iter(lambda: channel.basic_get(queue.name), (None, None, None)):
                (properties.headers or {}).pop("x-delivery-count", None)
                properties.user_id = None  # only that user could publish it again
                columns = {name: it for name, it in vars(properties).items() if it}
                text = json.dumps(columns, sort_keys=True, default=str)
                messages.append(_Message(method.routing_key, body, text, properties, next(self._ages)))
            if queue.type == _QUORUM:  # it drops a message that comes back too often
                channel.basic_ack(multiple=True)
                _publish(channel, queue, messages)
            else:
                channel.basic_nack(multiple=True)
            channel.queue_declare(queue.name, passive=True)  # the queue answers once it has them back
        return messages

    def restore(self, wanted: Delta) -> None:
        changed = by_table(minus(wanted, self.delta()))
        targets = by_table(add(dict(self._start), wanted.items()))
        queues = self._queues() if changed else {}
        for table in changed:
            rows = Counter(targets[table])
            counted = rows.pop(None, 0)
            queue = queues.get(table)
            if not queue:
                if rows:
                    self._remarks.gap(f"the queue `{table}` was deleted, which no reset undoes")
                continue
            if not queue.is_exclusive:
                with self._channel(queue) as channel:
                    channel.queue_purge(queue.name)
                    _publish(channel, queue, sorted(rows.elements(), key=lambda it: it.age))
            self._read.pop(table, None)
            self._left[table] = queue.held + (queue.ready if queue.is_exclusive else 0) - counted
            if self._left[table]:
                self._remarks.note(
                    f"the messages that a consumer of `{table}` holds are counted, but not reset"
                )

    def changes(self, delta: Delta) -> Iterator[Change]:
        """Yield the changes. Equal messages with one `message_id` count once, since a consumer can drop the repeat."""
        seen = set()
        for (table, it), copies in delta.items():
            row: dict[str, object] = {"message": "not yet acknowledged"}
            times = abs(copies)
            if it:
                row = {"routing_key": it.routing_key, "body": readable(it.body), **json.loads(it.columns)}
                if message_id := row.pop("message_id", None):
                    identity = table, message_id, it.body, copies > 0
                    times = int(identity not in seen)
                    seen.add(identity)
            old, new = (None, row) if copies > 0 else (row, None)
            yield from [Change(without_tokens(table), "", old, new, "rabbitmq")] * times

    @contextmanager
    def _channel(self, queue: Queue) -> Iterator[Any]:
        """Open a channel for one step, since a fault may restart the broker between two."""
        pika = self._pika
        census.ask(self._listing, ANSWER_S, adds_user=True)
        login = pika.PlainCredentials(census.USER, census.USER)
        settings = pika.ConnectionParameters(
            self._amqp.host, self._amqp.port, queue.vhost, login, blocked_connection_timeout=ANSWER_S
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
