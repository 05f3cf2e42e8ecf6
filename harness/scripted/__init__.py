"""Scripted tests, which control a running system and inject faults with `with` blocks.

See docs/application/scripted-tests.md.
"""

from crosswind.harness.scripted.app import App, start
from crosswind.harness.scripted.at_exchange import AT_EXCHANGE, Seen
from crosswind.harness.scripted.errors import Crashed, NoEffect, NotInTime
from crosswind.harness.scripted.waiting import eventually

__all__ = ["AT_EXCHANGE", "App", "Crashed", "NoEffect", "NotInTime", "Seen", "eventually", "start"]
