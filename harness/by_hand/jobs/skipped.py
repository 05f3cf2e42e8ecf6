"""What a job's inputs contain, but the job does not read."""

from __future__ import annotations

from collections import defaultdict

MAX_EXAMPLES = 3
MAX_NAME_BYTES = 100


class Skipped:
    """The names that were left out, by reason."""

    def __init__(self) -> None:
        self._names: defaultdict[str, list[str]] = defaultdict(list)

    def add(self, reason: str, name: str) -> None:
        self._names[reason].append(name)

    def lines(self) -> list[str]:
        """Return a short line for each reason, such as "1 hidden: books/.git"."""
        lines = []
        for reason, names in self._names.items():
            examples = [_shortened(name) for name in names[:MAX_EXAMPLES]]
            if len(names) > MAX_EXAMPLES:
                examples.append("…")
            lines.append(f"{len(names):,} {reason}: {', '.join(examples)}")
        return lines


def _shortened(name: str) -> str:
    end = name.encode()[-MAX_NAME_BYTES:].decode(errors="ignore")
    return name if end == name else f"…{end}"
