"""The type of what clusters report."""

from typing import Any

# JSON values: a cluster's report on a fault that it applied or removed.
Facts = dict[str, Any]
