"""PySyncObj (https://github.com/bakwc/PySyncObj): Raft as a Python library, here in a small key-value
service.

By default, PySyncObj keeps its log only in memory. So acknowledged writes are lost if a majority of nodes is killed:

    pytest --system=pysyncobj --workload=append --nemesis=kill             # fails
    pytest --system=pysyncobj:Journaled --workload=append --nemesis=kill   # files for log and snapshot: usually passes
    pytest --system=pysyncobj:Recorded --nemesis=partition                 # also checks Raft's messages

To test another version than the installed one:

    pip install --target old pysyncobj==0.3.15
    PYSYNCOBJ_PATH=old pytest --system=pysyncobj:Journaled
"""

from __future__ import annotations

import io
import json
import os
import pickle
import socket
import socketserver
import sys
import zlib
from collections.abc import Callable, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

from crosswind.system.interface import Fail, Network, Node, System
from crosswind.system.raft import Raft, Readable

# Answers that say that a request never reached the log.
REFUSED = ("QUEUE_FULL", "MISSING_LEADER")
# The folder with the library; "" for the installed one.
folder = os.environ.get("PYSYNCOBJ_PATH")
LIBRARY = str(Path(folder).absolute()) if folder else ""


class PySyncObj(System):
    network: Network = "auto"
    ports = {"client": 4320, "raft": 4321}
    failover_s = 1.5
    requires = (
        {f"{LIBRARY}/pysyncobj": f"pip install --target {LIBRARY} pysyncobj"}
        if LIBRARY
        else {"pysyncobj": "pip install pysyncobj"}
    )
    journal = ""
    snapshot_entries = 100  # PySyncObj's default is 5,000
    maintenance: tuple[str, ...] = ("compact",)
    not_promised: tuple[str, ...] = ("kill", "stop", "power-off", "crash-point", "bare-majority", "disk")

    def start(self, node: Node, nodes: Sequence[Node]) -> list[object]:
        others = ",".join(other.address["raft"] for other in nodes if other is not node)
        addresses = [node.address["raft"], others, node.listen["raft"], node.listen["client"]]
        # -P keeps this file's folder off the import path, where this file would hide the library.
        return [sys.executable, "-P", __file__, *addresses, self.journal, str(self.snapshot_entries), LIBRARY]

    def ready(self, node: Node) -> bool:
        return self.leads(node) in (True, False)  # any answer shows that the node serves

    def leads(self, node: Node) -> Any:
        client = self.Client(node, [])
        try:
            return client.ask("leads")
        finally:
            client.close()

    def compact(self, node: Node) -> None:
        with closing(self.Client(node, [])) as client:
            client.ask("compact")

    class Client:
        def __init__(self, node: Node, nodes: Sequence[Node]) -> None:
            address = node.address["client"]
            self.socket = socket.create_connection((address.host, address.port), timeout=2)
            self.file = self.socket.makefile("rwb")

        def ask(self, *request: object) -> Any:
            self.file.write(json.dumps(request).encode() + b"\n")
            self.file.flush()
            line = self.file.readline()
            if not line.endswith(b"\n"):
                raise ConnectionError("the node closed the connection")
            answer = json.loads(line)
            if answer.get("error") in REFUSED:
                raise Fail(answer["error"])
            if "error" in answer:
                raise ConnectionError(answer["error"])
            return answer["ok"]

        def read(self, key: str) -> Any:
            return self.ask("get", key)

        def write(self, key: str, value: int) -> None:
            self.ask("put", key, value)

        def delete(self, key: str) -> None:
            self.ask("unset", key)

        def cas(self, key: str, expected: int | None, new: int) -> bool:
            return bool(self.ask("cas", key, expected, new))

        def append(self, key: str, element: int) -> None:
            self.ask("append", key, element)

        def read_list(self, key: str) -> Any:
            return self.ask("get", key)

        def close(self) -> None:
            self.socket.close()


class Journaled(PySyncObj):
    """PySyncObj with its log and its snapshot in files. The log alone is not enough: each snapshot trims it."""

    journal = "journal"
    not_promised = ()


class _DataUnpickler(pickle.Unpickler):
    """A reader of pickles that hold only plain data. It imports nothing, and calls nothing that a pickle names."""

    def find_class(self, module: str, name: str) -> Callable[..., bytes]:
        # Protocol 2 has no type for bytes, and writes them as one of these two calls.
        if (module, name) == ("_codecs", "encode"):
            return lambda text, _encoding: str.encode(text, "latin1")
        if (module, name) == ("__builtin__", "bytes"):
            return lambda: b""
        raise pickle.UnpicklingError(f"expected plain data, but got {module}.{name}")


def decode(stream: Readable) -> dict[str, Any] | None:
    """Read one message between two nodes, which is a compressed pickle after its length."""
    size = int.from_bytes(stream.read(4), sys.byteorder)
    message = _DataUnpickler(io.BytesIO(zlib.decompress(stream.read(size)))).load()
    match message:
        case {"type": "request_vote"}:
            return dict(message)
        case {"type": "response_vote"}:  # A node that refuses its vote sends nothing.
            return {**message, "vote_granted": True}
        case {"type": "append_entries", "entries": entries}:
            named = [{"command": command, "index": index, "term": term} for command, index, term in entries]
            return {**message, "entries": named}
        case {"type": "append_entries"}:
            raise ValueError("a snapshot or a large entry comes in pieces, which are not read")
        case {"type": "next_node_idx", "next_node_idx": next_index}:
            return {"type": "next_node_idx", "success": message["success"], "match_index": next_index - 1}
    return None


class Recorded(Journaled):
    """PySyncObj with its messages checked against Raft's rules. It takes no snapshots, since `decode` reads none."""

    snapshot_entries = 1_000_000
    maintenance = ()
    raft = Raft(
        decode=decode,
        duplex=True,
        port="raft",
        calls={"next_node_idx": "AppendEntriesReply"},
        fields={"success": "success"},  # Although this reply has no term, it is more than a receipt.
    )


def serve(
    me: str, others: str, bind: str, listen: str, journal: str, snapshot_entries: str = "", library: str = ""
) -> None:
    """Run a node. Every operation, reads too, goes through the log.

    me, others:       the Raft addresses of this node and of its peers, the latter joined by commas
    bind:             the address on which Raft listens
    listen:           the address for clients. They send [method, *arguments] as lines of JSON
    journal:          the file of the log; "" keeps it in memory
    snapshot_entries: after how many entries the log is compacted; "" keeps the default
    library:          a folder with the version of PySyncObj to use; "" uses the installed one
    """
    if library:
        sys.path.insert(0, library)
    from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf, SyncObjConsumer, SyncObjException, replicated
    from pysyncobj.version import VERSION

    print("PySyncObj", VERSION, flush=True)
    reasons = {value: name for name, value in vars(FAIL_REASON).items() if isinstance(value, int)}

    class Store(SyncObjConsumer):  # type: ignore[misc]
        """The replicated state. It must exist before SyncObj starts the thread that loads the snapshot into it."""

        def __init__(self) -> None:
            super().__init__()  # snapshots hold only the attributes that are set after this call
            self.values: dict[str, Any] = {}

        @replicated  # type: ignore[untyped-decorator]
        def get(self, key: str) -> Any:
            return self.values.get(key)

        @replicated  # type: ignore[untyped-decorator]
        def put(self, key: str, value: int) -> None:
            self.values[key] = value

        @replicated  # type: ignore[untyped-decorator]
        def cas(self, key: str, expected: int | None, new: int) -> bool:
            if self.values.get(key) != expected:
                return False
            self.values[key] = new
            return True

        @replicated  # type: ignore[untyped-decorator]
        def append(self, key: str, element: int) -> None:
            self.values[key] = [*self.values.get(key, []), element]

        @replicated  # type: ignore[untyped-decorator]
        def unset(self, key: str) -> None:
            self.values.pop(key, None)

    store = Store()
    files = {"journalFile": journal, "fullDumpFile": f"{journal}.dump"} if journal else {}
    conf = SyncObjConf(bindAddress=bind, connectionRetryTime=0.5, **files)
    if snapshot_entries:
        conf.logCompactionMinEntries = int(snapshot_entries)
    raft = SyncObj(me, others.split(",") if others else [], conf, consumers=[store])

    class Connection(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            for line in self.rfile:
                self.wfile.write(json.dumps(self.answer(*json.loads(line))).encode() + b"\n")

        def answer(self, method: str, *arguments: Any) -> dict[str, Any]:
            if method == "leads":
                return {"ok": raft._isLeader()}
            if method == "compact":
                return {"ok": raft.forceLogCompaction()}
            try:
                return {"ok": getattr(store, method)(*arguments, sync=True, timeout=5)}
            except SyncObjException as error:
                return {"error": reasons.get(error.errorCode, str(error.errorCode))}

    host, _, port = listen.rpartition(":")
    with socketserver.ThreadingTCPServer((host, int(port)), Connection) as server:
        server.serve_forever()


if __name__ == "__main__":
    socketserver.ThreadingTCPServer.allow_reuse_address = True
    serve(*sys.argv[1:])
