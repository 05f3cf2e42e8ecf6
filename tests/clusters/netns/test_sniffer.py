"""The sniffer restores a connection's bytes from its packets."""

import struct
from random import Random

from crosswind.clusters.machine.capture import LOST, SEEN, events
from crosswind.clusters.netns.sniffer import Streams

SYN = 0x02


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
