"""However the bytes are split, a trap lets the exchanges before its own pass, and never the whole of its own."""

import asyncio
from itertools import pairwise
from random import Random
from types import SimpleNamespace

import pytest

from crosswind.clusters.proxies.tapping import Tapping
from crosswind.clusters.proxies.taps import KEPT, Tap, Trap
from crosswind.clusters.user.traps import Traps

pytestmark = pytest.mark.slow

LINK = ("client", "db")
GET = b"*2\r\n$3\r\nGET\r\n$5\r\nkey-%d\r\n"
PROTOCOLS = [
    (GET, b"$1\r\n%d\r\n"),
    (
        b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\nkey-%d",
        b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n%d",
    ),
]


@pytest.mark.parametrize("kind", ["lose-request", "lose-reply"])
@pytest.mark.parametrize("forms", PROTOCOLS, ids=["redis", "http"])
def test_a_trap_cuts_a_pipeline_within_its_exchange(kind, forms):
    async def check(seed):
        rng = Random(seed)
        taps = Tapping()._open_taps(print, seed, naming=True)
        chosen = rng.randrange(5)
        tap = Tap(taps, LINK, print)
        taps.armed[0] = Trap(kind, [LINK], f"key-{chosen}", exact=False, nth=1)
        for side, form in zip(("request", "reply"), forms, strict=True):
            sent = b"".join(form % number for number in range(5))
            cuts = [0, *sorted(rng.sample(range(1, len(sent)), rng.randrange(30))), len(sent)]
            passed = b"".join(tap.sift(side, sent[a:b])[0] for a, b in pairwise(cuts))
            whole = chosen if side in kind else 5 if side == "request" else 0
            assert sent.startswith(passed), seed
            assert len(passed) // len(form % 0) == whole, seed

    for seed in range(60):
        asyncio.run(check(seed))


@pytest.mark.parametrize("forms", PROTOCOLS, ids=["redis", "http"])
def test_a_late_reply_and_all_behind_it_come_whole_with_the_next_request(forms):
    async def check(seed):
        rng = Random(seed)
        taps = Tapping()._open_taps(print, seed, naming=True)
        late = []
        wire = SimpleNamespace(resume=lambda side, data, fate: late.append(data))
        chosen = rng.randrange(5)
        tap = Tap(taps, LINK, print, wire)
        trap = taps.armed[0] = Trap("late-reply", [LINK], f"key-{chosen}", exact=False, nth=1)
        requests, replies = (b"".join(form % number for number in range(5)) for form in forms)
        tap.sift("request", requests)
        cuts = [0, *sorted(rng.sample(range(1, len(replies)), rng.randrange(30))), len(replies)]
        passed = b"".join(tap.sift("reply", replies[a:b])[0] for a, b in pairwise(cuts))
        assert len(passed) // len(forms[1] % 0) == chosen
        assert trap.is_silent
        assert not trap.gave_up.done()
        assert tap.sift("request", forms[0] % 5) == (forms[0] % 5, None)
        assert passed + b"".join(late) == replies
        assert trap.gave_up.result()
        assert not taps.listeners

    for seed in range(60):
        asyncio.run(check(seed))


def test_the_log_keeps_the_last_exchanges():
    verbs = Tapping()
    tap = Tap(verbs._open_taps(print, 1, naming=True), LINK, print)
    for _ in range(KEPT // 2 + 3):
        tap.sift("request", GET % 1)
        tap.sift("reply", b":1\r\n")
    traps = Traps(lambda verb, since: verbs.exchanges(since))
    assert [entry["index"] for entry in asyncio.run(traps.log(0))] == list(range(6, KEPT + 6))
    assert len(asyncio.run(traps.log(KEPT))) == 6
