"""Tells the frames in which an application decides from those that only pass its statements on.

It compares the stacks of all statements, and so needs no list of names such as "Database" or "execute".
"""

from __future__ import annotations

import itertools
from collections import Counter, defaultdict
from collections.abc import Iterable
from functools import cached_property

from crosswind.reports.statement import Frame

Stack = tuple[Frame, ...]

_MAX_SHOWN = 3
_NEARLY_ALL = 0.9
# One line of an application can well send a few statements through its ORM, but hardly this many different ones.
_MANY_STATEMENTS = 8
# A file is a wrapper if it passes on this many times as many stacks as it seems to decide by itself.
_WRAPPER_RATIO = 2


class Senders:
    """The stacks that have sent statements, each with its innermost frame first. Add all before asking."""

    def __init__(self) -> None:
        self._statements_by_stack: dict[Stack, set[str]] = defaultdict(set)
        self._requests: set[str] = set()

    def add(self, stack: Stack, statement: str, requests: Iterable[str]) -> None:
        """Add a statement. requests: the names of those in its trial"""
        if stack:
            self._statements_by_stack[stack].add(statement)
            self._requests.update(requests)

    def deciding_frames(self, stack: Stack) -> list[Frame]:
        """Return the innermost frame that chooses its statement, and up to two of its callers."""
        deciding = [
            frame for frame in stack if frame not in self._helpers and frame.file not in self._wrapper_files
        ]
        place = deciding[0] if deciding else self._first_beyond_helpers(stack)
        callers = [frame for frame in deciding if frame != place]
        # What different requests share is a router or a middleware. What one request shares may be its handler.
        if len(self._requests) > 1:
            callers = [frame for frame in callers if self._share_of(frame) < _NEARLY_ALL]
        return list(dict.fromkeys([place, *callers]))[:_MAX_SHOWN]

    def is_on_nearly_all_stacks(self, frame: Frame) -> bool:
        statements = set[str]().union(*self._statements_by_stack.values())
        has_many = min(len(statements), len(self._statements_by_stack)) >= _MANY_STATEMENTS
        return has_many and self._share_of(frame) >= _NEARLY_ALL

    def _share_of(self, frame: Frame) -> float:
        stacks = self._statements_by_stack
        return sum(frame in stack for stack in stacks) / max(len(stacks), 1)

    def _first_beyond_helpers(self, stack: Stack) -> Frame:
        return next((frame for frame in stack if frame not in self._helpers), stack[-1])

    @cached_property
    def _helpers(self) -> set[Frame]:
        """Return the lines that send whatever they are given: two ways to them have no statement in common."""
        # {a frame: {the frames that led to it: their statements}}
        ways: dict[Frame, dict[Stack, set[str]]] = defaultdict(lambda: defaultdict(set))
        for stack, statements in self._statements_by_stack.items():
            for depth, frame in enumerate(stack):
                ways[frame][stack[depth + 1 :]] |= statements
        return {frame for frame, statements_by_way in ways.items() if _has_unrelated_ways(statements_by_way)}

    @cached_property
    def _wrapper_files(self) -> set[str]:
        """Return the files that mostly pass statements on, such as that of a database class.

        A method of that class which has only one caller so far is then skipped too.
        """
        passed = Counter[str]()
        decided = Counter[str]()
        for stack in self._statements_by_stack:
            place = self._first_beyond_helpers(stack)
            decided[place.file] += 1
            passed.update({frame.file for frame in stack[: stack.index(place)]} - {place.file})
        return {file for file, number in passed.items() if number >= _WRAPPER_RATIO * max(decided[file], 1)}


def _has_unrelated_ways(statements_by_way: dict[Stack, set[str]]) -> bool:
    for (way, statements), (other_way, other_statements) in itertools.combinations(
        statements_by_way.items(), 2
    ):
        # A runtime may cut a stack short. What is left of it is no other way.
        is_same_way = all(frame == other for frame, other in zip(way, other_way, strict=False))
        if not is_same_way and statements.isdisjoint(other_statements):
            return True
    return False
