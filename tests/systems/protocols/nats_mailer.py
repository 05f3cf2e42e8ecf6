"""A consumer of JetStream. It acknowledges an order before it sends the mail ("early"), or after that ("late")."""

import asyncio
import contextlib
import sys
from pathlib import Path

import nats
from nats.js.api import ConsumerConfig


async def main(address, acks):
    server = await nats.connect(address, reconnect_time_wait=0.1, max_reconnect_attempts=-1)
    await server.jetstream().add_stream(name="ORDERS", subjects=["orders.*"])
    orders = await server.jetstream().pull_subscribe("orders.*", "mailer", config=ConsumerConfig(ack_wait=1))
    print("consuming", flush=True)
    while True:
        with contextlib.suppress(TimeoutError):
            (order,) = await orders.fetch(timeout=0.5)
            if acks == "early":
                await order.ack_sync()
            Path(order.data.decode()).touch()
            if acks == "late":
                await order.ack_sync()


asyncio.run(main(*sys.argv[1:]))
