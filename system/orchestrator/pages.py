"""Reads a key in pages, because its list may be larger than any message."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Awaitable, Callable, Sequence
from itertools import accumulate

from crosswind.system.orchestrator.pb import orchestrator_pb2 as pb

# A character takes up to four bytes, so a full page and the key's value still fit into one message.
PAGE_CHARACTERS = 1024 * 1024
PAGE_ITEMS = 100_000


def page_of(items: Sequence[str], first_item: int) -> Sequence[str]:
    """Return the page that begins at an index. It has at least one item, unless the list ends before the index."""
    candidates = items[first_item : first_item + PAGE_ITEMS]
    fitting_count = bisect_right(list(accumulate(map(len, candidates))), PAGE_CHARACTERS)
    return candidates[: max(fitting_count, 1)]


async def read_whole(read_page: Callable[[int], Awaitable[pb.ReadResponse]]) -> pb.ReadResponse:
    """Return a key as it was when its first page was read. `read_page` gets the index of a page's first item.

    A list only grows at its end. So the read is linearizable if it leaves out what was appended after the first page.
    """
    whole = await read_page(0)
    while whole.later_items:
        page = await read_page(len(whole.items))
        items = page.items[: whole.later_items]
        if not items:
            break  # Only a node with a bug loses items. The short list lets a checker see that.
        whole.items.extend(items)
        whole.later_items -= len(items)
    return whole
