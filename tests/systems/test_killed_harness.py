"""A harness that is killed under full load leaves a run that can be judged."""

import json
import socketserver
import subprocess
import sys
import threading

import pytest

from crosswind.reports.stored.record import load

SYSTEM = """
import json, socket

class Store:
    nodes = {"only": {"tcp": "127.0.0.1:%d"}}

    class Client:
        def __init__(self, node, nodes):
            self.file = socket.create_connection((node.host, node.port)).makefile("rw")

        def write(self, key, value):
            print(json.dumps([key, value]), file=self.file, flush=True)
            return json.loads(self.file.readline())

        def read(self, key):
            return self.write(key, None)
"""


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="a user's own system needs Linux")
@pytest.mark.parametrize(("loses", "code"), [(False, 2), (True, 1)])
def test_every_request_is_on_record_and_the_run_never_passes(loses, code, tmp_path):
    received = []
    values = {}
    lock = threading.Lock()

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            for key, value in map(json.loads, self.rfile):
                with lock:
                    received.append(value)
                    if len(received) >= 1000:
                        harness.kill()
                        continue
                    if value is not None and not loses:
                        values[key] = value
                    self.wfile.write(json.dumps(values.get(key)).encode() + b"\n")

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        server.handle_error = lambda *_: None  # the kill resets connections
        (tmp_path / "store.py").write_text(SYSTEM % server.server_address[1])
        flags = [
            "--system=store.py",
            "--workload=register",
            "--nemesis=none",
            "--rate=max",
            "--time-limit=60",
        ]
        harness = subprocess.Popen([sys.executable, "-m", "pytest", *flags], cwd=tmp_path)
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        harness.wait()
        server.shutdown()
    assert harness.returncode == -9

    run = tmp_path / "reports/runs/latest"
    calls = list(load(run).history.calls())
    recorded = [call.invoke.value[1] for call in calls]
    assert set(received) <= set(recorded)
    assert received.count(None) <= recorded.count(None)
    assert any(call.completion is None for call in calls)
    command = [sys.executable, "-m", "crosswind", "judge", run]
    judged = subprocess.run(command, capture_output=True, text=True, check=False)
    assert judged.returncode == code
    assert "did not finish" in judged.stdout
