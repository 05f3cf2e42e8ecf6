"""Histories as people's programs and spreadsheets write them."""

import pytest

from crosswind.checkers.formats.reading import read_history


@pytest.fixture
def read(tmp_path):
    def read(content, **options):
        path = tmp_path / "history"
        path.write_bytes(content.encode() if isinstance(content, str) else content)
        return read_history(path, **options)

    return read


@pytest.mark.parametrize("between", ["\n", " "])
def test_final_reads_are_listed_by_their_invocations(read, between):
    lines = [
        "{:process 0, :type :invoke, :f :read, :value nil, :final? false}",
        "{:process :nemesis, :type :info, :f :stop, :final? true}",
        "{:process 1, :type :invoke, :f :read, :value nil, :final? true}",
        "{:process 2, :type :invoke, :f :read, :value nil}",
        "{:process 2, :type :ok, :f :read, :value [], :final? true}",
    ]
    assert read(between.join(lines)).facts["final_reads"] == {"ops": [2, 3]}
    assert "final_reads" not in read(lines[0]).facts
