"""A node of a store that talks by UDP. The first node has all data, and the others forward requests to it.

A correct node numbers its requests, repeats them until they are answered, and applies each only once.
"""

import asyncio
import contextlib
import itertools
import json
import sys

REPEAT_S = 0.1
TRIES = 5


class Node(asyncio.DatagramProtocol):
    def __init__(self, primary, bug):
        self.primary = tuple(primary)
        self.bug = bug
        self.values = {}
        self.applied = {}
        self.waiting = {}
        self.numbers = itertools.count()
        self.elements = []

    def apply(self, method, *arguments):
        if method == "add":
            self.elements.append(*arguments)
        elif method == "write":
            self.values.update([arguments])
        else:
            return list(self.elements) if method == "members" else self.values.get(*arguments)
        return None

    def datagram_received(self, data, sender):
        kind, number, body = json.loads(data)
        if kind == "request":
            if (sender, number) not in self.applied or self.bug == "applies-twice":
                self.applied[sender, number] = self.apply(*body)
            self.send(sender, "answer", number, self.applied[sender, number])
            return
        if self.bug == "trusts-order":
            number = min(self.waiting, default=None)
        if number in self.waiting:
            self.waiting.pop(number).set_result(body)

    def send(self, address, *message):
        self.transport.sendto(json.dumps(message).encode(), address)

    async def forward(self, request):
        number = next(self.numbers)
        answer = self.waiting[number] = asyncio.get_running_loop().create_future()
        repeats = self.bug not in ("applies-twice", "trusts-order")
        for _ in range(TRIES):
            self.send(self.primary, "request", number, request)
            if self.bug == "trusts-delivery" and request[0] == "add":
                return None
            await asyncio.wait([answer], timeout=REPEAT_S if repeats else None)
            if answer.done():
                return answer.result()
        if self.bug == "late-means-failed" and request[0] == "add":
            return "failed"
        raise TimeoutError

    async def serve(self, reader, writer):
        with contextlib.suppress(OSError), contextlib.closing(writer):
            async for request in reader:
                writer.write(json.dumps(await self.forward(json.loads(request))).encode() + b"\n")

    async def run(self):
        here = "0.0.0.0", self.primary[1]
        self.transport, _ = await asyncio.get_running_loop().create_datagram_endpoint(lambda: self, here)
        await (await asyncio.start_server(self.serve, *here)).serve_forever()


if __name__ == "__main__":
    asyncio.run(Node(*json.loads(sys.argv[1])).run())
