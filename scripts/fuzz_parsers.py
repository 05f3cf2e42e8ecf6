"""Fuzz the parser of one protocol, from its talks in tests/clusters/proxies/protocols/. Needs `pip install atheris`.

    python -m scripts.fuzz_parsers mysql 180     # the talks whose names start with "mysql", for 180 s

It stops at an input that a parser changes, raises on, or is stuck on, and saves that in the current directory.
"""

from __future__ import annotations

import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import atheris

with atheris.instrument_imports(include=["crosswind"]):
    from crosswind.clusters.proxies.exchanges import Watcher
    from tests.clusters.proxies.protocols.talks import TALKS, watch

    CHOSEN = [talk for name, talk in TALKS.items() if name.startswith(sys.argv[1])]
    for talk in CHOSEN:
        watch(talk)  # loads the parser

# In an input, this separates the chunks. They come from the caller and from the server in turn.
CHUNK_SEPARATOR = b"~#~"


def check(data: bytes) -> None:
    watcher = Watcher()
    for index, chunk in enumerate(data.split(CHUNK_SEPARATOR)):
        is_reply = index % 2 == 1
        pieces = watcher.replied(chunk) if is_reply else watcher.sent(chunk)
        assert b"".join(piece.data for piece in pieces) == chunk
        for piece in pieces:
            assert "raised" not in piece.exchange.problem, piece.exchange.problem
            assert piece.label is None or (piece.label.isprintable() and len(piece.label) < 600), piece.label
            # The error is injected only if the chunk's length is odd, so that the fuzzer can reach both cases.
            if piece.error and len(chunk) % 2:
                watcher.give_error(piece)
            watcher.forward(piece)


with TemporaryDirectory() as corpus:
    for number, talk in enumerate(CHOSEN):
        Path(corpus, str(number)).write_bytes(
            CHUNK_SEPARATOR.join(side for step in talk for side in step[:2])
        )
    atheris.Setup([sys.argv[0], corpus, f"-max_total_time={sys.argv[2]}", "-timeout=20"], check)
    atheris.Fuzz()
