"""Decides whether an application may run as several copies at all."""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping, Sequence
from typing import Any

from crosswind.applications.appfile.file import AppFile
from crosswind.applications.explore.search.jobs import count_jobs
from crosswind.applications.results.result import TRIAL_VARIABLE
from crosswind.clusters.machine.addresses import Pair


def count_followers(file: AppFile, external_links: Sequence[Pair], options: Mapping[str, Any]) -> int:
    """Return how many followers the search of a recording may use. Raises PlanError.

    external_links: the calls to outside servers that `allow_gaps` allows
    """
    is_one_trial = options.get("trial") or os.environ.get(TRIAL_VARIABLE)
    is_asked = "jobs" in options
    if is_one_trial or not (is_asked or options.get("time_limit_s")):
        return 0
    follower_count = count_jobs(options.get("jobs", "auto")) - 1
    obstacle = _obstacle(file, external_links, options)
    if obstacle and is_asked and follower_count:
        print(f"jobs={options['jobs']!r} has no effect: {obstacle}")
    return 0 if obstacle else follower_count


def _obstacle(file: AppFile, external_links: Sequence[Pair], options: Mapping[str, Any]) -> str | None:
    if sys.platform != "linux":
        return "only Linux can keep copies of a recorded application apart"
    if file.compose:
        return "the recording of a Compose file runs on one copy"
    if file.may_reach or external_links:
        return "all copies of the application would share the outside servers that it may reach"
    if file.may_write:
        return "all copies of the application would share the files in `may_write`"
    if options.get("fail_fast"):
        return "a recorded search that ends at its first finding runs on one copy"
    return None
