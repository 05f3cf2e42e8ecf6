"""Measures a delay on a machine that may be busy."""

import time
from collections.abc import Callable


def fastest(measure: Callable[[], float], below: float, patience_s: float = 60.0) -> float:
    """Measure until a result is below the limit, and return it. Fail if none is.

    A busy machine lengthens some measurements and shortens none. A wrong delay is in all of them.
    """
    until_s = time.monotonic() + patience_s
    results = [measure()]
    while results[-1] >= below:
        assert time.monotonic() < until_s, f"the least of {len(results)} is {min(results)}, not below {below}"
        results.append(measure())
    return results[-1]
