"""Reads the definitions of the objects in a PostgreSQL database."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from crosswind.applications.stores.schema import Definition

Query = Callable[[str], list[list[Any]]]

# Lower ids belong to the server's own objects.
FIRST_USER_ID = 16384
# The schemas of the server, and those in which TimescaleDB keeps its catalog and its chunks.
INTERNAL_SCHEMAS = "^(pg_|_timescaledb_)"

# Each query returns: the catalog, the object's id, its schema or 0, its definition, and the id of `Definition.table`.
_RELATIONS = f"""
    select tableoid, oid, relnamespace,
        concat(relowner, relacl, relrowsecurity, pg_get_viewdef(oid), pg_get_indexdef(oid),
            (select string_agg(concat_ws(' ', attname, format_type(atttypid, atttypmod), attnotnull, attacl,
                    pg_get_expr(adbin, adrelid)), ',' order by attnum)
                from pg_attribute left join pg_attrdef on (adrelid, adnum) = (attrelid, attnum)
                where attrelid = c.oid and attnum > 0 and not attisdropped),
            (select (seqincrement, seqmin, seqmax, seqcycle) from pg_sequence where seqrelid = c.oid)),
        case relkind
            when 'r' then oid
            when 'S' then (select min(refobjid) from pg_depend
                where (classid, objid, refclassid) = (c.tableoid, c.oid, c.tableoid))
            when 'i' then (select indrelid from pg_index where indexrelid = c.oid
                and (relispartition or c.oid in (select conindid from pg_constraint)))
        end
    from pg_class c where oid >= {FIRST_USER_ID}"""
_OBJECTS = (
    "select tableoid, oid, oid, concat(nspowner, nspacl), 0::oid from pg_namespace",
    _RELATIONS,
    "select tableoid, oid, pronamespace, concat(prosrc, proacl, proconfig, prosecdef), 0 from pg_proc",
    """select tableoid, oid, connamespace, pg_get_constraintdef(oid), conrelid from pg_constraint
        where conparentid = 0""",
    # A partition gets a copy of each trigger of its table.
    """select t.tableoid, t.oid, relnamespace, concat(pg_get_triggerdef(t.oid), tgenabled),
            case when relispartition then tgrelid end
        from pg_trigger t join pg_class c on c.oid = tgrelid where not tgisinternal and tgname !~ '^crosswind'""",
    # Each table has a type for its rows, and each type has one for its arrays.
    """select tableoid, oid, typnamespace, concat(typbasetype, typnotnull, typdefault,
            array(select enumlabel from pg_enum where enumtypid = t.oid order by enumsortorder)), 0
        from pg_type t where typrelid = 0 and oid not in (select typarray from pg_type)""",
    """select p.tableoid, p.oid, relnamespace,
            concat(polcmd, polroles, pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid)), 0
        from pg_policy p join pg_class c on c.oid = polrelid""",
    """select r.tableoid, r.oid, relnamespace, pg_get_ruledef(r.oid), 0
        from pg_rewrite r join pg_class c on c.oid = ev_class where rulename <> '_RETURN'""",
    # A role's row holds the hash of its password, so only a digest of the row leaves the server.
    """select tableoid, oid, 0, concat(hashtextextended(r::text, 0),
            array(select (roleid, admin_option) from pg_auth_members where member = r.oid order by 1),
            array(select (setdatabase, setconfig) from pg_db_role_setting where setrole = r.oid order by 1)), 0
        from pg_authid r""",
    "select tableoid, oid, 0, extversion, 0 from pg_extension",
    "select tableoid, oid, 0, defaclacl::text, 0 from pg_default_acl",
    *(
        f"select tableoid, oid, 0, '', 0 from pg_{catalog}"
        for catalog in (
            "cast",
            "collation",
            "event_trigger",
            "foreign_server",
            "operator",
            "publication",
            "publication_rel",
            "statistic_ext",
            "subscription",
            "ts_config",
            "ts_dict",
            "user_mapping",
        )
    ),
)
# A new table comes before its parts, so that a remark names the table.
_DEFINITIONS = f"""
    select pg_describe_object(catalog, o.oid, 0), definition,
        (pg_identify_object('pg_class'::regclass, nullif(of_table, 0), 0)).identity
    from ({" union all ".join(_OBJECTS)}) o(catalog, oid, schema, definition, of_table)
    where (o.oid >= {FIRST_USER_ID} or o.oid = to_regnamespace('public'))
        and schema::regnamespace::text !~ '{INTERNAL_SCHEMAS}'
    order by coalesce(nullif(of_table, 0), o.oid), o.oid is distinct from of_table, o.oid"""
_HAS_TIMESCALE = "select 1 where to_regclass('_timescaledb_catalog.hypertable') is not null"
_HYPERTABLES = f"""
    select format('%I.%I', schema_name, table_name) from _timescaledb_catalog.hypertable
    where schema_name !~ '{INTERNAL_SCHEMAS}'"""
_CHILDREN = """
    select (pg_identify_object('pg_class'::regclass, inhparent, 0)).identity,
        (pg_identify_object('pg_class'::regclass, inhrelid, 0)).identity
    from pg_inherits"""


def definitions(query: Query) -> list[Definition]:
    """Return the objects of a database, and the roles of its server."""
    # An object has no name if it has just been dropped.
    return [Definition(name, text, table) for name, text, table in query(_DEFINITIONS) if name]


def hypertables(query: Query) -> dict[str, str]:
    """Return {a hypertable of TimescaleDB, or one of its chunks: that hypertable}."""
    if not query(_HAS_TIMESCALE):
        return {}
    parents = {name: name for (name,) in query(_HYPERTABLES)}
    return parents | {child: parent for parent, child in query(_CHILDREN) if parent in parents}
