import json
from random import Random

from tests.clusters.proxies.protocols.talks import TALKS, watch


def test_only_accepted_mails_are_read_with_their_accepted_recipients():
    replies = [it.exchange for it in watch(TALKS["smtp"], Random(1)) if it.names and it.side == "reply"]
    assert [json.loads(reply.mail) for reply in replies if reply.mail] == [
        {"to": "ann@swordfish", "subject": "Zoë", "text": ". QUIT swordfish"},
        {"to": "ann@swordfish", "text": "swordfish"},
    ]


def test_ftp_and_tls_are_not_taken_for_mail():
    greeting = b"", b"220 hello\r\n"
    assert watch([greeting, (b"USER ann\r\n", b"331 ok\r\n")])[-1].exchange.protocol == "unknown"
    assert (
        watch([greeting, (b"STARTTLS\r\n", b"220 go\r\n"), (b"\x16\x03\x01", b"")])[-1].exchange.protocol
        == "tls"
    )
