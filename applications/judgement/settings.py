"""The options of a judgement: their checks, and the values that follow from them."""

from __future__ import annotations

import os
import re
from collections.abc import Collection
from dataclasses import dataclass, replace

from crosswind.applications.explore.running.runner import PATIENCE_S, WATCH_S
from crosswind.applications.explore.search.arguments import check_times, is_seconds
from crosswind.applications.explore.search.options import Options
from crosswind.applications.judgement.actions import Rules
from crosswind.harness.errors import PlanError

LATE_WATCH_VARIABLE = "CROSSWIND_LATE_WATCH_S"
# Covers a retry after 15 s with a margin. A search pays this time for each watch, and a late finding about four times.
_LATE_WATCH_S = 20.0
_RECOVER_S = 5.0


@dataclass(frozen=True, slots=True)
class Settings:
    """The user's rules and options, with all defaults filled in.

    late_s:     how long a caller may stay on a silent connection
    patience_s: how long a fault waits for an exchange that may come after the reply
    recover_s:  how long the application may keep failing after a fault
    """

    rules: Rules
    options: Options
    late_s: float
    patience_s: float
    recover_s: float
    late_watch_s: float

    @classmethod
    def of(cls, rules: Rules, options: Options) -> Settings:
        """Combine rules and options. Raises PlanError."""
        timeout_s = options.timeout_s or rules.timeout_s
        return cls(
            rules=replace(rules, timeout_s=timeout_s, quiet_s=rules.quiet_s or options.watch_s),
            options=options,
            # The caller gets a little more than half of the timeout to give up, and other requests get the rest.
            late_s=min(options.late_s or timeout_s, 0.6 * timeout_s),
            patience_s=(options.watch_s or WATCH_S) + PATIENCE_S,
            recover_s=options.recover_s or _RECOVER_S,
            late_watch_s=late_watch_s(rules.late_watch_s),
        )

    @property
    def expects_slow_repairs(self) -> bool:
        """Tell whether the user has asked for a longer watch than the default."""
        return self.late_watch_s > _LATE_WATCH_S


def check_rules(rules: Rules, roles: Collection[str] = ()) -> None:
    """Raise PlanError for a rule that makes no sense. roles: the names of the roles, if they are known yet"""
    check_times(quiet_s=rules.quiet_s, within_s=rules.within_s, timeout_s=rules.timeout_s)
    lists = {"ignore": rules.ignore, "cache": rules.cache, "restart": rules.restart, "known": rules.known}
    for name, texts in lists.items():
        if not isinstance(texts, (list, tuple)) or not all(isinstance(text, str) for text in texts):
            raise PlanError(f"{name}={texts!r}: expected a list of strings")
    for name in ("ignore", "cache"):
        for pattern in lists[name]:
            try:
                re.compile(pattern)
            except (re.error, OverflowError) as error:
                raise PlanError(
                    f"{name}: {pattern!r:.60} has an error ({error}); expected a valid regular expression"
                ) from None
    for name in rules.restart:
        if roles and name not in roles:
            raise PlanError(f"restart: there is no role {name!r}; there are: {', '.join(roles)}")


def late_watch_s(given: float | None) -> float:
    """Return how long to watch for late work: the given time, the variable's, or the default. Raises PlanError."""
    name = "late_watch_s"
    value: object = given
    if given is None:
        name = LATE_WATCH_VARIABLE
        text = os.environ.get(name) or str(_LATE_WATCH_S)
        try:
            value = float(text)
        except ValueError:
            value = text
    if isinstance(value, bool) or not is_seconds(value, may_be_zero=True):
        raise PlanError(f"{name}={value!r:.40}: expected a number of seconds, or 0 for no watch")
    return value
