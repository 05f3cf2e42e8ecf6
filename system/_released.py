"""Names that earlier releases offered. crosswind/_moved.py redirects their old names to this module.

Crosswind itself uses a `Description` instead.
"""

from __future__ import annotations

from typing import Any

from crosswind.system.description import Description

TABLES = """
CREATE TABLE IF NOT EXISTS lists (key text PRIMARY KEY, elements bigint[]);
CREATE TABLE IF NOT EXISTS registers (key text PRIMARY KEY, value bigint);
CREATE TABLE IF NOT EXISTS elements (element bigint);
CREATE TABLE IF NOT EXISTS accounts AS SELECT generate_series(0, 4) AS id, 100 AS balance;
"""
APPEND = """
INSERT INTO lists VALUES (%s, ARRAY[%s::bigint])
ON CONFLICT (key) DO UPDATE SET elements = lists.elements || excluded.elements
"""
WRITE = "INSERT INTO registers VALUES (%s, %s) ON CONFLICT (key) DO UPDATE SET value = excluded.value"
REFUSALS, DEADLOCK = (1020, 1047, 1205), 1213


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
