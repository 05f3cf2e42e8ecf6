"""Reads the definitions of the objects in MySQL or MariaDB, and tells an application's tables from the server's."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable

from crosswind.applications.stores.schema import Definition

Query = Callable[[str], list[list[str]]]

# The server keeps its own tables here, but an application may add some.
SHARED_SCHEMAS = ("mysql", "sys")
_CLOSED_SCHEMAS = ("information_schema", "performance_schema", "crosswind")
# The tables of MySQL 5.7 to 9, of Percona Server, and of MariaDB 10 and 11.
_SERVER_TABLE = re.compile(
    r"sys\.sys_config|mysql\.("
    r"(columns|global|procs|proxies|tables)_priv|db|host|user|default_roles|global_grants|password_history"
    r"|role_edges|roles_mapping|component|event|func|plugin|proc|servers|(general|slow)_log|(engine|server)_cost"
    r"|(column|index|table|innodb_index|innodb_table)_stats|help_(category|keyword|relation|topic)"
    r"|time_zone(_leap_second|_name|_transition|_transition_type)?|transaction_registry"
    r"|gtid_(executed|slave_pos\w*)|slave_(master|relay_log|worker)_info|audit_log_(filter|user)"
    r"|replication_(asynchronous_connection|group)_\w+|(ndb|wsrep|spider)_\w+|compression_dictionary(_cols)?)"
)
COUNTERS = "show global status where variable_name regexp '^Com_(create|alter|drop|rename|grant|revoke)'"


def table_filter(query: Query) -> str:
    """Return an SQL condition that selects the application's tables in a view of information_schema."""
    shared_tables = query(f"""select concat(table_schema, '.', table_name) from information_schema.tables
        where table_schema in {SHARED_SCHEMAS} and table_type in ('BASE TABLE', 'SYSTEM VERSIONED')""")
    added_tables = [name for (name,) in shared_tables if not _SERVER_TABLE.fullmatch(name)]
    condition = f"table_schema not in {SHARED_SCHEMAS + _CLOSED_SCHEMAS}"
    if not added_tables:
        return condition
    literals = ",".join(f"'{name.encode().hex()}'" for name in added_tables)
    return f"({condition} or lower(hex(concat(table_schema, '.', table_name))) in ({literals}))"


def definitions(query: Query) -> list[Definition]:
    """Return the objects of all databases, and the users. The `table` of a definition is "database.table"."""
    is_user_table = table_filter(query)
    table = "concat(table_schema, '.', table_name)"
    # Each query returns an object's kind, its name, its `table`, and a part of its definition.
    queries = (
        "select 'database', schema_name, '' from information_schema.schemata",
        f"""select 'table', {table}, {table}, engine from information_schema.tables
            where {is_user_table} and table_type in ('BASE TABLE', 'SYSTEM VERSIONED')""",
        f"""select lower(table_type), {table}, '' from information_schema.tables
            where table_schema not in {_CLOSED_SCHEMAS} and table_type in ('VIEW', 'SEQUENCE')""",
        f"""select 'view', {table}, '', view_definition from information_schema.views
            where table_schema <> 'sys'""",
        f"""select 'index', concat(index_name, ' on ', {table}), if(index_name = 'PRIMARY', {table}, ''),
            seq_in_index, column_name, non_unique from information_schema.statistics where {is_user_table}""",
        f"""select 'constraint', concat(constraint_name, ' on ', {table}), {table}
            from information_schema.table_constraints
            where {is_user_table} and constraint_type in ('CHECK', 'FOREIGN KEY')""",
        f"""select 'partition', concat(partition_name, ' of ', {table}), {table}, partition_description
            from information_schema.partitions where {is_user_table} and partition_name is not null""",
        """select lower(routine_type), concat(routine_schema, '.', routine_name), '', routine_definition
            from information_schema.routines""",
        """select 'trigger', concat(trigger_schema, '.', trigger_name), '', event_object_table, action_timing,
            event_manipulation, action_statement from information_schema.triggers
            where left(trigger_name, 10) <> 'crosswind_'""",
        """select 'event', concat(event_schema, '.', event_name), '', event_definition, execute_at,
            interval_value, interval_field, status from information_schema.events""",
        "select 'user', grantee, '', privilege_type from information_schema.user_privileges",
        "select 'user', grantee, '', privilege_type, table_schema from information_schema.schema_privileges",
        f"select 'user', grantee, '', privilege_type, {table} from information_schema.table_privileges",
    )
    parts: dict[tuple[str, str], list[list[str]]] = defaultdict(list)
    for statement in queries:
        for kind, name, owner_table, *part in query(statement):
            parts[f"{kind} {name}", owner_table].append(part)

    columns = f"""select {table}, column_name, column_type, is_nullable, column_default, extra
        from information_schema.columns where {is_user_table}"""
    for name, *column in query(columns):
        if (f"table {name}", name) in parts:  # views have columns too
            parts[f"table {name}", name].append(column)
    return [
        Definition(name, str(sorted(definition_parts)), owner_table or None)
        for (name, owner_table), definition_parts in parts.items()
    ]
