"""One Redis server, tested through a client in Go and a client in Java. Build one as `requires` says, and run:

crosswind run --system=redis_clients.py:WithGo --workload=append --nemesis=kill
"""

from pathlib import Path

import crosswind

HERE = Path(__file__).resolve().parent
OPERATIONS = ["read", "write", "append", "read_list"]


class Redis(crosswind.System):
    nodes = ["redis"]
    ports = {"redis": 6379}
    ready = "Ready to accept connections"
    persistence = ["--appendonly", "yes", "--appendfsync", "always"]

    def start(self, node, nodes):
        address = node.listen["redis"]
        return ["redis-server", "--bind", address.host, "--port", address.port, *self.persistence]


class WithGo(Redis):
    requires = {f"{HERE}/go/build/client": f"cd {HERE}/go && go build -o build/client"}

    class Client(crosswind.ProgramClient):
        command = [HERE / "go/build/client"]
        operations = OPERATIONS


class WithJava(Redis):
    requires = {
        f"{HERE}/java/build/classes": f"cd {HERE}/java && mvn -q compile dependency:copy-dependencies"
    }

    class Client(crosswind.ProgramClient):
        command = ["java", "-cp", f"{HERE}/java/build/classes:{HERE}/java/build/dependency/*", "RedisClient"]
        operations = OPERATIONS
        shared = True  # One JVM serves all clients.


class ForgetfulWithGo(WithGo):
    """Has no append-only file, so a kill loses acknowledged writes."""

    persistence = []


class ForgetfulWithJava(WithJava):
    persistence = []
