"""Parsers that split a connection's traffic into named exchanges (a request and its reply).

The bytes are changed only when a fault injects a transient error.
"""

from crosswind.clusters.proxies.exchanges.errors import Replace
from crosswind.clusters.proxies.exchanges.exchange import Exchange, PassingError, Piece, Side
from crosswind.clusters.proxies.exchanges.parser import Parser
from crosswind.clusters.proxies.exchanges.stream import ById, InFlight, Parsing, Stream, Unreadable
from crosswind.clusters.proxies.exchanges.watcher import Watcher

__all__ = [
    "ById",
    "Exchange",
    "InFlight",
    "Parser",
    "Parsing",
    "PassingError",
    "Piece",
    "Replace",
    "Side",
    "Stream",
    "Unreadable",
    "Watcher",
]
