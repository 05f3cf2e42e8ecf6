"""What holds for every parser. talks.py tells how to add one."""

import tracemalloc
from random import Random
from string import ascii_letters, digits

import pytest

from crosswind.clusters.proxies.exchanges import Watcher
from tests.clusters.proxies.protocols.talks import HUGE, SECRET, TALKS, labels, replies, watch

pytestmark = pytest.mark.slow

for_all = pytest.mark.parametrize("talk", TALKS.values(), ids=TALKS)


@for_all
def test_names_do_not_depend_on_how_traffic_is_split(talk):
    for random in (None, *map(Random, range(30))):
        assert replies(watch(talk, random)) == labels(talk)


@for_all
def test_pipelined_replies_have_the_names_of_single_ones(talk):
    """Hold back what the server sends, as long as the caller sends nothing."""
    merged = []
    for request, reply, *_ in talk:
        if merged and not request:
            merged[-1][1] += reply
        elif merged and not merged[-1][1]:
            merged[-1] = [merged[-1][0] + request, reply]
        else:
            merged.append([request, reply])
    assert replies(watch(merged)) == labels(talk)


@for_all
def test_no_value_enters_a_name(talk):
    assert any(SECRET in side for step in talk for side in step[:2])
    names = [piece.label for piece in watch(talk) if piece.names]
    assert SECRET.decode() not in str(names).lower()
    for random in map(Random, range(10)):
        value = "".join(random.choices(ascii_letters + digits, k=len(SECRET))).encode()
        other = [[side.replace(SECRET, value) for side in step[:2]] for step in talk]
        assert [piece.label for piece in watch(other) if piece.names] == names


@for_all
def test_a_message_without_a_reply_has_its_name_with_its_last_byte(talk):
    named = set()
    for piece in watch(talk, Random(0)):
        assert piece.exchange not in named
        if piece.names and piece.exchange.one_way:
            named.add(piece.exchange)


@for_all
def test_damaged_traffic_passes_unchanged(talk):
    fell_back = 0
    for random in map(Random, range(150)):
        damaged = [list(step[:2]) for step in talk]
        for step in random.choices(damaged, k=2):
            side = random.randrange(2)
            at = random.randint(0, len(step[side]))
            step[side] = step[side][:at] + random.randbytes(random.randrange(3)) + step[side][at + 1 :]
        last = watch(damaged, random)[-1].exchange
        assert "raised" not in last.problem
        fell_back += last.protocol == "unknown"
    assert fell_back


@pytest.mark.parametrize("talk", HUGE.values(), ids=HUGE)
def test_a_huge_message_takes_little_memory(talk):
    watcher = Watcher()
    chunk = b"x" * 65536
    watch(talk, watcher=watcher)
    feed = watcher.replied if talk[-1][1] else watcher.sent
    tracemalloc.start()
    try:
        for _ in range(64):
            assert b"".join(piece.data for piece in feed(chunk)) == chunk
        assert tracemalloc.get_traced_memory()[1] < 1_000_000
    finally:
        tracemalloc.stop()
