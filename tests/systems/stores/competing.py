"""Logs whose consumers compete for single records: Redis Streams and NATS JetStream, and broken twins."""

import asyncio
import uuid

import nats
import redis
from nats.js import api
from redis.backoff import NoBackoff
from redis.retry import Retry

from crosswind import Start

PARTITIONS = range(4)
BATCH = 20
ACK_WAIT_S = 2


class RedisStreams:
    """A partition is a stream, whose ids are 1-1, 1-2, and so on."""

    ports = {"redis": 6379}
    delivery = "at-least-once"
    competing_consumers = True
    catch_up_s = 3 * ACK_WAIT_S
    uncertain = (redis.ConnectionError, redis.TimeoutError)

    def start(self, node, nodes):
        durable = ["--appendonly", "yes", "--appendfsync", "always"]
        return ["redis-server", "--bind", node.listen["redis"].host, "--protected-mode", "no", *durable]

    def prepare(self, nodes):
        for key in PARTITIONS:
            self.Client(nodes[0], nodes).db.xgroup_create(key, "crosswind", 0, mkstream=True)

    class Client:
        def __init__(self, node, nodes):
            retry = Retry(NoBackoff(), 0)
            self.db = redis.Redis(node.host, node.port, socket_timeout=1, retry=retry, protocol=2)
            self.name = uuid.uuid4().hex
            self.group = None
            self.offsets = {}
            self.polled = []

        def send(self, partition, value):
            return int(self.db.xadd(partition, {"value": value}, "1-*").split(b"-")[1])

        def assign(self, offsets):
            self.offsets = dict(offsets)

        def subscribe(self, group, partitions):
            self.group = group

        def poll(self):
            if self.group:
                streams = self.abandoned() + self.fresh()
            else:
                streams = [
                    (key, self.db.xrange(key, f"1-{at}", count=BATCH)) for key, at in self.offsets.items()
                ]
            self.polled = [
                (int(key), int(name.split(b"-")[1]), int(fields[b"value"]))
                for key, entries in streams
                for name, fields in entries
            ]
            self.offsets.update((key, at + 1) for key, at, _ in self.polled)
            return self.polled

        def abandoned(self):
            idle_ms = ACK_WAIT_S * 1000
            return [(key, self.db.xautoclaim(key, self.group, self.name, idle_ms)[1]) for key in PARTITIONS]

        def fresh(self):
            return self.db.xreadgroup(self.group, self.name, dict.fromkeys(PARTITIONS, ">"), BATCH)

        def commit(self):
            for key, at, _ in self.polled:
                self.db.xack(key, self.group, f"1-{at}")

        def close(self):
            self.db.close()


class RedisNeverClaims(RedisStreams):
    """What a member has taken and not acknowledged stays pending for ever."""

    class Client(RedisStreams.Client):
        def abandoned(self):
            return []


class JetStream:
    """A partition is a stream, and the group a durable pull consumer of each."""

    ports = {"client": 4222}
    delivery = "at-least-once"
    competing_consumers = True
    catch_up_s = 3 * ACK_WAIT_S
    uncertain = (nats.errors.Error,)
    max_deliver = -1

    def start(self, node, nodes):
        settings = f'listen: "{node.listen["client"]}"\njetstream {{ store_dir: "{node.directory}" }}'
        return Start(["nats-server", "-c", "nats.conf"], files={"nats.conf": settings})

    async def prepare(self, nodes):
        client = self.Client(nodes[0], nodes)
        js = await client.connected()
        for key in PARTITIONS:
            await js.add_stream(name=f"log{key}")
            await js.add_consumer(
                f"log{key}", durable_name="crosswind", ack_wait=ACK_WAIT_S, max_deliver=self.max_deliver
            )
        await client.close()

    class Client:
        def __init__(self, node, nodes):
            self.url = f"nats://{node.host}:{node.port}"
            self.connection = nats.NATS()
            self.pulls = {}
            self.polled = []

        async def connected(self):
            if not self.connection.is_connected:
                await self.connection.connect(
                    self.url,
                    allow_reconnect=False,
                    max_reconnect_attempts=1,
                    reconnect_time_wait=0,
                    error_cb=ignore,
                )
            return self.connection.jetstream(timeout=1)

        async def send(self, partition, value):
            js = await self.connected()
            return (await js.publish(f"log{partition}", b"%d" % value)).seq - 1

        async def assign(self, offsets):
            js = await self.connected()
            for key, at in offsets.items():
                start = {"deliver_policy": api.DeliverPolicy.BY_START_SEQUENCE, "opt_start_seq": at + 1}
                own = await js.add_consumer(f"log{key}", ack_wait=3600, inactive_threshold=30, **start)
                self.pulls[key] = await js.pull_subscribe_bind(own.name, f"log{key}")

        async def subscribe(self, group, partitions):
            js = await self.connected()
            self.pulls = {key: await js.pull_subscribe_bind(group, f"log{key}") for key in partitions}

        async def poll(self):
            fetches = (pull.fetch(BATCH, timeout=0.1) for pull in self.pulls.values())
            self.polled = []
            for key, fetched in zip(
                self.pulls, await asyncio.gather(*fetches, return_exceptions=True), strict=True
            ):
                if not isinstance(fetched, Exception):
                    self.polled += [(key, message) for message in fetched]
                elif not isinstance(fetched, TimeoutError):
                    raise fetched
            return [(key, it.metadata.sequence.stream - 1, int(it.data)) for key, it in self.polled]

        async def commit(self):
            for _, message in self.polled:
                await message.ack_sync()

        async def close(self):
            if self.connection.is_connected:
                await self.connection.close()


class JetStreamDeliversOnce(JetStream):
    """The server gives a record up if its first delivery is not acknowledged."""

    max_deliver = 1


async def ignore(error):
    pass
