"""Secrets whose values only `.env` has. These tests need Compose, but no engine."""

import asyncio
import shutil
import subprocess
from types import SimpleNamespace

import pytest

from crosswind.clusters.container import compose_command, compose_settings
from crosswind.clusters.container.compose_services import read_stack
from crosswind.clusters.user.backends import compose
from tests.required import lacking

pytestmark = pytest.mark.slow
FILE = """
services:
  db: {image: postgres, environment: {POSTGRES_PASSWORD_FILE: /run/secrets/word}, secrets: [word]}
secrets:
  word: {environment: DB_WORD}
"""


@pytest.fixture
def system(tmp_path):
    if not shutil.which("docker") or subprocess.call(["docker", "compose", "version"]):
        lacking("docker", "Docker Compose", "Docker Compose is not installed")
    (tmp_path / "compose.yml").write_text(FILE)
    (tmp_path / ".env").write_text("DB_WORD='se$ame'\n")

    class Database:
        compose = tmp_path / "compose.yml"
        nodes = ("db",)
        ports = {"client": 5432}

        class Client:
            """Not used."""

    return Database


def test_an_exploration_logs_in_with_the_secret(system, monkeypatch):
    monkeypatch.setattr(compose_settings, "_inspect_image", lambda image: {})
    assert read_stack(system).services["db"].login.password == "se$ame"


def test_a_run_gives_compose_the_variable_but_stores_it_nowhere(system, tmp_path, monkeypatch):
    class Started(Exception):
        pass

    async def run(files, arguments, env, within_s):
        raise Started(env, files[0].read_text())

    monkeypatch.setattr(compose_command, "run", run)
    monkeypatch.setattr(compose, "image", lambda engine: "side")
    cluster = compose.ComposeCluster(system, 1, system.nodes, data_dir=tmp_path)
    project = SimpleNamespace(engine=None, sniffer=None, slot=SimpleNamespace(project="copy"))
    with pytest.raises(Started) as started:
        asyncio.run(cluster._create(project))

    variables, copy = started.value.args
    assert variables == {"DB_WORD": "se$ame"}
    assert "se$" not in copy
