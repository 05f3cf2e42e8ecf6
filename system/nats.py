"""NATS JetStream (https://nats.io): a key is a subject of a replicated stream, its last message is the value.

Version 2.9.10, which Debian 12 has, loses updates without any fault (nats-server issue 4320):

    pytest --system=nats --workload=register --nemesis=none           # fails

By default, all versions sync their files only every two minutes, not at each write (nats-server issue 7564):

    pytest --system=nats --workload=set --nemesis=power-off           # fails
    pytest --system=nats:Synced --workload=set --nemesis=power-off    # passes with version 2.14

A leader that is cut off may answer reads for a moment after it was replaced:

    pytest --system=nats --workload=register --nemesis=partition      # may fail with version 2.14, too
"""

from __future__ import annotations

import asyncio
import base64
import http.client
import json
import threading
import time
from collections.abc import Coroutine, Sequence
from contextlib import closing, suppress
from functools import cache
from queue import Empty, SimpleQueue
from typing import Any

from crosswind.system import nats_raw
from crosswind.system.interface import Address, Fail, Network, Node, Start, System
from crosswind.system.libraries import library

STREAM = "crosswind"
# Errors of the JetStream API, by err_code.
NO_MESSAGE = 10037
WRONG_SEQUENCE = (10071, 10164)
# How often an update is tried if its condition fails because another client was faster.
ATTEMPTS = 20
# How long a request waits for its reply.
TIMEOUT_S = 5
# How long a poll waits for the first message, and how often an idle consumer sends a heartbeat.
POLL_S = 0.05
HEARTBEAT_S = 1
# Five of these fill a block of the stream. NATS has no setting for the size of its blocks or of its Raft log.
BALLAST_BYTES = 900_000


class Nats(System):
    network: Network = "auto"
    ports = {"client": 4222, "cluster": 6222, "monitor": 8222}
    failover_s = 9.0  # an election starts 4 to 9 s after the leader was last heard
    requires = {"nats-server": "apt-get install nats-server"}
    storage = ""  # further settings of JetStream
    not_promised: tuple[str, ...] = ("power-off",)
    maintenance = ("roll_block", "step_down")

    def start(self, node: Node, nodes: Sequence[Node]) -> Start:
        """Return how to start a server with JetStream, which has a route to each other node."""
        routes = ", ".join(f"nats://{other.address['cluster']}" for other in nodes if other is not node)
        configuration = f"""
            server_name: {node.name}
            listen: "{node.listen["client"]}"
            client_advertise: "{node.address["client"]}"
            http: "{node.listen["monitor"]}"
            jetstream {{ store_dir: "{node.directory}/jetstream", {self.storage} }}
        """
        cluster = f"""
            cluster {{
                name: crosswind
                listen: "{node.listen["cluster"]}"
                cluster_advertise: "{node.address["cluster"]}"
                no_advertise: true
                routes: [{routes}]
            }}
        """
        if routes:  # JetStream refuses a cluster of one
            configuration += cluster
        return Start(["nats-server", "-c", "nats.conf"], files={"nats.conf": configuration})

    def ready(self, node: Node) -> bool:
        return bool(monitor(node, "varz")["server_name"] == node.name)

    def leads(self, node: Node) -> bool:
        """Return whether the node leads the stream or, if no stream exists yet, whether it leads the cluster."""
        status = monitor(node, "jsz?accounts=true&streams=true")
        if "meta_cluster" not in status:
            return not monitor(node, "varz").get("cluster")  # a single server
        accounts = status.get("account_details", ())
        streams = [stream for account in accounts for stream in account.get("stream_detail", ())]
        cluster = streams[0]["cluster"] if streams else status["meta_cluster"]
        return bool(cluster.get("leader") == node.name)

    def roll_block(self, node: Node) -> None:
        """Write and purge large messages, so that the stream starts a new storage block and compacts the old one."""
        with closing(self.Client(node, [node])) as client:
            for _ in range(5):
                client.put("ballast", "x" * BALLAST_BYTES)
            client.api("STREAM.PURGE", {"filter": f"{STREAM}.ballast"})

    def step_down(self, leader: Node) -> None:
        with closing(self.Client(leader, [leader])) as client:
            client.request(f"$JS.API.STREAM.LEADER.STEPDOWN.{STREAM}", "")

    def prepare(self, nodes: Sequence[Node]) -> None:
        """Create the stream, with a replica on each node. It keeps only the last message of each subject."""
        client = self.Client(nodes[0], nodes)
        try:
            client.api(
                "STREAM.CREATE",
                {
                    "name": STREAM,
                    "subjects": [f"{STREAM}.>"],
                    "num_replicas": len(nodes),
                    "max_msgs_per_subject": 1,
                    "storage": "file",
                    "retention": "limits",
                    "discard": "old",
                },
            )
        finally:
            client.close()

    class Client(nats_raw.Requests):
        """A client that sends requests directly to the JetStream API, and never resends a request."""

        max_value_bytes = 100_000
        _consumer: Consumer | None = None

        def __init__(self, node: Node, nodes: Sequence[Node]) -> None:
            self._address = node.address["client"]
            self.connection = Connection(self._address)

        def close(self) -> None:
            # `file` and `socket` are opened on first use, so close only the attributes that exist.
            for name in vars(self).keys() & {"connection", "file", "socket"}:
                getattr(self, name).close()

        def read(self, key: str) -> str | None:
            value, _sequence = self.get(key)
            return value

        def write(self, key: str, value: int) -> None:
            self.put(key, value)

        def delete(self, key: str) -> None:
            """Replace the value by an empty message, as the key-value store of NATS does."""
            self.put(key, "")

        def cas(self, key: str, expected: int | None, new: int) -> bool:
            value, sequence = self.look(key)
            expected_text = None if expected is None else str(expected)
            return value == expected_text and self.put(key, new, after=sequence)

        def append(self, key: str, element: int) -> None:
            for _ in range(ATTEMPTS):
                text, sequence = self.look(key)
                if self.put(key, element if text is None else f"{text},{element}", sequence):
                    return
            raise Fail(f"in all {ATTEMPTS} attempts, another client changed the key first")

        def read_list(self, key: str) -> list[str]:
            text, _ = self.get(key)
            return text.split(",") if text else []

        def add(self, element: int) -> None:
            self.put(f"set.{element}", element)

        def remove(self, element: int) -> None:
            self.api("STREAM.PURGE", {"filter": f"{STREAM}.set.{element}"})

        def members(self) -> list[str]:
            """Return the set's elements, which are the last tokens of the subjects below `set`.

            The server lists the subjects in sorted pages. A concurrent add can repeat a subject on the next page, but
            cannot hide one. A concurrent remove can hide a subject, which makes the read look stale.
            """
            subjects: list[str] = []
            while True:
                page = self.api(
                    "STREAM.INFO", {"subjects_filter": f"{STREAM}.set.>", "offset": len(subjects)}
                )
                if "cluster" in page and not page["cluster"].get("leader"):
                    # Without a leader any replica answers, no matter how far behind it is.
                    raise Fail("the stream has no leader")
                page_subjects = page["state"].get("subjects") or ()
                subjects += page_subjects
                if not page_subjects or len(subjects) >= page.get("total", 0):
                    return [subject.rpartition(".")[2] for subject in dict.fromkeys(subjects)]

        def new_id(self) -> Any:
            """Publish an empty message, and return its sequence number as the new id."""
            return self.request(f"{STREAM}.id", "", "")["seq"]

        def publish(self, element: int) -> Any:
            return self.request(f"{STREAM}.watch.{element}", str(element))["seq"]

        def watch(self, position: int) -> None:
            if self._consumer:
                self._consumer.close()
            self._consumer = Consumer(self.connection, max(1, position))
            self.api("CONSUMER.CREATE", {"stream_name": STREAM, "config": self._consumer.config})

        def poll(self) -> list[tuple[int, bytes]]:
            return self._consumer.take() if self._consumer else []

        def look(self, key: str) -> tuple[str | None, int]:
            """Read a key before updating it. Raises Fail on a network error, since nothing has been written yet."""
            try:
                return self.get(key)
            except OSError as error:
                raise Fail(f"before writing: {error}") from None

        def get(self, key: str) -> tuple[str | None, int]:
            """Return the key's value and the sequence number of its last message.

            Return (None, 0) if the key has no message. A deleted key has the value None and a sequence number.
            """
            try:
                message = self.api("STREAM.MSG.GET", {"last_by_subj": f"{STREAM}.{key}"})["message"]
            except ApiError as error:
                if error.code != NO_MESSAGE:
                    raise
                return None, 0
            return base64.b64decode(message.get("data", "")).decode() or None, message["seq"]

        def put(self, key: str, value: object, after: int | None = None) -> bool:
            """Write a value if the key's last message has the sequence number `after`. Otherwise return False."""
            header = "" if after is None else f"Nats-Expected-Last-Subject-Sequence: {after}\r\n"
            try:
                self.request(f"{STREAM}.{key}", str(value), header)
            except ApiError as error:
                if error.code not in WRONG_SEQUENCE:
                    raise
                return False
            return True

        def api(self, what: str, request: dict[str, Any]) -> dict[str, Any]:
            return self.request(f"$JS.API.{what}.{STREAM}", json.dumps(request))

        def request(self, subject: str, text: str, header: str = "") -> dict[str, Any]:
            """Send a JetStream request, and return the decoded reply. `header` has lines of the form `Name: value`."""
            lines = (line.partition(":") for line in header.splitlines() if line)
            headers = {name: value.strip() for name, _, value in lines}
            if self._is_raw():
                reply = self._raw_request(subject, text.encode(), header)
            else:
                reply = self.connection.request(subject, text.encode(), headers)
            answer: dict[str, Any] = json.loads(reply)
            if "error" in answer:
                raise ApiError(answer["error"])
            return answer


class Synced(Nats):
    """NATS that syncs each message to disk before acknowledging it. Version 2.9 does not support this setting."""

    storage = "sync_interval: always"
    not_promised = ()


class ApiError(ConnectionError):
    """An error reply from JetStream. After most such errors, it is unknown whether the request will take effect."""

    def __init__(self, error: dict[str, Any]) -> None:
        super().__init__(f"{error.get('err_code')}: {error.get('description')}")
        self.code = error.get("err_code")


class Connection:
    """A blocking nats-py connection to one server. It never reconnects.
    Each request has its own reply subject, so a late reply cannot be mistaken for the reply to another request.
    """

    def __init__(self, address: Address) -> None:
        self.nats = library("nats").NATS()
        self._loop = background_loop()
        try:
            self.run(self._connect(address))
        except OSError:
            self.close()
            raise

    def request(self, subject: str, body: bytes, headers: dict[str, str]) -> Any:
        return self.run(self._request(subject, body, headers)).data

    def close(self) -> None:
        with suppress(OSError, AttributeError):  # older versions cannot close what never opened
            self.run(self.nats.close())

    def run(self, call: Coroutine[Any, Any, Any]) -> Any:
        """Run a nats-py coroutine and return its result.

        Raises Fail if no server handles the request, and ConnectionError for any other nats-py error.
        """
        errors = library("nats").errors
        try:
            return asyncio.run_coroutine_threadsafe(asyncio.wait_for(call, TIMEOUT_S), self._loop).result()
        except errors.NoRespondersError:
            raise Fail("no server handles requests to JetStream") from None
        except errors.Error as error:
            raise ConnectionError(str(error)) from None

    async def _connect(self, address: Address) -> None:
        """Connect to the server. Raises ConnectionError if nats-py needs more than one attempt."""
        # This future tells waiting requests that the connection has ended. It is cancelled instead of resolved, because
        # both callbacks may run, and only cancelling works more than once.
        self._closed = self._loop.create_future()

        async def on_end(error: Exception | None = None) -> None:
            self._closed.cancel()

        await self.nats.connect(
            f"nats://{address}",
            allow_reconnect=False,
            max_reconnect_attempts=1,  # also limits the first connection; 0 would mean no limit
            reconnect_time_wait=0,
            connect_timeout=1,
            closed_cb=on_end,
            error_cb=on_end,
        )
        # nats-py may have connected at its second attempt. In that case `error_cb` has already cancelled `_closed`,
        # and every request would take the connection for closed.
        if self._closed.done():
            raise ConnectionError("the first attempt to connect failed")

    async def _request(self, subject: str, body: bytes, headers: dict[str, str]) -> Any:
        """Send a request and return the reply. Unlike nats-py, stop waiting if the connection closes."""
        reply = asyncio.create_task(self.nats.request(subject, body, timeout=None, headers=headers or None))
        try:
            await asyncio.wait([reply, self._closed], return_when=asyncio.FIRST_COMPLETED)
            if not reply.done():
                raise ConnectionError(f"the connection failed: {self.nats.last_error}")
            return reply.result()
        finally:
            reply.cancel()


class Consumer:
    """The client side of an ordered JetStream push consumer.

    NATS may drop messages in transit. As in the official clients, the subscription ends if heartbeats stop or if the
    consumer sequence numbers have a gap. A gap only in the stream sequence numbers is left for the checker to judge.
    """

    def __init__(self, connection: Connection, start: int) -> None:
        """Subscribe to a new inbox, for the messages from the stream position `start` on.

        `config` describes the JetStream consumer that delivers to that inbox. The caller must create it.
        """
        self._connection = connection
        self._first_position = start
        self._messages: SimpleQueue[Any] = SimpleQueue()
        self._received_count = 0
        self._last_message_s = time.monotonic()
        inbox = connection.nats.new_inbox()
        self._subscription = connection.run(connection.nats.subscribe(inbox, cb=self._receive))
        self.config = {
            "deliver_subject": inbox,
            "filter_subject": f"{STREAM}.watch.>",
            "deliver_policy": "by_start_sequence",
            "opt_start_seq": start,
            "ack_policy": "none",
            "idle_heartbeat": HEARTBEAT_S * 10**9,
            "num_replicas": 1,
            "mem_storage": True,
        }

    def take(self) -> list[tuple[int, bytes]]:
        """Return (stream sequence number, body) for each message that has arrived.

        Raises ConnectionError if a message was lost on its way, or if three heartbeats in a row are missing.
        """
        events: list[tuple[int, bytes]] = []
        with suppress(Empty):
            while True:
                # Wait only for the first event. After that, take just what has arrived already.
                message = self._messages.get(block=not events, timeout=POLL_S)
                if message.data:
                    self._received_count += 1
                    sent_count = message.metadata.sequence.consumer
                    position = message.metadata.sequence.stream
                    # A replica that has not reached the requested start yet delivers from the end of its own stream.
                    # So it may send messages from before the start, and these are skipped.
                    if position >= self._first_position:
                        # The start is reached. Skip nothing from now on, so that the checker sees every event.
                        self._first_position = 0
                        events.append((position, message.data))
                else:  # a heartbeat, which says how many messages the server has sent
                    sent_count = int((message.headers or {}).get("Nats-Last-Consumer", self._received_count))
                if sent_count != self._received_count:
                    raise ConnectionError(
                        f"the consumer sent {sent_count} messages, and {self._received_count} arrived"
                    )
        if not events and time.monotonic() > self._last_message_s + 3 * HEARTBEAT_S:
            raise ConnectionError("the consumer sends no heartbeats")
        return events

    def close(self) -> None:
        self._connection.run(self._subscription.unsubscribe())

    async def _receive(self, message: Any) -> None:
        self._last_message_s = time.monotonic()
        self._messages.put(message)


@cache
def background_loop() -> asyncio.AbstractEventLoop:
    """Return the event loop in which nats-py runs, so that the client's methods need not be `async`."""
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, name="nats", daemon=True).start()
    return loop


def monitor(node: Node, path: str) -> dict[str, Any]:
    """Fetch JSON from the node's monitoring endpoint. This uses http.client, since urllib would obey `http_proxy`."""
    with closing(http.client.HTTPConnection(node.address["monitor"], timeout=1)) as connection:
        connection.request("GET", f"/{path}")
        response = connection.getresponse()
        if response.status != http.client.OK:
            raise ConnectionError(f"/{path}: HTTP {response.status}")
        status: dict[str, Any] = json.load(response)
        return status
