"""A program whose main thread takes its lock twice, and whose task waits for ever."""

import asyncio
import threading

lock = threading.Lock()


def serve():
    lock.acquire()


def apply():
    lock.acquire()


async def replicate():
    await asyncio.Event().wait()


if __name__ == "__main__":
    with lock:
        threading.Thread(target=asyncio.run, args=[replicate()]).start()
        for _ in range(40):
            threading.Thread(target=serve).start()
        print("ready", flush=True)
        apply()
