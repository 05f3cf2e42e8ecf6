"""Collects the talks of all protocols, for test_properties.py and scripts/fuzz_parsers.py.

To add a protocol, write a file talk_NAME.py here, with:

TALKS: {name: steps}. A step is (what the caller sends, what the server sends, the labels that this completes).
       The labels are those of replies, and of messages that get none. Put "swordfish" wherever a value may be.
HUGE:  talks that end within a huge message.
"""

from importlib import import_module
from pathlib import Path

from crosswind.clusters.proxies.exchanges import Watcher

SECRET = b"swordfish"
_MODULES = [
    import_module(f"{__package__}.{it.stem}") for it in sorted(Path(__file__).parent.glob("talk_*.py"))
]
TALKS = {name: talk for module in _MODULES for name, talk in module.TALKS.items()}
HUGE = {
    f"{module.__name__.rpartition('talk_')[2]}-{at}": talk
    for module in _MODULES
    for at, talk in enumerate(module.HUGE)
}


def watch(talk, random=None, watcher=None):
    """Return the pieces of a talk, which arrives whole or split at random. Check that it passes unchanged."""
    watcher = watcher or Watcher()
    pieces = []
    for request, reply, *_ in talk:
        for feed, whole in ((watcher.sent, request), (watcher.replied, reply)):
            rest = whole
            while rest:
                size = random.choice((1, 2, 7, 50, 1000)) if random else len(rest)
                cut = feed(rest[:size])
                assert [watcher.forward(piece) for piece in cut] == [(piece.data, b"") for piece in cut]
                assert b"".join(piece.data for piece in cut) == rest[:size]
                pieces += cut
                rest = rest[size:]
    return pieces


def replies(pieces):
    """Return the labels of replies, and of messages that get none."""
    return [
        piece.label for piece in pieces if piece.names and (piece.side == "reply" or piece.exchange.one_way)
    ]


def labels(talk):
    return [label for step in talk for label in step[2:]]
