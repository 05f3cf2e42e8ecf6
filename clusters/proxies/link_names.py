"""Parses link names such as "api -> db". The caller is on the left, and the server is on the right."""

from __future__ import annotations

import re
from collections.abc import Collection

from crosswind.clusters.machine.addresses import Pair

# A server that is no role is named by its address, or by the path of its Unix socket.
_LINK = re.compile(r"\s*([A-Za-z][\w-]*?)\s*->\s*([A-Za-z][\w-]*|\S+:\d+|[/@]\S+)\s*", re.ASCII)


def parse_links(option: str, given: object) -> list[Pair]:
    """Parse `given`, a text or a list of texts, into links. Raises ValueError with a message that names `option`."""
    texts = given if isinstance(given, (list, tuple, set, frozenset)) else [given]
    links = []
    for text in texts:
        match = _LINK.fullmatch(text) if isinstance(text, str) else None
        if not match:
            raise ValueError(
                f'{option} has {text!r}; expected a link such as "api -> db", or a list of links'
            )
        caller, server = match.groups()
        links.append((caller, server))
    return links


def expect_roles(option: str, links: Collection[Pair], roles: Collection[str]) -> None:
    """Raise ValueError if an end of a link is neither an address nor one of these roles."""
    for end in (end for link in links for end in link):
        if end not in roles and re.fullmatch(r"[\w-]+", end):
            raise ValueError(
                f"{option} names {end!r}, which is not a role; the roles are: {', '.join(roles)}"
            )
