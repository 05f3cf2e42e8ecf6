"""The sniffer restores a connection's bytes from its packets."""

import struct
from random import Random

import pytest

from crosswind import Raft
from crosswind._raft_messages import Message
from crosswind.clusters.machine.capture import LOST, SEEN, events
from crosswind.clusters.netns.sniffer import Streams
from tests.clusters.wire.traffic import GRANTED, VOTE, Wire, post

SYN = 0x02
ACK = 0x10


def packet(sequence, data=b"", flags=0):
    ip_header = struct.pack("!BxH5xB2x4s4s", 0x45, 40 + len(data), 6, b"\x0a\0\0\2", b"\x0a\0\0\3")
    return ip_header + struct.pack("!HHIIBB6x", 4000, 80, sequence % 2**32, 0, 5 << 4, flags) + data


def payloads(streams, kind):
    return b"".join(event[-1] for event in events(streams.capture.take()) if event[0] == kind)


def test_segments_may_overlap_repeat_and_come_in_any_order():
    for seed in range(50):
        rng = Random(seed)
        data = rng.randbytes(200)
        first = 2**32 - rng.randrange(400)
        starts = [*range(0, 200, 10), *rng.choices(range(200), k=20)]
        packets = [packet(first + 1 + at, data[at : at + rng.randint(10, 30)]) for at in starts]
        packets += [packet(first, flags=SYN), rng.randbytes(seed)]
        rng.shuffle(packets)

        streams = Streams(ignored=[])
        for each in [packet(first, flags=SYN), *packets]:
            streams.take(each)
        assert payloads(streams, SEEN) == data


def test_a_connection_without_its_beginning_is_a_loss():
    streams = Streams(ignored=[])
    streams.take(packet(7, b"late"))
    assert b"beginning" in payloads(streams, LOST)


def answer(*arguments, **options):
    """Return a packet with its addresses and its ports swapped."""
    sent = packet(*arguments, **options)
    return sent[:12] + sent[16:20] + sent[12:16] + sent[22:24] + sent[20:22] + sent[24:]


@pytest.mark.parametrize("server", ["b", "c"])
def test_a_connection_belongs_to_the_process_that_answers_its_syn(server):
    streams = Streams(ignored=[])
    wire = Wire(Raft())
    wire.capture = streams.capture
    wire.transcript.names = {"10.0.0.2": "a", "10.0.0.3": "b"}
    wire.transcript.note_start(server, 0)
    streams.take(packet(0, flags=SYN))
    wire.flush()

    wire.transcript.note_start(server, 5)
    wire.transcript.names["10.0.0.3"] = server
    streams.advance(9)
    (_, request), (_, reply) = post("/vote", VOTE, GRANTED)
    for each in (packet(0, flags=SYN), answer(0, flags=SYN | ACK), packet(1, request), answer(1, reply)):
        streams.take(each)
    vote = wire.flush().lines(Message)[1]
    assert (vote.sender, vote.sender_boot) == (server, 2)
