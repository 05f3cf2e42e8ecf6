"""What the roles Kafka, MongoDB and Minio say when their servers are missing."""

import shlex
import sys
from pathlib import Path

import pytest

import crosswind
from crosswind.harness.adapters.system import lacks


@pytest.fixture(autouse=True)
def _bare_machine(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path / "a home"))
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(sys, "executable", str(tmp_path / "python"))


def missing(role):
    return [shlex.split(remedy) for name, remedy in role.requires.items() if lacks(name)]


@pytest.mark.parametrize(("role", "program"), [(crosswind.MongoDB, "mongod"), (crosswind.Minio, "minio")])
def test_a_role_finds_its_server_where_the_remedy_puts_it(role, program):
    (remedy,) = missing(role())
    installed = Path(remedy[remedy.index("-p") + 1], "bin", program)
    installed.parent.mkdir(parents=True)
    installed.touch(0o755)
    assert missing(role()) == []


def test_kafka_finds_its_jars_where_the_remedy_puts_them():
    java, (*_, project, libs) = missing(crosswind.Kafka())
    assert "<artifactId>kafka_2.13</artifactId>" in Path(project).read_text()
    jar = Path(libs.removeprefix("-Dlibs="), "kafka_2.13-4.9.9.jar")
    jar.parent.mkdir(parents=True)
    jar.touch()
    assert missing(crosswind.Kafka()) == [java]


@pytest.mark.parametrize("topic", [["orders"], "two words", "", ".."])
def test_kafka_refuses_what_is_no_topic(topic):
    with pytest.raises(ValueError, match="expected names, such as"):
        crosswind.Kafka(topic)
