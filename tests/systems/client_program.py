"""A client program for shaped_store.py. It dies after writing certain elements, and misbehaves on request."""

import json
import os
import socket
import sys

FATAL_EVERY = 10


def serve():
    print("a line that some library logs")
    print('{"id": 0}', flush=True)
    store = None
    for line in sys.stdin:
        request = json.loads(line)
        reply = {"type": "ok", "value": None}
        match request["f"], request["args"]:
            case "open", [{"host": host, "port": port}, _]:
                store = socket.create_connection((host, port)).makefile("rw")
            case "append", [key, element]:
                ask(store, "append", key, element)
                if element % FATAL_EVERY == 0:
                    sys.exit("out of memory")
            case "read_list", [key]:
                reply["value"] = ask(store, "read", key, None)
            case "pid", _:
                reply["value"] = os.getpid()
            case "echo", [wanted_reply]:
                reply = wanted_reply
            case "ignore", _:
                continue
            case "die", _:
                sys.exit("out of memory")
        print(json.dumps({"id": request["id"], **reply}), flush=True)


def ask(store, *request):
    print(json.dumps(request), file=store, flush=True)
    return json.loads(store.readline())


if __name__ == "__main__":
    serve()
