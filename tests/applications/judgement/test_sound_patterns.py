"""Services with the usual correct patterns have nothing to accept, and their broken twins have."""

import shutil
from pathlib import Path

import pytest

from crosswind.harness.cli import main

pytestmark = pytest.mark.usefixtures("sampled_last_round")

APP = """
baseline = "empty.toml"
roles.db = "postgres"
roles.shipper = { store = "stub", idempotency_key = "Request-Token" }
roles.api = { port = 8000, setup = "$PYTHON sound.py tables", run = "$PYTHON sound.py serve" }
"""


@pytest.mark.long
@pytest.mark.systems
@pytest.mark.parametrize("broken", ["no", "yes"])
@pytest.mark.parametrize("route", ["keyed", "serializable", "optimistic", "outbox"])
def test_only_the_broken_twin_fails_an_empty_baseline(route, broken, tmp_path, monkeypatch):
    shutil.copy(Path(__file__).with_name("sound.py"), tmp_path)
    relay = 'roles.relay = { run = "$PYTHON sound.py relay" }' if route == "outbox" else ""
    (tmp_path / "app.toml").write_text(f'{APP}{relay}\ncommands.act = "curl -sS -X POST $URL/{route}"')
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("BROKEN", broken)
    faults = "--faults=lose-reply,lose-request,error-reply"
    assert main(["explore", "app.toml", faults, "--budget=15s", "-x"]) == (broken == "yes")
