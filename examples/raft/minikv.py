"""Tells Crosswind how to run the store in this folder. `go build` builds it."""

from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path

import crosswind

PROGRAM = Path(__file__).with_name("minikv")


def operation(entry):
    name = {"PUT": "write", "POST": "append"}.get(entry["method"])
    return (name, entry["key"], entry["value"]) if name else None


class MiniKv(crosswind.System):
    raft = crosswind.Raft("raft.proto", operation=operation)
    ports = {"http": 8000, "raft": 8001}
    failover_s = 1
    requires = {str(PROGRAM): "go build"}

    def start(self, node, nodes):
        peers = [other.address["raft"] for other in nodes if other.name != node.name]
        return [PROGRAM, node.name, node.listen["http"], node.listen["raft"], *peers]

    class Client:
        def __init__(self, node, nodes):
            address = node.address["http"]
            self.connection = HTTPConnection(address.host, address.port, timeout=2)

        def read(self, key):
            return self._request("GET", f"/{key}") or None

        def write(self, key, value):
            self._request("PUT", f"/{key}?value={value}")

        def read_list(self, key):
            return self._request("GET", f"/{key}").splitlines()

        def append(self, key, element):
            self._request("POST", f"/{key}?value={element}")

        def close(self):
            self.connection.close()

        def _request(self, method, path):
            self.connection.request(method, path)
            response = self.connection.getresponse()
            text = response.read().decode()
            if response.status == HTTPStatus.MISDIRECTED_REQUEST:
                raise crosswind.Fail(text.strip())
            if response.status != HTTPStatus.OK:
                raise ConnectionError(response.reason)
            return text
