"""Defines `Facts`, the type of the JSON report that a cluster returns after it applies or removes a fault."""

from typing import Any

# JSON values: a cluster's report on a fault that it applied or removed.
Facts = dict[str, Any]
