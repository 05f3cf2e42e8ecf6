"""A statement that matters for a failure, and the place in the code that sent it."""

from __future__ import annotations

import re
from dataclasses import dataclass

# Follows the fault's name in `Statement.fault` if the fault hit the request. A stored statement has no field for that.
BEFORE_ARRIVAL = ", before it arrived"


@dataclass(frozen=True, slots=True)
class Frame:
    """One call in a stack.

    is_own: whether the file is the user's. Its path is then relative to the working directory, if it lies below that
    code:   the text of the line, if it is known
    """

    file: str
    line: int
    function: str = ""
    code: str = ""
    is_own: bool = False

    def __str__(self) -> str:
        return f"{self.file}:{self.line}" + (f" in {self.function}" if self.function else "")


@dataclass(frozen=True, slots=True)
class Statement:
    """A request to a store or a service, without its values.

    actor:  such as "A" in a race, and else the role that sent it
    name:   the name of its exchange, such as "UPDATE accounts"
    fault:  the fault that hit it. in_retry: whether the client had sent its request again by then
    place:  the frame that a reader should look at. `remark` says why there is none
    callers: up to two frames that led to `place`, the nearest first
    stack:  all frames, the innermost first
    """

    actor: str
    name: str
    text: str
    outcome: str = ""
    fault: str = ""
    exchange: int = 0
    target: str = ""
    protocol: str = ""
    writes: bool = False
    in_retry: bool = False
    place: Frame | None = None
    remark: str = ""
    stack: tuple[Frame, ...] = ()
    callers: tuple[Frame, ...] = ()

    @property
    def ends_transaction(self) -> bool:
        return self.name.startswith(("COMMIT", "ROLLBACK"))

    @property
    def commits(self) -> bool:
        """Tell whether it commits a transaction that has written."""
        return self.name.startswith("COMMIT") and not self.name.startswith(
            ("COMMIT of nothing", "COMMIT of SELECT")
        )

    @property
    def has_arrived(self) -> bool:
        """Tell whether it reached its server."""
        return not self.fault.endswith(BEFORE_ARRIVAL)

    @property
    def table(self) -> str:
        """Return its table, the prefix of its key in Redis, or else its server."""
        if self.protocol in ("postgres", "mysql", "mongodb"):
            return re.split("[ .]", self.name.partition(",")[0])[-1]
        return self.text.split()[-1] if self.protocol == "redis" else self.target

    def reads_what(self, write: Statement) -> bool:
        """Tell whether it reads the table of a write, without locking it."""
        is_commit_or_lock = re.search(r"(?i)^COMMIT| FOR (UPDATE|SHARE)", self.text)
        if self.writes or self.target != write.target or is_commit_or_lock:
            return False
        return self.table == write.table or write.table in re.findall(r"\w+", self.text)

    @property
    def where(self) -> str:
        """Return its place, or "line unknown" if that was looked for in vain."""
        if self.place:
            return str(self.place)
        return "line unknown" if self.remark and not self.ends_transaction else ""
