"""A node's page in a real browser, during a failover."""

import asyncio
import re
import time

import pytest

from crosswind.harness.by_hand import in_processes
from tests.control_plane.nodes import Nodes, wait_for
from tests.reports.page.browser import FLAGS, find_browser, opened, running
from tests.required import lacking

pytestmark = [pytest.mark.browser, pytest.mark.long]

PATIENT_S = 60


async def wait_for_text(page, selector, pattern):
    """Wait until the text of an element matches a pattern, and return the match."""
    deadline_s = time.monotonic() + PATIENT_S
    while True:
        text = await page.evaluate(f"document.querySelector('{selector}').innerText")
        if match := re.search(pattern, text):
            return match
        assert time.monotonic() < deadline_s, f"{pattern!r} is not in {text!r}"
        await asyncio.sleep(0.1)


@pytest.fixture(autouse=True)
def browser_with_loopback(monkeypatch):
    if find_browser() is None:
        lacking("browser", "a browser", "no chromium or google-chrome on the PATH")
    with_loopback = [f"{flag}, EXCLUDE 127.*" if "resolver" in flag else flag for flag in FLAGS]
    monkeypatch.setattr("tests.reports.page.browser.FLAGS", with_loopback)


def test_the_page_of_a_killed_leader_shows_its_successor_and_then_that_none_leads(tmp_path):
    async def look(browser, nodes):
        old_leader = nodes.leader()
        async with opened(browser, f"http://{nodes.http[old_leader]}/") as page:
            await wait_for_text(page, "#subtitle", "3 of 3 nodes answer")
            nodes.kill(old_leader)
            await wait_for_text(page, "#clouds", rf"{old_leader}\s+unreachable")
            headline = await wait_for_text(page, "h1", rf"^(?!{old_leader})(\S+) leads in term \d+")

            new_leader = headline[1]
            (follower,) = set(nodes.names) - {old_leader, new_leader}
            nodes.kill(follower)
            await wait_for_text(page, "h1", "No leader")

    with running() as browser, Nodes(tmp_path, 3) as nodes:
        wait_for(lambda: all(nodes.get(name, "/")[0] == 200 for name in nodes.names), "all nodes", PATIENT_S)
        asyncio.run(look(browser, nodes))


def test_the_page_shows_a_dead_store(tmp_path):
    async def look(browser):
        async with (
            in_processes.running(tmp_path / "cluster") as cluster,
            opened(browser, f"http://{cluster.http_address('cp-aws-1')}/") as page,
        ):
            await wait_for_text(page, "#clouds", r"object store\s+online")
            await cluster.kill(["minio"], lose_unsynced=False)
            await wait_for_text(page, "#clouds", r"object store\s+down")

    with running() as browser:
        asyncio.run(look(browser))
