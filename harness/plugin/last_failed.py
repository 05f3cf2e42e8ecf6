"""Remembers the runs that failed, for `pytest --lf`."""

from __future__ import annotations

from typing import Any

import pytest

_FAILED = "crosswind/failed"
_LABELS = "crosswind/failed-default-tests"


def failed_before(config: pytest.Config) -> list[dict[str, object]]:
    """Return the plans of the runs that failed last time, as JSON."""
    plans = config.cache.get(_FAILED, []) if getattr(config, "cache", None) is not None else []
    return plans if isinstance(plans, list) else []


def labels_of_failed(config: pytest.Config) -> dict[str, Any]:
    """Return {a failed run's id: its name, sentence and topic}, for the default tests of a class with `raft`."""
    labels = config.cache.get(_LABELS, {}) if getattr(config, "cache", None) is not None else {}
    return labels if isinstance(labels, dict) else {}


def remember_failed(
    config: pytest.Config, plans: list[dict[str, object]], labels: dict[str, Any] | None = None
) -> None:
    if getattr(config, "cache", None) is not None:
        config.cache.set(_FAILED, plans)
        config.cache.set(_LABELS, labels or {})
