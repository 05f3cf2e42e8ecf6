"""A run's record has what the nodes have written."""

from __future__ import annotations

from pathlib import Path

from crosswind.clusters.orchestrator.node_files import save_node


def test_logs_are_saved_and_nothing_else(tmp_path: Path) -> None:
    node = tmp_path / "node"
    node.mkdir()
    for name in ("stdout.log", "wal.jsonl", "events-0001.jsonl", "events-0002.jsonl", "core"):
        (node / name).write_text(name)
    save_node(node, tmp_path / "saved", b"raft_term 3\n")
    saved = {path.name: path.read_text() for path in (tmp_path / "saved").iterdir()}
    assert saved == {
        "stdout.log": "stdout.log",
        "wal.jsonl": "wal.jsonl",
        "events-0001.jsonl": "events-0001.jsonl",
        "events-0002.jsonl": "events-0002.jsonl",
        "metrics.prom": "raft_term 3\n",
    }
