"""A scenario's rules do only what a network can do to TCP."""

from dataclasses import dataclass
from random import Random

import pytest

from crosswind._raft_messages import AppendEntries, Message, RequestVote, RequestVoteReply
from crosswind.nemesis.raft.traffic import Fate, Match, Traffic

NODES = ("a", "b", "c")
APPEND = AppendEntries(1, 0, 0, 0)
VOTE = RequestVote(2, 0, 0)


class Wire:
    """Stands for a cluster's links, and notes the order in which parcels go on."""

    def __init__(self):
        self.traffic = Traffic(NODES, lambda: None)
        self.parcels = []
        self.released = []

    def send(self, *bodies, sender="a", receiver="b", connection=1, call=None):
        messages = [Message(sender, receiver, len(self.parcels), body, connection, call) for body in bodies]
        self.parcels.append(Parcel(self, messages))
        self.traffic.add(self.parcels[-1])
        return self.parcels[-1]


@dataclass(eq=False)
class Parcel:
    wire: Wire
    messages: list
    state: str = "waiting"

    def release(self):
        self.state = "delivered"
        self.wire.released.append(self)

    def make_way(self, *, may_be_lost):
        """Do nothing, as in a system whose replies are no messages of their own."""

    def reset_connection(self):
        for other in self.wire.parcels:
            if other.state == "waiting" and other.messages[0].connection == self.messages[0].connection:
                other.state = "lost"


@pytest.mark.parametrize("seed", range(20))
def test_no_parcel_overtakes_another_or_passes_twice(seed):
    rng = Random(seed)
    wire = Wire()
    for _ in range(200):
        sender, receiver = rng.sample(NODES, 2)
        action = rng.random()
        if action < 0.6:
            connection = sum(map(NODES.index, (sender, receiver)))
            wire.send(rng.choice((APPEND, VOTE)), sender=sender, receiver=receiver, connection=connection)
        elif action < 0.9:
            match = Match(rng.choice(((), ("append",), ("vote",))), sender=rng.choice((None, sender)))
            wire.traffic.add_rule(match, rng.choice(list(Fate)))
        elif wire.traffic.sent:
            wire.traffic.deliver(rng.choice(wire.traffic.sent))

    assert {"delivered", "lost"} <= {parcel.state for parcel in wire.parcels}
    for link in {(parcel.messages[0].sender, parcel.messages[0].receiver) for parcel in wire.parcels}:
        on_link = [
            parcel
            for parcel in wire.parcels
            if (parcel.messages[0].sender, parcel.messages[0].receiver) == link
        ]
        kept = [parcel for parcel in on_link if parcel.state != "lost"]
        released = [parcel for parcel in wire.released if parcel in on_link]
        assert released == kept[: len(released)]


def test_a_message_waits_behind_a_held_one_until_that_is_released():
    wire = Wire()
    wire.traffic.add_rule(Match(["append"]), Fate.HOLD)
    parcels = [wire.send(APPEND), wire.send(VOTE)]
    assert wire.released == []
    wire.traffic.add_rule(Match(["append"]), Fate.PASS)
    assert wire.released == parcels


def test_a_cut_message_is_lost_with_its_connection_once_that_is_needed():
    wire = Wire()
    wire.traffic.add_rule(Match(["append"]), Fate.CUT)
    append = wire.send(APPEND)
    elsewhere = wire.send(VOTE, connection=2)
    assert (append.state, elsewhere.state) == ("waiting", "delivered")
    behind = wire.send(VOTE)
    assert (append.state, behind.state) == ("lost", "lost")


def test_a_held_reply_keeps_its_connection():
    wire = Wire()
    wire.traffic.add_rule(Match(["append"]), Fate.CUT)
    wire.traffic.add_rule(Match(["vote-reply"]), Fate.HOLD)
    reply = wire.send(RequestVoteReply(2, True), sender="b", receiver="a")
    wire.send(APPEND)
    wire.send(VOTE)
    assert reply.state == "waiting"


def test_messages_in_one_parcel_wait_together():
    wire = Wire()
    wire.traffic.add_rule(Match(["vote"]), Fate.HOLD)
    assert wire.send(APPEND, VOTE).state == "waiting"


def test_a_reply_is_a_pre_vote_if_its_request_was():
    wire = Wire()
    wire.send(RequestVote(2, 0, 0, is_pre_vote=True), call=7)
    wire.send(RequestVoteReply(1, True), sender="b", receiver="a", call=7)
    reply = wire.traffic.sent[-1]
    assert (reply.kind, reply.term) == ("pre-vote-reply", 2)


def test_a_learners_messages_always_pass():
    wire = Wire()
    wire.traffic.add_rule(Match(), Fate.HOLD)
    assert wire.send(APPEND, receiver="learner").state == "delivered"


def test_a_misspelled_kind_is_refused():
    with pytest.raises(ValueError, match="'votes' is no kind of message; there are: pre-vote"):
        Match(["votes"])
