"""Gives recorded requests names that tell them apart, and that are the same in each recording."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence

from crosswind.applications.appfile.recorder import Recorded
from crosswind.applications.stores.masks import leaves
from crosswind.clusters.proxies.exchanges.http1 import route
from crosswind.reports.secrets import hide_for_name

# Parameters that usually choose an operation. They only label a request, and merge none.
_OPERATION = re.compile(r"_?(action|op|operation|cmd|command|do|intent|method)", re.IGNORECASE)
# What follows only such segments names a resource, and not one of its rows.
_PREFIX = re.compile(r"|_?api|rest|rpc|app|auth|oauth2?|admin|internal|public|\w+\.php|v\d[\w.]{0,8}")
_WORD_WITH_DIGIT = re.compile(r"[a-z]{2,14}\d(?:[-_][a-z]{2,14})?")
_TERM = re.compile(
    r"(?:oauth|saml|fido|ipv|utf|sha|md|base|web|http)\d{1,3}|2fa|u2f|s3|ec2|k8s|i18n|l10n|x509|b2[bc]"
    r"|v\d{1,2}(?:\.\d|(?:alpha|beta)\d?)"
)
# After "token" or "password", any other word may be the secret itself.
_STEP = re.compile(
    r"new|create|add|edit|update|change|delete|refresh|renew|revoke|rotate|verify|confirm|reset|forgot|request"
    r"|introspect|login|logout|current"
)
# Such a column holds one of a few fixed words, which identifies no row.
_CATEGORY = re.compile(r"(?:role|type|kind|status|state|action|event|scope)$", re.IGNORECASE)


def routes_of(requests: Sequence[Recorded]) -> dict[Recorded, str]:
    """Return each request's method and path, with * for its ids and with its fixed words."""
    possible_ids = set[str]()
    for request in requests:
        for change in request.changes:
            for row in filter(None, (change.old, change.new)):
                possible_ids |= {str(value) for column, value in row.items() if not _CATEGORY.search(column)}

    routes = {}
    for request, masked_route in masked_routes_of(requests).items():
        method, path, *operation = masked_route.split(" ")
        segments = path.split("/")
        words = ["", *re.sub(r"^\w+://[^/]*", "", request.request.path).lstrip("/").split("/")]
        # A masked route ends after eight segments, but "on" or "off" may come later.
        segments += ["*"] * (len(words) - len(segments))
        for index, word in enumerate(words):
            if segments[index] == "*" and _is_fixed(word, words[:index], possible_ids):
                segments[index] = word
        routes[request] = " ".join([method, "/".join(segments), *operation])
    return routes


def _is_fixed(word: str, before: Sequence[str], possible_ids: set[str]) -> bool:
    """Tell whether a segment of a path belongs to the route. before: the segments that precede it"""
    names_resource = all(map(_PREFIX.fullmatch, before))
    is_plain_word = not route(f"{before[-1]}/{word}").endswith("*")
    if is_plain_word or _TERM.fullmatch(word) or _STEP.fullmatch(word):
        return names_resource or word not in possible_ids
    return names_resource and bool(_WORD_WITH_DIGIT.fullmatch(word)) and word not in possible_ids


def masked_routes_of(requests: Sequence[Recorded]) -> dict[Recorded, str]:
    """Return each request's method and path, with * for all that may be an id.

    Earlier releases named requests by these routes, and users have stored those names. So the rule must not change.
    """
    routes = {}
    ids = set[str]()
    for request in requests:
        # An id may look like a word, as in /users/alice. Rows then hold it before the request is sent.
        ids |= {str(value) for change in request.changes for value in (change.old or {}).values()}
        routes[request] = request.request.name(ids)
        new_values = {str(value) for change in request.changes for value in (change.new or {}).values()}
        ids |= new_values - set(request.request.parts)
    return routes


def names_of(routes: dict[Recorded, str]) -> dict[Recorded, str]:
    """Add to each route the words in which its requests differ, as in "POST /index.php?action=pay".

    routes: {request: its route, such as "POST /index.php"}. The result is {request: its name}
    """
    # {route: {a request of this route: {the location of a word: the word}}}
    groups: dict[str, dict[Recorded, dict[int | str, str]]] = defaultdict(dict)
    for request, name in routes.items():
        groups[name][request] = dict(_words(request, name))

    names = {}
    for name, group in groups.items():
        common_words = set.intersection(*(set(words.items()) for words in group.values()))
        # A third part of the route, if any, is the operation that the request's headers or body name.
        method, path, *operation = name.split(" ")
        for request, words in group.items():
            # A word's location is an index into the path, or the name of a parameter.
            distinct_words = {
                location: word for location, word in words.items() if (location, word) not in common_words
            }
            target = "/".join(distinct_words.get(index, part) for index, part in enumerate(path.split("/")))
            query = "&".join(word for location, word in distinct_words.items() if isinstance(location, str))
            if query:
                target += f"?{query}"
            names[request] = " ".join([method, target, *operation])
    return names


def _words(recorded: Recorded, name: str) -> Iterator[tuple[int | str, str]]:
    """Yield the words that a request's route lacks, each with its index in the path or the name of its parameter."""
    request = recorded.request
    masked_segments = _path_segments(name)
    for index, segment in enumerate(_path_segments(request.name())):
        # The route has "*" for each segment that some row holds, since it may be an id. But a segment that follows an
        # id, like "pay" in /orders/7/pay, is seldom another id. So it is yielded unmasked.
        if masked_segments[index - 1] == "*" and (segment != "*" or masked_segments[index] == "*"):
            yield index, segment

    stored_values: set[str | None] = set()
    for change in recorded.changes:
        for row in (change.old, change.new):
            stored_values.update(leaf for _, leaf in leaves(row))
    query = request.query
    for key, value in (request.fields | query).items():
        # A parameter whose value the request does not store is no data, so it may choose an operation.
        is_unstored_parameter = (
            key in query and recorded.changes and (not value or value not in stored_values)
        )
        if _OPERATION.fullmatch(key) or is_unstored_parameter:
            # `route` masks the ids in a path, so the parameter is briefly written as one. The result is "key=value", or
            # only "key" for an empty value. A word that holds an id or a secret must not become part of a name.
            word = route(f"{key}/{value}").replace("/", "=", 1).removesuffix("=")
            has_id = "*" in word.split("=")
            if not has_id and hide_for_name(word) == word:
                yield key, word


def _path_segments(name: str) -> list[str]:
    """Return the segments of the path in a name such as "POST /orders/*/pay"."""
    return name.split(" ")[1].split("/")
