"""Handles the control requests to a running gateway. Each request and each answer is one line of JSON.

{"id": 1, "verb": "shape", …} → {"id": 1, "ok": {…}} or {"id": 1, "error": "one line"}. A refused request
changes nothing.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from typing import Any

from compose.gateway import counts, log, shape
from compose.gateway.links import Link, Pair

Request = Mapping[str, Any]


class ControlHandler:
    """Answers control requests.

    links:  {ordered pair of sites: link}
    status: the answer to a `status` request
    clock:  returns the monotonic time in nanoseconds
    """

    def __init__(
        self, links: Mapping[Pair, Link], status: Mapping[str, object], clock: Callable[[], int]
    ) -> None:
        self._links = links
        self._status = status
        self._clock = clock
        self._handlers: dict[str, Callable[[Request], Mapping[str, object]]] = {
            "status": lambda _: self._status,
            "shape": self._shape,
            "unshape": self._unshape,
            "clear": self._clear,
            "counts": self._counts,
            "in_force": self._in_force,
        }

    def answer(self, line: bytes) -> bytes:
        request_id: object = None
        try:
            request = _require_object(_parse_json(line), "a request")
            request_id = request.get("id")
            outcome: Mapping[str, object] = {"ok": self._carry_out(request)}
        except ValueError as error:
            outcome = {"error": str(error)}
        return json.dumps({"id": request_id, **outcome}).encode() + b"\n"

    def _carry_out(self, request: Request) -> Mapping[str, object]:
        verb = request.get("verb")
        if not isinstance(verb, str) or verb not in self._handlers:
            raise ValueError(f"unknown verb {verb!r}; expected one of {', '.join(self._handlers)}")
        answer = self._handlers[verb](request)
        if verb in ("shape", "unshape", "clear"):
            log.info(
                f"Asked to {verb}",
                **{key: request[key] for key in ("links", "how", "which") if key in request},
            )
        return answer

    def _shape(self, request: Request) -> Mapping[str, object]:
        links = self._requested_links(request)
        disturbances = shape.checked(_require_object(request.get("how"), "how"))
        for link in links.values():
            link.shape.shape(disturbances)
            link.dwell.restart(self._clock())
        return {}

    def _unshape(self, request: Request) -> Mapping[str, object]:
        links = self._requested_links(request)
        which = _require_list(request, "which")
        shape.check_names(which)
        for link in links.values():
            link.shape.unshape(which)
            link.dwell.restart(self._clock())
        return {}

    def _clear(self, _: Request) -> Mapping[str, object]:
        for link in self._links.values():
            if link.shape.in_force:
                link.shape.unshape(shape.HARMS)
                link.dwell.restart(self._clock())
        return {}

    def _counts(self, request: Request) -> Mapping[str, object]:
        now_ns = self._clock()
        return {
            "->".join(pair): counts.as_json(link.counts, link.dwell, now_ns)
            for pair, link in self._requested_links(request).items()
        }

    def _in_force(self, _: Request) -> Mapping[str, object]:
        """Return {link: {disturbance: amount}} for each link that has an active disturbance."""
        shapes = {"->".join(pair): dict(link.shape.in_force) for pair, link in self._links.items()}
        return {link: disturbances for link, disturbances in shapes.items() if disturbances}

    def _requested_links(self, request: Request) -> dict[Pair, Link]:
        return {pair: self._links[pair] for pair in map(self._pair, _require_list(request, "links"))}

    def _pair(self, pair: object) -> Pair:
        match pair:
            case [str(source), str(target)] if (source, target) in self._links:
                return source, target
        raise ValueError(f"there is no link {json.dumps(pair)}; expected two sites in different clouds")


def _parse_json(line: bytes) -> object:
    try:
        return json.loads(line)
    except (ValueError, RecursionError):
        raise ValueError("the request is not valid JSON; expected one JSON object per line") from None


def _require_object(value: object, description: str) -> dict[str, Any]:
    if not isinstance(value, dict):
        raise ValueError(f"expected {description} to be a JSON object")
    return value


def _require_list(request: Request, key: str) -> list[Any]:
    value = request.get(key)
    if not isinstance(value, list):
        raise ValueError(f"expected {key} to be a JSON list")
    return value
