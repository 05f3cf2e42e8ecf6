"""What nodes inherit."""

from crosswind.clusters.machine.environment import inherited_environment


def test_a_node_imports_its_own_packages(monkeypatch):
    monkeypatch.setenv("PYTHONPATH", "/theirs")
    assert inherited_environment()["PYTHONPATH"] == "/theirs"
    monkeypatch.delenv("PYTHONPATH")
    assert "PYTHONPATH" not in inherited_environment()
