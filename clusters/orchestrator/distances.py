"""The distances between the three clouds, as round-trip times in milliseconds."""

from __future__ import annotations

import math
from dataclasses import astuple, dataclass

CLOUDS = ("aws", "gcp", "azure")
# In the order of the fields of `Distances`.
PAIRS = (("aws", "gcp"), ("aws", "azure"), ("gcp", "azure"))
DEFAULT_MS = 50.0
# A vote must come back before the election timeout of 300 ms starts the next election. With less room than this, a
# correct cluster can miss the deadlines of a run.
MAX_MS = 200.0


@dataclass(frozen=True, slots=True)
class Distances:
    """The round trip between each pair of clouds. Each direction takes half of it."""

    aws_gcp_ms: float = DEFAULT_MS
    aws_azure_ms: float = DEFAULT_MS
    gcp_azure_ms: float = DEFAULT_MS

    @classmethod
    def equal(cls, round_trip_ms: float) -> Distances:
        return cls(round_trip_ms, round_trip_ms, round_trip_ms)

    @classmethod
    def parse(cls, text: str) -> Distances:
        """Read "100" for all pairs, or "aws-gcp:20+gcp-azure:150" for some of them. Raises ValueError."""
        if ":" not in text:
            return cls.equal(_milliseconds(text))

        given_ms: dict[frozenset[str], float] = {}
        for entry in text.split("+"):
            name, _, number = entry.partition(":")
            pair = frozenset(name.split("-", 1))
            if pair not in map(frozenset, PAIRS):
                raise ValueError(f"{name!r} is no pair of clouds; expected {', '.join(map('-'.join, PAIRS))}")
            if pair in given_ms:
                raise ValueError(f"{name} is given twice; give each pair once")
            given_ms[pair] = _milliseconds(number)
        return cls(*(given_ms.get(frozenset(pair), DEFAULT_MS) for pair in PAIRS))

    def __str__(self) -> str:
        """Return the form that `parse` reads."""
        if self.are_equal:
            return f"{self.aws_gcp_ms:g}"
        return "+".join(f"{a}-{b}:{self.round_trip_ms(a, b):g}" for a, b in PAIRS)

    @property
    def short_name(self) -> str:
        """Return the numbers alone, such as "100" or "20+50+150"."""
        return str(self) if self.are_equal else "+".join(f"{ms:g}" for ms in astuple(self))

    @property
    def are_equal(self) -> bool:
        return len(set(astuple(self))) == 1

    def round_trip_ms(self, cloud: str, other: str) -> float:
        """Return the round trip between two clouds, or 0 within one."""
        if cloud == other:
            return 0.0
        if "azure" not in (cloud, other):
            return self.aws_gcp_ms
        return self.aws_azure_ms if "aws" in (cloud, other) else self.gcp_azure_ms

    def one_way_ms(self, cloud: str, other: str) -> float:
        return self.round_trip_ms(cloud, other) / 2


def _milliseconds(text: str) -> float:
    try:
        value = float(text)
    except ValueError:
        value = math.nan
    if not 0 <= value <= MAX_MS:
        raise ValueError(
            f"expected milliseconds from 0 to {MAX_MS:g}, such as 100, or aws-gcp:20+gcp-azure:150"
        )
    return value
