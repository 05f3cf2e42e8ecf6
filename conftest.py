"""Gives our tests and examples a time limit, and the fixture `pytester`. The `crosswind` plugin is an entry point."""

import os
import signal
from collections.abc import Generator
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from crosswind.harness.plugin.moving import Inside

pytest_plugins = ["pytester"]

ROOT = Path(__file__).parent
# A limit only has to end a hang. It is far above a test's usual time, because a busy machine can be ten times slower.
QUICK_LIMIT_S = 600
SLOW_LIMIT_S = 1800
LONG_LIMIT_S = 3600
SLOW_MARKERS = {"slow", "systems", "browser", "docker", "wheel", "gate"}
# A test may swallow the error of its time limit, or hang again while it cleans up. So the error comes again.
REPEAT_S = 120


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Give each test its limit. pyproject.toml cannot do that, because the wheel alone lacks pytest-timeout."""
    if not config.pluginmanager.has_plugin("timeout"):
        return
    if config.getoption("timeout") is not None or "PYTEST_TIMEOUT" in os.environ:
        return
    # A test on hosts runs in a second pytest. That one must reach its limit first, because it has the test's stacks.
    is_second_pytest = any(isinstance(plugin, Inside) for plugin in config.pluginmanager.get_plugins())
    share = 0.9 if is_second_pytest else 1.0
    for item in items:
        limit_s = time_limit_s(item)
        if limit_s is not None and item.get_closest_marker("timeout") is None:
            item.add_marker(pytest.mark.timeout(share * limit_s))


@cache
def is_in(path: Path, folder: str) -> bool:
    """Return whether a file is in one of our folders. Thousands of tests ask, and pathlib is slow."""
    return path.is_relative_to(ROOT / folder)


def time_limit_s(item: pytest.Item) -> int | None:
    """Return the limit of one of our tests. Crosswind's runs and a user's own tests take as long as the user asks."""
    is_example = is_in(item.path, "examples")
    is_ours = is_example or is_in(item.path, "tests")
    if not is_ours or not isinstance(item, pytest.Function):
        return None

    markers = {marker.name for marker in item.iter_markers()}
    if "long" in markers or is_in(item.path, "tests/findings"):
        return LONG_LIMIT_S
    if is_example or markers & SLOW_MARKERS:
        return SLOW_LIMIT_S
    return QUICK_LIMIT_S


@pytest.hookimpl(wrapper=True, optionalhook=True)
def pytest_timeout_set_timer(settings: Any) -> Generator[None, object, object]:
    """Repeat the alarm of pytest-timeout. It uses no thread, and a forked child does not inherit it."""
    result = yield
    remaining_s, _ = signal.getitimer(signal.ITIMER_REAL)
    if settings.method == "signal" and remaining_s:
        signal.setitimer(signal.ITIMER_REAL, remaining_s, REPEAT_S)
    return result
