"""Talks with a mail server."""

HELLO = [
    (b"", b"220 swordfish\r\n", "notice -> pushed"),
    (b"ehlo swordfish\r\n", b"250-a\r\n250 b\r\n", "EHLO -> 250"),
]
ENVELOPE = b"MAIL FROM:<swordfish>\r\nRCPT TO:<ann@swordfish>\r\nRCPT TO:<nobody>\r\n"
TALKS = {
    "smtp": [
        *HELLO,
        (b"AUTH LOGIN\r\n", b"334 a\r\n", "AUTH -> 334"),
        (b"swordfish\r\n", b"235 ok\r\n", "AUTH -> 235"),
        (ENVELOPE, b"250 ok\r\n250 ok\r\n550 no\r\n", "MAIL -> 250", "RCPT -> 250", "RCPT -> 550"),
        (b"DATA\r\n", b"354 go\r\n", "DATA -> 354"),
        (
            b"Subject: =?utf-8?q?Zo=C3=AB?=\r\n\r\n..\r\nQUIT swordfish\r\n.\r\n",
            b"250 ok\r\n",
            "send mail -> 250",
        ),
        (
            b"BDAT 7\r\n\r\nswordBDAT 4 LAST\r\nfish",
            b"250 ok\r\n250 ok\r\n",
            "BDAT -> 250",
            "send mail -> 250",
        ),
        (b"BDAT 0 LAST\r\n", b"451 later\r\n", "send mail -> 451"),
        (b"QUIT\r\n", b"221 bye\r\n", "QUIT -> 221"),
    ]
}
HUGE = [[*HELLO, (b"DATA\r\n", b"354 go\r\n"), (b"Subject: ", b"")]]
