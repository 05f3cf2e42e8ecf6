"""Faults that are aimed at an operation, and those that were written before names had one."""

import hashlib
from concurrent.futures import Future
from types import SimpleNamespace

import pytest

from crosswind.applications.results.result import Exploration, Message, Outcome, Point, Trial
from crosswind.clusters.proxies.taps import Tap, Taps, Trap
from tests.clusters.proxies.protocols.talk_http1 import NO_CONTENT, post
from tests.clusters.proxies.protocols.talk_nats import INFO, message
from tests.clusters.proxies.protocols.talk_resp import command
from tests.clusters.proxies.protocols.talks import watch

LINK = ("api", "server")
PAY, CART = (post("/q", f'{{"query": "{{{it}}}"}}') for it in ("pay", "cart"))
HTTP = [(CART, NO_CONTENT), (PAY, NO_CONTENT)]
REDIS = [(command(f"EVALSHA {it * 40} 1 stock:7"), b":1\r\n") for it in "ba"]
NATS = [(b"", INFO), (message("PUB a _INBOX.a"), message("MSG _INBOX.a 1"))]


def armed(kind, at, nth=1, exact=True, **more):
    taps = Taps(print, naming=True)
    back = []
    taps.armed[0] = Trap(kind, [LINK], at, exact, nth, hit=Future(), gave_up=Future(), **more)
    return Tap(taps, LINK, print, SimpleNamespace(send=lambda side, data: back.append(data))), back


def fates(tap, talk):
    return [(tap.sift("request", request), tap.sift("reply", reply))[1][1] for request, reply in talk]


@pytest.mark.parametrize(
    ("talk", "at", "nth", "exact"),
    [
        (HTTP, "POST /q (query pay) -> 204", 1, True),
        (HTTP, "POST /q -> 204", 2, True),
        (REDIS, "EVALSHA aaaaaa (stock:*) -> ok", 1, True),
        (REDIS, "EVALSHA aaaaaa -> ok", 1, True),
        (REDIS, "aaaaaa -> ok", 1, False),
        (NATS, "publish a -> ok", 1, True),
        (NATS, "turn -> reply", 2, True),
    ],
)
def test_new_and_earlier_names_hit_the_same_exchange(talk, at, nth, exact):
    assert fates(armed("lose-reply", at, nth, exact)[0], talk) == [None, "reset"]


def test_a_label_that_some_exchanges_have_does_not_stand_for_others():
    plain = (post("/q", "{}"), NO_CONTENT)
    assert fates(armed("lose-reply", "POST /q -> 204", 2)[0], [plain, *HTTP, plain]) == [
        None,
        None,
        None,
        "reset",
    ]


def test_headers_wait_for_the_body_that_names_them():
    tap, back = armed("error-reply", "POST /q (query pay)", before=True)
    passed = [tap.sift("request", it)[0] for it in (CART[:-9], CART[-9:-4], CART[-4:])]
    assert passed == [b"", b"", CART]
    tap.sift("reply", NO_CONTENT)
    assert [tap.sift("request", it)[0] for it in (PAY[:-9], PAY[-9:])] == [b"", b""]
    assert back[0].startswith(b"HTTP/1.1 503")


def test_a_script_has_one_name_before_and_after_its_text_has_passed():
    source = "--[[Reserve]]" + "x" * 999
    call = [(command(f"EVALSHA {hashlib.sha1(source.encode()).hexdigest()} 1 stock:7"), b":1\r\n")]
    before, _, after = (watch(it)[-1] for it in (call, [(command(f"SCRIPT LOAD {source}"), b"+\r\n")], call))
    assert before.label == after.label
    assert (before.exchange.note, after.exchange.note) == ("", "script: Reserve")


def test_a_printed_result_is_short_and_tells_what_a_script_does():
    result = Exploration("Shop", "order", False, "pytest", 1, False)
    struck = Message(0, *LINK, "reply", "EVALSHA", 1, "redis", False, "crash", note="script: Reserve")
    for nth in range(1, 100):
        result.record(Trial(Point("crash", *LINK, "EVALSHA -> ok", nth), Outcome.FAIL, messages=[struck]))
    lines = str(result).splitlines()
    assert lines[0] == "order: failed; 99 of 99 trials failed; incomplete"
    assert lines[6:] == ["and 94 more"]
    assert lines[1].endswith("(script: Reserve)")
