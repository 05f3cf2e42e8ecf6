"""Reads the attributes of a user's system and of its roles. No other module reads them directly."""

from __future__ import annotations

import inspect
import shutil
import sys
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field, fields, replace
from functools import cached_property, partial
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from crosswind.system.interface import System
from crosswind.system.raft import OptionalRaft, Raft
from crosswind.system.servers import External
from crosswind.system.spelling import UNKNOWN, is_called_on_self, is_close, is_used
from crosswind.system.sql.client import SqlClient
from crosswind.system.sql.schema_changes import SCHEMA_CHANGES, change_schema

Hook = Callable[..., Any]
_MAX_VALUE = "max_value_bytes"
# The attributes that a role may set for its own nodes, in place of the system's.
_ROLE_ATTRIBUTES = (
    "start",
    "ready",
    "leads",
    "restart",
    "parser",
    "idle_udp",
    "direct_ports",
    "versions",
    "can_downgrade",
    "upgrade_requires",
    "version_of",
    "binds_all",
)


@dataclass(frozen=True, slots=True, eq=False, repr=False)
class Description:
    """The settings and methods of a system or a role, read from its class or object. `System` declares their names.

    A field is None if the system does not define it. Reading never rejects a value: `Options` and `Layout` in
    clusters/user/ check them.

    source: the class or the object
    parts:  {role name: the object that starts the role's nodes}; empty if the system has no such roles
    """

    source: Any
    parts: Mapping[str, Description]

    ports: Any = None
    roles: Any = None
    compose: Any = None
    keep_ports: bool = False
    services: object = None
    may_reach: object = ()
    nodes: Any = None
    faults: Mapping[str, Any] = field(default_factory=dict)
    Client: Any = None
    clients: object = None
    network: object = None
    clouds: object = None
    round_trip_ms: object = None
    harmless: str | Collection[str] = ()
    requires: Mapping[str, str] = field(default_factory=dict)
    failover_s: object = None
    has_replicas: object = True
    start_s: object = None
    timeout_s: object = None
    catch_up_s: object = None
    failed: object = ()
    uncertain: object = ()
    delivery: str | None = None
    competing_consumers: object = False
    consistency: object = None
    stale_reads: object = False
    maintenance: object = None
    not_promised: object = ()
    log_files: object = ()
    log_patterns: object = ()
    versions: object = None
    can_downgrade: object = None
    upgrade_requires: Mapping[str, str] | None = None
    raft: Raft | None = None
    count: object = 1
    restart: object = None
    parser: Any = None
    idle_udp: bool | None = None
    # Whether a role may bind its ports on all addresses. The proxies in front of it then take other ports.
    binds_all: bool | None = None
    direct_ports: Mapping[str, str] | None = None

    start: Hook | None = None
    ready: Hook | str | None = None
    prepare: Hook | None = None
    leads: Hook | None = None
    settled: Hook | None = None
    recover: Hook | None = None
    members: Hook | None = None
    remove: Hook | None = None
    add: Hook | None = None
    promote: Hook | None = None
    close: Hook | None = None
    version_of: Hook | None = None
    state: Hook | None = None

    @classmethod
    def of(cls, system: object) -> Description:
        """Return the description of a system's class or object. A description is returned unchanged."""
        if isinstance(system, Description):
            return system
        attributes: dict[str, Any] = {}
        # Earlier releases did not read `state`, so a class may use that name for something else.
        has_state = _has_state_method(system) and not is_called_on_self("state", _class_of(system))
        for name in KNOWN:
            if name == "state" and not has_state:
                continue
            value = getattr(system, name, None)
            if value is not None:
                attributes[name] = value

        # A class may use the name `raft` for something else, such as a port.
        raft = attributes.pop("raft", None)
        is_included = _class_of(system).__module__.startswith("crosswind.system.")
        if isinstance(raft, OptionalRaft) and not is_included:
            raft = None
        if raft is Raft or isinstance(raft, Raft):
            attributes["raft"] = Raft() if raft is Raft else raft

        # A SQL client brings maintenance actions that change the schema. A user's system gets these actions only if it
        # lists no maintenance actions itself. A system that comes with Crosswind gets them in addition to its own.
        # Such a system cannot simply list them, because a user's subclass may have a client that is not a SqlClient.
        if _is_sql(attributes.get("Client")) and (is_included or "maintenance" not in attributes):
            attributes["maintenance"] = (*attributes.get("maintenance", ()), *SCHEMA_CHANGES)

        # If `start`, `compose` or `nodes` defines the nodes, `roles` only groups their names. Otherwise each role is
        # an object that starts its nodes, and gets a description of its own.
        parts = {}
        roles = attributes.get("roles")
        roles_define_nodes = attributes.keys().isdisjoint(("start", "compose", "nodes"))
        if roles_define_nodes and isinstance(roles, Mapping):
            parts = {role: cls.of(_instantiate_if_built_in(part)) for role, part in roles.items()}
        return cls(system, parts, **attributes)

    def instantiated(self) -> Description:
        """Instantiate the class and each role's class, and read the objects, since `__init__` may set attributes."""
        description = self.of(self.source() if self.source is self.kind else self.source)
        if self.raft is None:
            description = description.without_optional_raft()
        return replace(
            description, parts={role: part.instantiated() for role, part in description.parts.items()}
        )

    @property
    def has_optional_raft(self) -> bool:
        return isinstance(self.raft, OptionalRaft)

    def without_optional_raft(self) -> Description:
        return replace(self, raft=None) if self.has_optional_raft else self

    def for_role(self, role: str) -> Description:
        """Return the description for the nodes of a role. The role's methods and settings override the system's."""
        role_values = {name: getattr(self.parts.get(role), name, None) for name in _ROLE_ATTRIBUTES}
        overrides: dict[str, Any] = {name: value for name, value in role_values.items() if value is not None}
        return replace(self, **overrides)

    @property
    def way(self) -> str | None:
        """Return the name of the attribute that defines the nodes, such as "compose"; None if this is not a system."""
        return next(
            (name for name in ("start", "compose", "nodes", "roles") if getattr(self, name) is not None), None
        )

    @property
    def is_local(self) -> bool:
        """Return whether Crosswind starts the nodes as local processes."""
        return self.way not in ("compose", "nodes")

    @property
    def external(self) -> dict[str, str]:
        """Return {role: host} for the servers that are already running."""
        return {
            role: part.source.host for role, part in self.parts.items() if isinstance(part.source, External)
        }

    @property
    def has_leaders(self) -> bool:
        return self.raft is not None or any(part.leads is not None for part in (self, *self.parts.values()))

    @property
    def has_clouds(self) -> bool:
        """Return whether the class places its nodes, or sets their distance. It may use `clouds` for something else."""
        return isinstance(self.clouds, Mapping) or self.round_trip_ms is not None

    @property
    def has_state_helper(self) -> bool:
        """Return whether the class has a method `state(node)` for its own use."""
        return self.state is None and _has_state_method(self.source)

    @property
    def has_members(self) -> bool:
        return None not in (self.members, self.remove, self.add)

    @property
    def has_sql(self) -> bool:
        return _is_sql(self.Client)

    @property
    def has_actions(self) -> bool:
        return bool(self.maintenance) and not callable(self.maintenance)

    @property
    def client_methods(self) -> frozenset[str]:
        """Return the public names of the Client. A subclass removes an inherited method by setting it to None."""
        names = (name for name in dir(self.Client) if not name.startswith("_") and name != _MAX_VALUE)
        return frozenset(name for name in names if getattr(self.Client, name, ...) is not None)

    @property
    def max_value_bytes(self) -> object:
        """Return the maximum value size in bytes that the Client class declares, or 0 if it declares none.

        A subclass that overrides `read`, `write` or `cas` must declare the size again.
        """
        for base in getattr(self.Client, "__mro__", ()):
            if not vars(base).keys().isdisjoint((_MAX_VALUE, "read", "write", "cas")):
                return vars(base).get(_MAX_VALUE, 0)
        return 0

    def method(self, name: object) -> Hook | None:
        """Return the system's method with this name, such as a maintenance action; None if there is no such method."""
        method = getattr(self.source, name, None) if isinstance(name, str) else None
        if method is None and self.has_sql and str(name) in SCHEMA_CHANGES:
            return partial(change_schema, self.Client, str(name))
        return method if callable(method) else None

    @property
    def kind(self) -> type:
        """Return the class of the system or role, even if `source` is an object."""
        return _class_of(self.source)

    def owner(self, name: str) -> type | None:
        """Return the first class in the method resolution order that defines the attribute `name`, or None."""
        return next((base for base in self.kind.__mro__ if name in vars(base)), None)

    def is_set_on_object(self, name: str) -> bool:
        return self.source is not self.kind and name in getattr(self.source, "__dict__", ())

    def hint(self, client_methods: Collection[str] = ()) -> str:
        """Return the spelling warnings as text to append to an error message, since a typo may explain the error."""
        return "".join(f"; {warning}" for warning in self.misspelled(client_methods))

    def not_installed(self) -> dict[str, str]:
        """Return the entries in `requires` of the system and its roles that are not installed on this machine."""
        parts = (self, *self.parts.values())
        return {
            name: install_command
            for part in parts
            for name, install_command in part.requires.items()
            if lacks(name)
        }

    def misspelled(self, client_methods: Collection[str] = ()) -> list[str]:
        """Return a warning for each name in the system, its Client or its roles that looks like a typo.

        A name looks like a typo if it is unknown, but close to a known name.
        """
        actions = self.maintenance if isinstance(self.maintenance, Collection) else ()
        warnings = _misspelled(self.source, self.kind.__name__, KNOWN, actions)
        if isinstance(self.Client, type):
            warnings += _misspelled(self.Client, "Client", client_methods, (), methods_only=True)
        for role, part in self.parts.items():
            warnings += [f"role {role}: {warning}" for warning in part.misspelled()]
        return warnings


# The attributes that Crosswind reads from a system: all fields after `source` and `parts`.
KNOWN = tuple(attribute.name for attribute in fields(Description))[2:]


def lacks(name: str) -> bool:
    """Return whether this machine lacks a program or a Python package. A name with a slash refers to a file."""
    if "/" in name:
        return not Path(name).exists()
    return shutil.which(name) is None and find_spec(name) is None


def is_package(name: str) -> bool:
    """Return whether `name` is a package or module that the current Python interpreter can import."""
    if not name.isidentifier():
        return False
    spec = find_spec(name)
    return spec is not None and spec.origin is not None


def _has_state_method(system: object) -> bool:
    """Return whether `state` is a method that takes one node. This evaluates no property of that name."""
    method = inspect.getattr_static(system, "state", None)
    function = method.__func__ if isinstance(method, staticmethod | classmethod) else method
    actions = getattr(system, "maintenance", ())
    if not inspect.isfunction(function) or (isinstance(actions, Collection) and "state" in actions):
        return False
    arguments = ["node"] if isinstance(method, staticmethod) else ["self", "node"]
    try:
        inspect.signature(function).bind(*arguments)
    except TypeError:
        return False
    return True


def _is_sql(client: object) -> bool:
    return isinstance(client, type) and issubclass(client, SqlClient) and client._is_managed


def _instantiate_if_built_in(role: object) -> object:
    """Instantiate a built-in role that was given as a class, since only an instance knows what it `requires`."""
    if isinstance(role, type) and not issubclass(role, External) and _has_built_in_init(role):
        return role()
    return role


def _has_built_in_init(cls: type) -> bool:
    init_owner = next(base for base in cls.__mro__ if "__init__" in vars(base))
    return init_owner.__module__.startswith("crosswind.system.servers.")


def _class_of(thing: object) -> type:
    return thing if isinstance(thing, type) else type(thing)


def _misspelled(
    source: object,
    title: str,
    known_names: Collection[str],
    helper_names: Collection[object],
    *,
    methods_only: bool = False,
) -> list[str]:
    """Return a warning for each attribute of a class or object whose name looks like a typo of one in `known_names`.

    title:        the name of `source` in the warnings
    helper_names: the methods that the class refers to by name in a string. They are not reported
    """
    own_class = _class_of(source)
    classes = [base for base in own_class.__mro__ if base is own_class or not _is_from_library(base)]
    object_attributes = dict(getattr(source, "__dict__", {}))

    # A name such as `strat` is not a typo if the same class, or a subclass, also defines the correct name `start`.
    # If only a base class defines `start`, then `strat` is still reported. So the loop goes from the subclass up to
    # its bases, and `defined_names` has the names of the classes that it has visited so far.
    warnings: list[str] = []
    defined_names: set[str] = set()
    for cls in classes:
        attributes = dict(vars(cls))
        if cls is own_class:
            attributes |= object_attributes
        defined_names.update(attributes)
        for name, value in attributes.items():
            if name.startswith("_") or name in known_names or name in helper_names:
                continue
            undefined_names = (known for known in known_names if known not in defined_names)
            intended_name = _intended_name(name, value, undefined_names, methods_only=methods_only)
            # An attribute that the class's own code uses is a helper, however close its name is to a known one.
            if intended_name and not is_used(name, classes):
                warnings.append(f"{title}.{name} {UNKNOWN}; did you mean {intended_name}?")
    return list(dict.fromkeys(warnings))


def _intended_name(name: str, value: object, candidates: Iterable[str], *, methods_only: bool) -> str | None:
    """Return the first candidate that is spelled almost like `name`, and that takes a value like `value`."""
    for candidate in candidates:
        # Many classes have a `stats` or a `status` of their own.
        if candidate == "state" or not is_close(name, candidate):
            continue
        has_right_type = _is_method(value) if methods_only else _has_type_of(value, candidate)
        if has_right_type:
            return candidate
    return None


def _is_from_library(cls: type) -> bool:
    file = getattr(sys.modules.get(cls.__module__), "__file__", None) or ""
    return (
        cls in (System, *SqlClient.__mro__)
        or cls.__module__.partition(".")[0] in sys.stdlib_module_names
        or "-packages/" in file
    )


def _is_method(value: object) -> bool:
    return inspect.isroutine(value) and not isinstance(value, cached_property)


def _has_type_of(value: object, attribute: str) -> bool:
    """Return whether a value has the type that the attribute `attribute` takes.

    This check keeps `port = 80` from being reported as a typo of `ports`.
    """
    if attribute in ("Client", "raft"):
        return isinstance(value, type if attribute == "Client" else Raft)
    if attribute in ("ports", "roles", "nodes", "faults", "versions", "services", "clouds"):
        return isinstance(value, Mapping | tuple | list) and bool(value)
    if attribute == "ready":
        return _is_method(value) or isinstance(value, str)
    if attribute in (*System.__annotations__, "count", "restart", "parser"):
        return isinstance(value, str | int | float | Path | type | Mapping | tuple | list | set | frozenset)
    return _is_method(value)
