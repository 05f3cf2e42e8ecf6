"""Names that earlier releases offered. crosswind/_moved.py redirects their old names to this module.

Crosswind itself uses a `Description` instead.
"""

from __future__ import annotations

from typing import Any

from crosswind.system.description import Description

APPEND = """
INSERT INTO lists VALUES (%s, ARRAY[%s::bigint])
ON CONFLICT (key) DO UPDATE SET elements = lists.elements || excluded.elements
"""
WRITE = "INSERT INTO registers VALUES (%s, %s) ON CONFLICT (key) DO UPDATE SET value = excluded.value"


def parts_of(system: Any) -> dict[str, Any]:
    return {role: part.source for role, part in Description.of(system).parts.items()}


def has_leaders(system: Any) -> bool:
    return Description.of(system).has_leaders


def has_actions(system: Any) -> bool:
    return Description.of(system).has_actions


def external_roles(system: Any) -> list[str]:
    return list(Description.of(system).external)


def is_local(system: Any) -> bool:
    return Description.of(system).is_local
