"""Sends and polls on the partitions of a log, after Jepsen's Kafka workload.

If the client has a `subscribe` method, two out of three clients join the consumer group. From time to time, one member
is closed while another member waits for half a second between its poll and its commit. This tests whether stale
members are fenced. A member is also closed after it aborts a transaction in which it has polled records.

After the faults, a marker record is sent to each partition. Then these clients poll until they receive the markers:
- a client that is assigned all partitions, starting at offset 0
- a new member of the group, which shows whether the group has permanently skipped records
- one client with assigned partitions at each node that serves clients

An empty poll is recorded as failed. Only operations that send a record prove that the system was available during a
fault, since a client may answer other operations from its own memory.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from random import Random
from typing import Any

from crosswind.checkers.prepare.refusals import NOT_COMMITTED
from crosswind.system.interface import Fail
from crosswind.workloads.answers import ShapeError, number, wrong_shape
from crosswind.workloads.sessions import Sessions
from crosswind.workloads.workload import Drain, Operation, Origin, Reads, Stalled, Unfinished, Value, Workload

PARTITIONS = (0, 1, 2, 3)
GROUP = "crosswind"
SENDS = 0.5
LONGEST = 4
ABORT_EVERY = 10  # transactions
# Of three new clients, two join the group.
ASSIGNED_EVERY = 3
# A member leaves after the group's 4th, 8th, 16th … poll with records, and then after every 32nd.
FIRST_REBALANCE = 4
REBALANCE_EVERY = 32
STALE_S = 0.5  # how long that poll waits before its commit
# An assigned consumer begins so many records before the end, and goes back there after so many polls.
RECENT = 8
SEEK_EVERY = 25
# A drain that gets nothing for so long sends its markers again, since they may be lost or skipped.
MARK_AGAIN_S = 1.0
RECORDS_A_SECOND = 200  # the least that a drain is expected to poll
NO_RECORD = "no new record"
ABORTED = "aborted on purpose"
_ABORT = ["abort"]

Records = dict[str, list[list[Any]]]


@dataclass(slots=True)
class _Consumer:
    """The consumer of one client. It either has fixed partitions assigned, or is a member of the consumer group."""

    origin: Origin
    member: bool = False
    must_seek: bool = False
    polls: int = 0


class Logs(Workload):
    """A workload that sends records to the partitions of a log and polls them.

    Operations: send, poll and txn, which are lists of ["send", partition, value] and ["poll"];
    assign {partition: offset}; subscribe {"group", "keys"}. checkers/classics/log.py describes the answers.

    catch_up_s: how long the final reads wait for a new record before they give up
    competing_consumers: whether the group distributes individual records to its members, instead of whole partitions
    """

    name = "log"
    use = "partitioned logs with offsets, such as Kafka's"
    finds = (
        "lost, duplicated, reordered and aborted records, groups that skip, and cycles between transactions"
    )
    proves = (
        "every acknowledged record is in its partition, in order, and reached the group as `delivery` says"
    )
    methods = frozenset({"send", "assign", "poll"})
    optional = frozenset({"subscribe", "commit", "begin", "abort"})
    answers = ("poll",)
    declines = (NO_RECORD, ABORTED)
    local = ("assign", "subscribe", "poll")
    write = "send"
    operations = ("send", "poll")
    model = "log"
    catch_up_s = 15.0
    competing_consumers = False

    def __init__(self, keys: int | None = None, without: Collection[str] = ()) -> None:
        self._has = self.optional - set(without)
        if "begin" in self._has and "commit" not in self._has:
            raise ShapeError("Client has `begin` but no `commit`; transactions of the workload log need both")
        self._sessions = Sessions(self._begin)
        self._values = self._transactions = self._clients = self._group_polls = 0
        self._one_must_leave = False
        self._recent = {key: deque([0], maxlen=RECENT) for key in PARTITIONS}  # acknowledged offsets
        self._markers: dict[int, int] = {}  # the last value that a drain has sent to each partition
        # Of competing consumers, the values that are known to be in the log, and those that the group has got.
        self._stored: set[int] = set()
        self._got: set[int] = set()

    def draw(self, rng: Random, *, reads_only: bool = False) -> Operation:
        length = rng.randint(1, LONGEST) if "begin" in self._has else 1
        steps = [
            ["poll"] if reads_only or rng.random() >= SENDS else self._send(rng.choice(PARTITIONS))
            for _ in range(length)
        ]
        kinds = {step[0] for step in steps}
        if self._has >= {"begin", "abort"} and "send" in kinds:
            self._transactions += 1
            steps += [_ABORT] if self._transactions % ABORT_EVERY == 0 else []
        return "txn" if len(kinds) > 1 else kinds.pop(), steps

    def _send(self, key: int) -> list[Any]:
        self._values += 1
        return ["send", key, self._values]

    def recorded(self, value: Value) -> Value:
        return [step for step in value if step != _ABORT] if isinstance(value, list) else value

    def first(self, client: Any, origin: Origin) -> Operation | None:
        if step := self._sessions.first(client, origin):
            return step
        consumer = self._sessions[client]
        return self._assign() if consumer.must_seek else None

    def _begin(self, origin: Origin) -> tuple[_Consumer, list[Operation]]:
        if origin.final:
            return _Consumer(origin), []
        self._clients += origin.load
        joins = origin.load and "subscribe" in self._has and self._clients % ASSIGNED_EVERY
        return _Consumer(origin), [_subscribe() if joins else self._assign()]

    def _assign(self) -> Operation:
        return "assign", {str(key): offsets[0] for key, offsets in self._recent.items()}

    async def call(self, client: Any, f: str, value: Value) -> Value:
        consumer = self._sessions[client]
        if f == "assign":
            await client.assign({int(key): offset for key, offset in value.items()})
            consumer.must_seek = False
        elif f == "subscribe":
            await client.subscribe(value["group"], list(value["keys"]))
            consumer.member = True
        else:
            return await self._transact(client, consumer, value)
        return value

    async def _transact(self, client: Any, consumer: _Consumer, steps: list[list[Any]]) -> list[list[Any]]:
        """Carry out the sends and polls of one operation, and commit them if the client supports commits.

        If the client has no `begin` method, the operation has only one step.
        """
        done = await self._steps(client, consumer, self.recorded(steps))
        has_records = any(step[0] == "poll" and step[1] for step in done)
        if _ABORT in steps:
            await self._abort(client, consumer, has_records=has_records)
            raise Fail(ABORTED)
        if has_records and consumer.member and consumer.origin.load:
            await self._rebalance_at_times()
        if "begin" in self._has or ("commit" in self._has and consumer.member and has_records):
            try:
                await client.commit()
            except Fail:
                raise
            except client.uncertain as error:
                self._note([step for step in done if step[0] == "poll"], consumer)
                raise Unfinished(f"commit: {_said(error)}", done) from None
        self._note(done, consumer)
        if consumer.origin.load:
            await self._move_on(client, consumer, has_records=has_records)
        if not has_records and all(step[0] == "poll" for step in done):
            raise Fail(NO_RECORD)  # silence must not count as service
        for step in done:
            if step[0] == "send" and step[2][0] is not None:
                self._recent[step[1]].append(step[2][0])
        return done

    def _note(self, done: list[list[Any]], consumer: _Consumer) -> None:
        """Record which values are stored, and which values the consumer group has received.

        The group's final reads wait for the stored values that the group has not received yet.
        """
        for step in done if self.competing_consumers else ():
            if step[0] == "send":
                self._stored.add(step[2][1])
            else:
                values = (value for records in step[1].values() for _, value in records if type(value) is int)
                (self._got if consumer.member else self._stored).update(values)

    async def _steps(self, client: Any, consumer: _Consumer, steps: list[list[Any]]) -> list[list[Any]]:
        done: list[list[Any]] = []
        try:
            if "begin" in self._has:
                await client.begin()
            for what, *record in steps:
                if what == "poll":
                    done.append([what, _records(await client.poll())])
                else:
                    done.append([what, record[0], [_offset(await client.send(*record)), record[1]]])
        except (Fail, ShapeError):
            raise
        except client.uncertain as error:
            # What is never committed has no effect, however the request ended.
            if "begin" in self._has or ("commit" in self._has and steps == [["poll"]]):
                await client.close()
                raise Fail(f"{NOT_COMMITTED}{_said(error)}") from None
            raise
        return done

    async def _abort(self, client: Any, consumer: _Consumer, *, has_records: bool) -> None:
        """Abort a transaction.

        If the transaction has polled records, its consumer is now ahead of the committed offsets. So a member of the
        group is closed, and an assigned consumer must seek before it polls again.
        """
        try:
            await client.abort()
        except Fail:
            raise
        except client.uncertain as error:
            await client.close()
            raise Fail(f"{NOT_COMMITTED}the request to abort failed: {_said(error)}") from None
        if has_records and consumer.member:
            await client.close()
        consumer.must_seek = has_records and not consumer.member

    async def _rebalance_at_times(self) -> None:
        """Occasionally trigger a rebalance by asking one member to leave the consumer group.

        Meanwhile the calling member sleeps between its poll and its commit, so that its commit may become stale.
        """
        polls = self._group_polls = self._group_polls + 1
        if polls % REBALANCE_EVERY == 0 or (
            FIRST_REBALANCE <= polls < REBALANCE_EVERY and polls.bit_count() == 1
        ):
            self._one_must_leave = True
            await asyncio.sleep(STALE_S if "commit" in self._has else 0)

    async def _move_on(self, client: Any, consumer: _Consumer, *, has_records: bool) -> None:
        """Update the consumer after a commit.

        Close a group member if a rebalance was requested. Make a consumer with assigned partitions seek occasionally.
        """
        if consumer.member and self._one_must_leave:
            self._one_must_leave = False
            await client.close()
        elif has_records and not consumer.member:
            consumer.polls += 1
            consumer.must_seek = consumer.polls % SEEK_EVERY == 0

    def final_reads(self) -> Sequence[Operation]:
        return []

    def probe(self) -> Operation:
        return "poll", [["poll"]]

    def drains(self, *, first: bool) -> Sequence[Drain]:
        """Return the final reads, which poll every partition from its start up to a marker record.

        A marker is sent after all other records. If `first` is true, the final reads also send the markers, and the
        consumer group polls up to the markers too.
        """
        self.long_drain_s = self._values / RECORDS_A_SECOND
        everything = "assign", {str(key): 0 for key in PARTITIONS}
        follow = partial(self._follow, asyncio.get_running_loop().time)
        drains = [partial(follow, everything, "a consumer from offset 0", marks=first)]
        if first and "subscribe" in self._has:
            drains.append(partial(follow, _subscribe(), "the group", marks=True))
        return drains

    def _follow(
        self, now_s: Callable[[], float], begin: Operation, who: str, client: Any, *, marks: bool
    ) -> Reads:
        """Poll until the last marker record of each partition has arrived.

        Raises Stalled if no new record arrives for `catch_up_s` seconds.
        """
        yield begin
        waiting = set(PARTITIONS)
        highest = dict.fromkeys(PARTITIONS, -1)
        heard_s = now_s()
        marked_s = float("-inf")
        while waiting:
            if marks and now_s() - marked_s >= MARK_AGAIN_S:
                for key in sorted(waiting):
                    if done := (yield "send", [self._send(key)]):
                        self._markers[key] = done[0][2][1]
                marked_s = now_s()
            asked_s = now_s()
            done = yield "poll", [["poll"]]
            for key in sorted(waiting):
                for offset, value in done[0][1].get(str(key), ()) if done else ():
                    if offset > highest[key]:
                        highest[key], heard_s, marked_s = offset, now_s(), now_s()
                    if type(value) is int and value >= self._markers.get(key, value + 1):
                        waiting.discard(key)
            if waiting and asked_s - heard_s >= self.catch_up_s:
                key = min(waiting)
                got = f"records up to offset {highest[key]}" if highest[key] >= 0 else "no record"
                raise Stalled(
                    f"{who} got {got} of partition {key},"
                    f" and then nothing new arrived for {self.catch_up_s:g} s (catch_up_s)"
                )
        if begin[0] == "subscribe":
            yield from self._await_redeliveries(now_s)

    def _await_redeliveries(self, now_s: Callable[[], float]) -> Reads:
        """Poll until the group has received every stored record. Give up after `catch_up_s` seconds without progress.

        The checker judges any records that are still missing. A competing consumer may have taken a record without
        acknowledging it. Such a record is redelivered only after a timeout, so it can arrive after the marker records.
        """
        owed = self._stored - self._got
        heard_s = asked_s = now_s()
        while owed and asked_s - heard_s < self.catch_up_s:
            asked_s = now_s()
            yield "poll", [["poll"]]
            if came := owed & self._got:
                owed = owed - came
                heard_s = now_s()


def _subscribe() -> Operation:
    return "subscribe", {"group": GROUP, "keys": list(PARTITIONS)}


def _said(error: Exception) -> str:
    return str(error) or type(error).__name__


def _offset(answer: Any) -> int | None:
    offset = number(answer)
    if offset is None or (type(offset) is int and offset >= 0):
        return offset
    raise wrong_shape(
        "send", answer, "the record's offset, a whole number from 0, or None if it is not known"
    )


def _records(answer: Any) -> Records:
    """Convert the result of a client's `poll` into {partition: [[offset, value], …]}."""
    records: Records = {}
    try:
        rows = answer or ()
        if isinstance(rows, Mapping):
            rows = [(key, *record) for key, some in rows.items() for record in some]
        for key, offset, value in rows:
            records.setdefault(str(number(key)), []).append([number(offset), number(value)])
        if all(type(offset) is int for some in records.values() for offset, _ in some):
            return records
    except (TypeError, ValueError):
        pass
    raise wrong_shape("poll", answer, "a list of (partition, offset, value), with whole numbers as offsets")
