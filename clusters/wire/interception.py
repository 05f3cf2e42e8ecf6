"""Keeps Raft's messages in the proxies until a scenario (nemesis/raft/) releases them.

The proxies know only bytes. While traffic is intercepted, they pass bytes on only after the transcript has read them.
Each request for the next batch tells them where the messages begin that must still wait.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Literal

from crosswind._raft_messages import Message
from crosswind.clusters.machine.capture import Orders


@dataclass(eq=False)
class Parcel:
    """The messages that end in one piece of a connection's bytes. nemesis/raft/ports.py describes the methods.

    start, end: the offsets of that piece in its direction of the connection
    """

    interception: Interception
    connection: int
    is_reply: bool
    start: int
    end: int
    messages: Sequence[Message]
    state: Literal["waiting", "released", "delivered", "lost"] = "waiting"

    def release(self) -> None:
        if self.state == "waiting":
            self.state = "released"
            self.interception.on_orders()

    def reset_connection(self) -> None:
        self.interception.reset(self.connection)

    def disconnect_caller(self) -> None:
        self.interception.disconnect_caller(self.connection)


class Interception:
    """The parcels that have not arrived yet, and what the proxies must do about them.

    on_orders: is called when `take_orders` has something new for the proxies
    """

    def __init__(
        self, on_parcel: Callable[[Parcel], None], on_orders: Callable[[], None] = lambda: None
    ) -> None:
        self.on_orders = on_orders
        self._on_parcel = on_parcel
        # {connection: its parcels, oldest first}
        self._parcels: dict[int, list[Parcel]] = {}
        self._resets: list[int] = []
        self._disconnects: list[int] = []

    def add(self, connection: int, is_reply: bool, start: int, end: int, messages: Sequence[Message]) -> None:
        parcel = Parcel(self, connection, is_reply, start, end, messages)
        self._parcels.setdefault(connection, []).append(parcel)
        if connection in self._resets:
            self.note_closed(connection)
        else:
            self._on_parcel(parcel)

    def note_passed(self, connection: int, is_reply: bool, total_bytes: int) -> None:
        parcels = self._parcels.get(connection, [])
        for parcel in list(parcels):
            if parcel.is_reply == is_reply and parcel.end <= total_bytes:
                parcel.state = "delivered"
                parcels.remove(parcel)

    def note_closed(self, connection: int) -> None:
        for parcel in self._parcels.pop(connection, ()):
            parcel.state = "lost"

    def reset(self, connection: int) -> None:
        self._resets.append(connection)
        self.on_orders()
        self.note_closed(connection)

    def disconnect_caller(self, connection: int) -> None:
        self._disconnects.append(connection)
        self.on_orders()

    def take_orders(self) -> Orders:
        """Return what the proxies must do before they give the next batch."""
        limits: dict[tuple[int, bool], int] = {}
        for parcels in self._parcels.values():
            for parcel in parcels:
                if parcel.state == "waiting":
                    limits.setdefault((parcel.connection, parcel.is_reply), parcel.start)
        orders: Orders = {
            "limits": [(connection, is_reply, start) for (connection, is_reply), start in limits.items()],
            "resets": self._resets,
            "disconnects": self._disconnects,
        }
        self._resets = []
        self._disconnects = []
        return orders
