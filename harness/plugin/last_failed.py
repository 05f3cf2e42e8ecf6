"""Remembers the runs that failed, for `pytest --lf`."""

from __future__ import annotations

import pytest

_FAILED = "crosswind/failed"


def failed_before(config: pytest.Config) -> list[dict[str, object]]:
    """Return the plans of the runs that failed last time, as JSON."""
    plans = config.cache.get(_FAILED, []) if getattr(config, "cache", None) is not None else []
    return plans if isinstance(plans, list) else []


def remember_failed(config: pytest.Config, plans: list[dict[str, object]]) -> None:
    if getattr(config, "cache", None) is not None:
        config.cache.set(_FAILED, plans)
