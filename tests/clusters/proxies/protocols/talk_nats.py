"""Talks with NATS."""


def message(line, body="swordfish", head=""):
    sizes = (f"{len(head)} " if head else "") + str(len(head + body))
    return f"{line} {sizes}\r\n{head}{body}\r\n".encode()


INFO = b'INFO {"server_id":"swordfish"}\r\n'
ACK = "$JS.ACK.ORDERS.swordfish.1.2.3.1700000000.0"
TALKS = {
    "nats": [
        (b"", INFO, "notice -> pushed"),
        (b'CONNECT {"pass":"swordfish"}\r\nPING\r\n', b"PONG\r\n", "CONNECT", "PING -> ok"),
        (b"SUB _INBOX.swordfish.* 1\r\n", b"PING\r\n", "SUB", "notice -> pushed"),
        (
            message("PUB orders.17.new"),
            message("MSG news 2"),
            "publish orders.*.new",
            "message news -> pushed",
        ),
        (message("HPUB orders _INBOX.a", head="NATS/1.0\r\nId: swordfish\r\n\r\n"), b""),
        (message("PUB stock _INBOX.b"), message("MSG _INBOX.b 1"), "publish stock -> ok"),
        (b"", message("HMSG _INBOX.a 1", "", "NATS/1.0 503\r\n\r\n"), "publish orders -> error"),
        (
            message("PUB $JS.hub.API.STREAM.MSG.GET.ORDERS _INBOX.c"),
            message("MSG _INBOX.c 1", '{"type":"io.nats.get","error":{"code":404}}'),
            "stream msg get ORDERS -> error",
        ),
        (
            message("PUB $JS.API.CONSUMER.MSG.NEXT.ORDERS.swordfish _INBOX.d"),
            message(f"MSG orders.swordfish 3 {ACK}") + message("HMSG _INBOX.d 3", "", "NATS/1.0 408\r\n\r\n"),
            "pull ORDERS",
            "deliver ORDERS -> pushed",
            "notice -> pushed",
        ),
        (message(f"PUB {ACK}", "-NAK"), b"", "nak ORDERS"),
        (
            message("PUB $JS.ACK.hub.swordfish.ORDERS.c.1.2.3.4.0 _INBOX.e", ""),
            message("MSG _INBOX.e 1", ""),
            "ack ORDERS -> ok",
        ),
        (message("PUB $KV.carts.swordfish _INBOX.f"), message("MSG _INBOX.f 1"), "kv write carts -> ok"),
        (b"", message("MSG price 4 mine.swordfish"), "message price -> pushed"),
        (message("PUB mine.swordfish"), b"", "respond"),
    ],
}
HUGE = [[(b"", INFO), (b"PUB a 999999999\r\n", b"")], [(b"", INFO + b"MSG ")]]
