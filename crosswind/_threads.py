"""The threads of a node that was stuck, as `clusters` takes them and `reports` shows them."""

from __future__ import annotations

from dataclasses import dataclass, field

# In the node's folder of a run: a ThreadDump, and the same as text.
THREADS_FILE = "threads.json"
THREADS_TEXT = "threads.txt"


@dataclass(frozen=True)
class Frame:
    """One call on a stack. `code` is the text of its line, if it is the user's and the source was found."""

    file: str
    line: int
    function: str
    is_users: bool = False
    code: str = ""


@dataclass(frozen=True)
class Thread:
    """A thread, a goroutine or a task.

    frames: the innermost first
    state:  what it does or waits for, if its runtime tells that
    blocks: how many threads wait for a lock that it holds, if its runtime tells that
    """

    name: str
    frames: tuple[Frame, ...]
    state: str = ""
    blocks: int = 0


@dataclass
class ThreadDump:
    """The threads of all processes of a node. `problems` says why some are missing."""

    threads: list[Thread] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)
