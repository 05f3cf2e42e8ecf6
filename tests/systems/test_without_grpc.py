"""Testing your own system imports neither gRPC nor protobuf, in any of its processes."""

import os
import subprocess
import sys

import pytest

GARBLED = """
from store import Store

class Garbled(Store):
    class Client(Store.Client):
        def read(self, key):
            return None if super().read(key) is None else -1
"""


@pytest.mark.slow
def test_run_judge_report_and_shrink(tmp_path):
    imported = tmp_path / "imported"
    for name in ("grpc", "grpc_health", "google"):
        (tmp_path / f"{name}.py").write_text(f"open({str(imported)!r}, 'w').close()\nraise ImportError")
    (tmp_path / "garbled.py").write_text(GARBLED)

    def run(command, code):
        done = subprocess.run(
            [sys.executable, "-m", *command.split()],
            cwd=tmp_path,
            env=os.environ | {"PYTHONPATH": str(tmp_path)},
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == code, done.stdout + done.stderr
        assert not imported.exists(), done.stdout + done.stderr
        return done.stdout

    run("crosswind new store.py", 0)
    run(
        "pytest --system=garbled.py:Garbled --workload=register --nemesis=none --nodes=1 --time-limit=3 --seed=1",
        1,
    )
    assert "-1" in run("crosswind judge reports/runs/latest", 1)
    (tmp_path / "reports/runs/latest/report.html").unlink()
    assert "report.html" in run("crosswind report --no-browser", 0)
    assert "fault" in run("crosswind shrink reports/runs/latest --limit=1s", 0)
