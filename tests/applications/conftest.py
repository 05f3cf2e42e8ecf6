"""What the tests of explorations share."""

import pytest


@pytest.fixture(autouse=True)
def only_the_search(request, monkeypatch):
    """Leave out the further clusters that find a failed scenario's lines, since tests of the search count its runs."""
    if request.path.parent.name != "lines":
        monkeypatch.setattr("crosswind.applications.api.find_lines", lambda *_: None)
