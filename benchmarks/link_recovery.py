"""Measure how soon a gRPC stream recovers after a cut: behind our link proxy, and on a real network.

    python benchmarks/link_recovery.py [REPEATS]        (Linux, root, iproute2; some minutes)

The real network is a veth pair into a network namespace. A cut sends its frames to a MAC address that does
not exist, so they are lost silently, as with iptables' DROP. Both ends send a message every 150 ms, like
Raft's heartbeats. Printed: seconds from the end of the cut to the first message that arrives, with quartiles.
"""

from __future__ import annotations

import asyncio
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import grpc

ROOT = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(ROOT))

from crosswind.clusters.machine.supervisor_client import Supervision  # noqa: E402
from crosswind.system.orchestrator.rpc import CHANNEL_OPTIONS, SERVER_OPTIONS  # noqa: E402

CUTS_S = (0.1, 0.3, 0.6, 0.8, 1.0, 3.0)
REPEATS = int(sys.argv[1]) if sys.argv[1:] and sys.argv[1].isdigit() else 15
INTERVAL_S = 0.15
CLIENT_NODE = "cp-aws-1"
SERVER_NODE = "cp-gcp-1"
NAMESPACE = "crosswind-bench"
OUR_DEVICE = "cwbench0"
THEIR_DEVICE = "cwbench1"
OUR_IP = "10.77.99.1"
THEIR_IP = "10.77.99.2"
UNUSED_MAC = "02:00:00:00:00:99"

Cut = Callable[[bool], Awaitable[None]]


async def send_heartbeats(call: Any) -> None:
    with suppress(grpc.RpcError, asyncio.InvalidStateError, grpc.aio.InternalError, grpc.aio.UsageError):
        while True:
            await call.write(b"x" * 40)
            await asyncio.sleep(INTERVAL_S)


async def serve(address: str) -> None:
    async def converse(_request: Any, context: Any) -> None:
        sender = asyncio.create_task(send_heartbeats(context))
        with suppress(grpc.RpcError, asyncio.InvalidStateError):
            while await context.read() is not grpc.aio.EOF:
                pass
        sender.cancel()

    server = grpc.aio.server(options=SERVER_OPTIONS)
    handler: Any = grpc.stream_stream_rpc_method_handler(converse)
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("bench", {"Talk": handler}),))
    server.add_insecure_port(address)
    await server.start()
    await server.wait_for_termination()


class Listener:
    """Keeps a stream open, reconnects when it breaks, and sets `arrived` for each message."""

    def __init__(self, address: str) -> None:
        self.arrived = asyncio.Event()
        self._channel = grpc.aio.insecure_channel(address, options=CHANNEL_OPTIONS)
        self._running = asyncio.create_task(self._run())

    async def _run(self) -> None:
        while True:
            call: Any = self._channel.stream_stream("/bench/Talk")(wait_for_ready=True)
            sender = asyncio.create_task(send_heartbeats(call))
            with suppress(grpc.RpcError):
                while await call.read() is not grpc.aio.EOF:
                    self.arrived.set()
            sender.cancel()
            await asyncio.sleep(0.01)

    async def close(self) -> None:
        self._running.cancel()
        await self._channel.close()


async def measure(address: str, cut: Cut) -> None:
    """Cut the link to a server for each length in CUTS_S, and print how soon messages arrive after the cut."""
    listener = Listener(address)
    await asyncio.wait_for(listener.arrived.wait(), 10)
    for cut_s in CUTS_S:
        took_s = []
        for number in range(REPEATS):
            # Let the stream recover. The pause grows a little, so that each cut begins at another point between two
            # keepalives.
            await asyncio.sleep(1.2 + 0.5 * number / REPEATS)
            await cut(True)
            await asyncio.sleep(cut_s)
            await cut(False)
            mended_s = time.monotonic()
            listener.arrived.clear()
            await asyncio.wait_for(listener.arrived.wait(), 20)
            took_s.append(time.monotonic() - mended_s)
        low_s, median_s, high_s = statistics.quantiles(took_s, n=4)
        print(f"  cut {cut_s:3.1f} s: {median_s:5.2f} s  ({low_s:.2f} … {high_s:.2f})", flush=True)
    await listener.close()


def ip(*arguments: str, inside: bool = False) -> str:
    prefix = ["ip", "netns", "exec", NAMESPACE] if inside else []
    return subprocess.run([*prefix, "ip", *arguments], check=True, capture_output=True, text=True).stdout


def mac_address(device: str, *, inside: bool) -> str:
    return ip("link", "show", device, inside=inside).split("link/ether ")[1].split()[0]


def set_neighbour(ip_address: str, mac: str, device: str, *, inside: bool) -> None:
    """Make a device send the frames for an IP address to this MAC address."""
    ip("neigh", "replace", ip_address, "lladdr", mac, "nud", "permanent", "dev", device, inside=inside)


@asynccontextmanager
async def real_network() -> AsyncIterator[Cut]:
    """Connect a new network namespace by a veth pair, and yield the function that cuts or mends that link."""
    ip("netns", "add", NAMESPACE)
    try:
        ip("link", "add", OUR_DEVICE, "type", "veth", "peer", "name", THEIR_DEVICE, "netns", NAMESPACE)
        ip("addr", "add", f"{OUR_IP}/24", "dev", OUR_DEVICE)
        ip("link", "set", OUR_DEVICE, "up")
        ip("addr", "add", f"{THEIR_IP}/24", "dev", THEIR_DEVICE, inside=True)
        ip("link", "set", THEIR_DEVICE, "up", inside=True)
        our_mac = mac_address(OUR_DEVICE, inside=False)
        their_mac = mac_address(THEIR_DEVICE, inside=True)

        async def cut(is_cut: bool) -> None:
            # Frames for a MAC address that nobody has are dropped silently, as on a broken network.
            set_neighbour(THEIR_IP, UNUSED_MAC if is_cut else their_mac, OUR_DEVICE, inside=False)
            set_neighbour(OUR_IP, UNUSED_MAC if is_cut else our_mac, THEIR_DEVICE, inside=True)

        await cut(False)
        yield cut
    finally:
        ip("netns", "del", NAMESPACE)


@asynccontextmanager
async def server(address: str, *prefix: str) -> AsyncIterator[None]:
    process = await asyncio.create_subprocess_exec(*prefix, sys.executable, __file__, "--serve", address)
    try:
        yield
    finally:
        process.kill()
        await process.wait()


async def main() -> None:
    """Measure the recovery after a cut on a real network, and then through Crosswind's link proxy."""
    print("real network that drops packets:")
    address = f"{THEIR_IP}:15051"
    async with real_network() as cut, server(address, "ip", "netns", "exec", NAMESPACE):
        await measure(address, cut)

    print("link proxy:")
    with tempfile.TemporaryDirectory() as directory:
        supervision = await Supervision.start(Path(directory) / "log", print)
        links = [(CLIENT_NODE, SERVER_NODE), (SERVER_NODE, CLIENT_NODE)]
        addresses = await supervision.ask(
            "open", nodes=[CLIENT_NODE, SERVER_NODE], dials=links, delays_s=[], seed=1
        )
        proxy_address = next(
            address
            for source, target, address in addresses["links"]
            if (source, target) == (CLIENT_NODE, SERVER_NODE)
        )

        async def cut_proxy(is_cut: bool) -> None:
            if is_cut:
                # The request is not awaited, so that its answer does not lengthen the cut.
                cutting = asyncio.create_task(supervision.ask("cut", links=links, kind="packets"))
                await asyncio.sleep(0)  # Let the task start, so that it sends the request.
                cutting.add_done_callback(lambda task: task.result())
            else:
                await supervision.ask("mend", links=links)

        async with server(addresses["grpc"][SERVER_NODE]):
            await measure(proxy_address, cut_proxy)
        await supervision.close()


if __name__ == "__main__":
    if sys.argv[1:2] == ["--serve"]:
        asyncio.run(serve(sys.argv[2]))
    elif sys.platform != "linux" or os.geteuid() != 0:
        sys.exit("link_recovery: needs root on Linux, to make a network namespace")
    else:
        asyncio.run(main())
