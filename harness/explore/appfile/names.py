"""Gives recorded requests names that tell them apart, and that are the same in each recording."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence

from crosswind.clusters.proxies.exchanges.http1 import route
from crosswind.harness.explore.appfile.recorder import Recorded
from crosswind.harness.explore.state.masks import leaves
from crosswind.reports.secrets import hide

# Parameters that usually choose an operation. They only label a request, and merge none.
_OPERATION = re.compile(r"_?(action|op|operation|cmd|command|do|intent|method)", re.IGNORECASE)


def routes_of(requests: Sequence[Recorded]) -> dict[Recorded, str]:
    """Return each request's method and path, without ids."""
    routes = {}
    ids = set[str]()
    for request in requests:
        # An id may look like a word, as in /users/alice. Rows then hold it before the request is sent.
        ids |= {str(value) for change in request.changes for value in (change.old or {}).values()}
        routes[request] = request.request.name(ids)
        ids |= {str(value) for change in request.changes for value in (change.new or {}).values()} - set(
            request.request.parts
        )
    return routes


def names_of(routes: dict[Recorded, str]) -> dict[Recorded, str]:
    """Add to each route the words in which its requests differ, as in "POST /index.php?action=pay"."""
    groups: dict[str, dict[Recorded, dict[int | str, str]]] = defaultdict(dict)
    for it, name in routes.items():
        groups[name][it] = dict(_words(it, name))
    names = {}
    for name, group in groups.items():
        common = set.intersection(*(set(it.items()) for it in group.values()))
        method, path, *operation = name.split(" ")
        for it, words in group.items():
            own = {place: word for place, word in words.items() if (place, word) not in common}
            spelled = "/".join(own.get(place, part) for place, part in enumerate(path.split("/")))
            query = "&".join(word for place, word in own.items() if isinstance(place, str))
            names[it] = " ".join([method, f"{spelled}?{query}" if query else spelled, *operation])
    return names


def _words(recorded: Recorded, name: str) -> Iterator[tuple[int | str, str]]:
    """Yield the words that a request's route lacks, with their place in the path or their parameter."""
    request = recorded.request
    masked = name.split(" ")[1].split("/")
    for place, part in enumerate(request.name().split(" ")[1].split("/")):
        # What follows an id is seldom another id, even if some row holds that word.
        if masked[place - 1] == "*":
            yield place, part
    data = {
        leaf for change in recorded.changes for row in (change.old, change.new) for _, leaf in leaves(row)
    }
    for key, value in (request.fields | (query := request.query)).items():
        if _OPERATION.fullmatch(key) or (
            key in query and recorded.changes and (not value or value not in data)
        ):
            word = route(f"{key}/{value}").replace("/", "=", 1).removesuffix("=")
            if "*" not in word.split("=") and hide(word) == word:
                yield key, word
