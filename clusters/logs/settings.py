"""Validates the log settings of a system's class and of its roles."""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import PurePosixPath

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.logs.files import OUTPUT, fixed_part
from crosswind.system.description import Description


@dataclass(frozen=True, slots=True)
class LogSettings:
    """The log files of one node, and the patterns that must not appear in these files or in the node's output."""

    files: tuple[str, ...] = ()
    patterns: tuple[re.Pattern[str], ...] = ()

    @classmethod
    def of(cls, system: Description, role: str) -> LogSettings:
        """Return the combined log settings of the system and the role. Raises ClusterError."""
        is_external = role in system.external
        # The settings of the system's class do not apply to an external server.
        descriptions = [] if is_external else [system]
        if role_description := system.parts.get(role):
            descriptions.append(role_description)
        files = [_checked_file(value, system) for part in descriptions for value in _listed(part.log_files)]
        patterns = [_checked_pattern(value) for part in descriptions for value in _listed(part.log_patterns)]
        # The backend ("way") called "nodes" connects to nodes that are already running.
        is_started_by_others = is_external or system.way == "nodes"
        if (files or patterns) and is_started_by_others:
            raise ClusterError(
                "Crosswind cannot read the logs of nodes that it does not start; remove log_files and log_patterns"
            )

        # Drop duplicates, and also the files of stdout and stderr, because those are searched in any case.
        files = [file for file in dict.fromkeys(files) if file not in OUTPUT]
        return cls(tuple(files), tuple(dict.fromkeys(patterns)))


def _listed(value: object) -> list[object]:
    if isinstance(value, set | frozenset):
        return sorted(value, key=str)
    return list(value) if isinstance(value, tuple | list) else [value]


def _checked_file(value: object, system: Description) -> str:
    path = PurePosixPath(value if isinstance(value, str | PurePosixPath) else "")
    is_plain = bool(path.name) and ".." not in path.parts
    if system.is_local:
        is_valid = is_plain and not path.is_absolute()
        expected = 'a path within the node\'s directory, such as "log/server.log" or "log/*.log"'
    else:
        is_valid = is_plain and path.is_absolute() and bool(fixed_part(str(path)))
        expected = 'a path within the container, such as "/var/log/db/server.log" or "/var/log/db/*.log"'
    # For nodes that Crosswind does not start, `LogSettings.of` refuses all files with its own message.
    if is_valid or system.way == "nodes":
        return str(path)
    raise ClusterError(f"log_files has {value!r:.80}; expected {expected}")


def _checked_pattern(value: object) -> re.Pattern[str]:
    """Compile an entry of `log_patterns`. Raises ClusterError if it is invalid, or if it matches an empty line."""
    text = value.pattern if isinstance(value, re.Pattern) else value
    if not isinstance(text, str):
        raise ClusterError(
            f'log_patterns has {value!r:.80}; expected regular expressions, such as ("panic", "(?i)corrupt")'
        )
    try:
        pattern: re.Pattern[str] = value if isinstance(value, re.Pattern) else re.compile(str(value))
    except re.error as error:
        raise ClusterError(
            f"log_patterns has {value!r:.80}: {error}; to match the text literally, use re.escape"
        ) from None
    if pattern.search(""):
        raise ClusterError(
            f"log_patterns has {value!r:.80}, which matches an empty line;"
            " use a pattern that needs at least one character"
        )
    return pattern
