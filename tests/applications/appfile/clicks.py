"""Clicks through notes.py at $URL, in a real browser."""

import asyncio
import contextlib
import os

from tests.reports.page import browser


async def click_through(address):
    async with browser.opened(address, os.environ["URL"]) as page:
        for button in ("login", "notes", "star", "rename"):
            await page.evaluate(
                f"window.isOld = true; setTimeout(() => document.getElementById('{button}').click())"
            )
            async with asyncio.timeout(browser.DEADLINE_S):
                while not await has_loaded(page):
                    await asyncio.sleep(0.05)


async def has_loaded(page):
    with contextlib.suppress(AssertionError):  # there is no page while the next one loads
        return await page.evaluate("!window.isOld && document.readyState == 'complete'")


if __name__ == "__main__":
    browser.FLAGS = [it + ", EXCLUDE 127.0.0.1" if "resolver" in it else it for it in browser.FLAGS]
    with browser.running() as address:
        asyncio.run(click_through(address))
