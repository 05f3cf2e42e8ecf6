"""Parsers that watch a connection and name its exchanges. They never change or delay a byte."""

from crosswind.clusters.proxies.exchanges.exchange import Exchange, Piece, Side
from crosswind.clusters.proxies.exchanges.watcher import Watcher

__all__ = ["Exchange", "Piece", "Side", "Watcher"]
