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
    is_one_way: whether the system sends each reply as a message of its own, and not in return on this connection
    is_dropped: whether the parcel may be lost, so that its connection can be reset
    is_gone:    whether that has happened. It stays "waiting" until it is released, like any message that is cut
    """

    interception: Interception
    connection: int
    is_reply: bool
    start: int
    end: int
    messages: Sequence[Message]
    state: Literal["waiting", "released", "delivered", "lost"] = "waiting"
    is_one_way: bool = False
    is_dropped: bool = False
    is_gone: bool = False

    def release(self) -> None:
        if self.is_gone:
            self.state = "lost"
        elif self.state == "waiting":
            self.state = "released"
            self.interception.on_orders()

    def reset_connection(self) -> None:
        self.interception.reset(self.connection)

    def disconnect_caller(self) -> None:
        self.interception.disconnect(self.connection, is_server=False)

    def disconnect_sender(self) -> None:
        self.interception.disconnect(self.connection, is_server=self.is_reply)

    def make_way(self, *, may_be_lost: bool) -> None:
        if not self.is_one_way:
            return
        if may_be_lost:
            self.is_dropped = True
            self.interception.on_orders()
        elif not self.is_reply:  # A server cannot open another connection.
            self.disconnect_sender()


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
        self._disconnects: list[tuple[int, bool]] = []
        # {connection: the parcels that are gone with it}
        self._gone: dict[int, list[Parcel]] = {}

    def add(
        self,
        connection: int,
        is_reply: bool,
        start: int,
        end: int,
        messages: Sequence[Message],
        *,
        is_one_way: bool = False,
    ) -> None:
        parcel = Parcel(self, connection, is_reply, start, end, messages, is_one_way=is_one_way)
        self._parcels.setdefault(connection, []).append(parcel)
        if connection in self._resets or connection in self._gone:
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
        for parcel in self._gone.get(connection, ()):
            parcel.state = "lost"

    def disconnect(self, connection: int, *, is_server: bool) -> None:
        self._disconnects.append((connection, is_server))
        self.on_orders()

    def take_orders(self) -> Orders:
        """Return what the proxies must do before they give the next batch."""
        self._reset_dropped()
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

    def _reset_dropped(self) -> None:
        """Reset the connections that carry nothing but dropped parcels."""
        for connection, parcels in list(self._parcels.items()):
            if parcels and all(parcel.is_dropped and parcel.state == "waiting" for parcel in parcels):
                self._resets.append(connection)
                self._gone[connection] = self._parcels.pop(connection)
                for parcel in parcels:
                    parcel.is_gone = True
