"""What the tests of explorations share."""

import pytest


@pytest.fixture
def only_the_search(monkeypatch):
    """Leave out the further clusters that find a failed scenario's lines, since tests of the search count its runs."""
    monkeypatch.setattr("crosswind.applications.api.find_lines", lambda *_: None)
