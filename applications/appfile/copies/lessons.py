"""Passes what one search has learned of timers and buffers on to the searches on other copies."""

from __future__ import annotations

import threading
from collections.abc import Callable
from queue import SimpleQueue

from crosswind.applications.judgement.model.lessons import Excluded


class SharedLessons:
    """The lessons of all searches, which the leader keeps. A search is known by its number."""

    def __init__(self) -> None:
        self._lessons: list[Excluded] = []
        self._readers: dict[int, Callable[[Excluded], None]] = {}
        self._lock = threading.Lock()

    def subscribe(self, reader: int, deliver: Callable[[Excluded], None]) -> None:
        """Deliver the lessons so far to a search, and from now on each new one of another search."""
        with self._lock:
            self._readers[reader] = deliver
            for lesson in self._lessons:
                deliver(lesson)

    def add(self, author: int, lesson: Excluded) -> None:
        with self._lock:
            self._lessons.append(lesson)
            for reader, deliver in self._readers.items():
                if reader != author:
                    deliver(lesson)


class Inbox(SimpleQueue[Excluded]):
    """The lessons that have reached one search. It takes them between two runs."""

    def take_all(self) -> list[Excluded]:
        return [self.get() for _ in range(self.qsize())]
