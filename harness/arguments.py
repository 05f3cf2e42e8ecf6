"""The arguments of `run`, `start` and `explore`: their types, and the errors for a wrong keyword or type.

Users' classes need no base class, so their instances are typed with protocols.
An argument that is itself a class is typed as `type`.
"""

from __future__ import annotations

import inspect
import re
import reprlib
from collections.abc import Callable, Collection, Mapping, Sequence
from difflib import get_close_matches
from functools import wraps
from numbers import Integral, Real
from pathlib import Path
from types import NoneType, UnionType
from typing import (
    Any,
    Literal,
    ParamSpec,
    Protocol,
    TypeAlias,
    TypeVar,
    Union,
    get_args,
    get_origin,
    get_type_hints,
)

from crosswind._bugs import InternalError
from crosswind.harness.errors import PlanError
from crosswind.system.interface import System
from crosswind.system.servers import External

P = ParamSpec("P")
R = TypeVar("R")
_NAMES: dict[Any, str] = {
    str: "a text",
    int: "a whole number",
    float: "a number",
    bool: "True or False",
    dict: "a dict",
    Path: "a path",
    re.Pattern: "a regular expression",
    Callable: "a function",
    NoneType: "None",
}


class HasStart(Protocol):
    def start(self, *args: Any, **kwargs: Any) -> object: ...


class HasRoles(Protocol):
    @property
    def roles(self) -> object: ...


class HasCompose(Protocol):
    @property
    def compose(self) -> object: ...


class HasNodes(Protocol):
    @property
    def nodes(self) -> object: ...


class HasDraw(Protocol):
    def draw(self, *args: Any, **kwargs: Any) -> object: ...


class HasInject(Protocol):
    def inject(self, *args: Any, **kwargs: Any) -> object: ...


class HasCheck(Protocol):
    def check(self, *args: Any, **kwargs: Any) -> object: ...


SystemLike: TypeAlias = System | type | HasStart | HasRoles | HasCompose | HasNodes | str | Path
RoleLike: TypeAlias = type | HasStart | External
Roles: TypeAlias = Mapping[str, RoleLike]
WorkloadLike: TypeAlias = type | HasDraw | str | Path
FaultLike: TypeAlias = type | HasInject | str | Path
CheckLike: TypeAlias = Callable[..., object] | HasCheck | str | Path


class KeywordError(PlanError, TypeError):
    """Raised for an unknown keyword argument, or for an argument of the wrong type."""


def checks_keywords(function: Callable[P, R]) -> Callable[P, R]:
    """Decorate a function to raise a helpful error for an unknown keyword or an argument of the wrong type.

    Types are checked only after the function has failed, so that every value that works stays allowed.
    """
    signature = inspect.signature(function)
    parameters = signature.parameters
    names = [name for name, it in parameters.items() if it.kind is not it.VAR_KEYWORD]
    takes_roles = len(names) < len(parameters)

    @wraps(function)
    def checked(*args: P.args, **kwargs: P.kwargs) -> R:
        __tracebackhide__ = True
        for name in (name for name in kwargs if name not in names):
            close = get_close_matches(name, names, n=1)
            if not takes_roles or (close and isinstance(kwargs[name], (int, float, str))):
                hint = f"did you mean {close[0]}?" if close else f"it has: {', '.join(names)}"
                raise KeywordError(f"crosswind.{function.__name__} has no keyword {name}; {hint}")
        given = signature.bind(*args, **kwargs).arguments
        try:
            return function(*args, **kwargs)
        except (TypeError, AttributeError, ValueError, InternalError) as error:
            if not isinstance(error, PlanError) and (wrong := _wrong_type(function, given)):
                raise KeywordError(f"crosswind.{function.__name__} got {wrong}") from None
            raise

    return checked


def _wrong_type(function: Callable[..., object], given: Mapping[str, object]) -> str:
    """Return a sentence about the first argument that does not fit its annotation, or "" if all do."""
    hints = get_type_hints(function)
    for name, value in given.items():
        if not _fits(value, hint := hints[name]):
            expected = dict.fromkeys(filter(None, map(_name, _alternatives(hint))))
            return f"{name}={reprlib.repr(value)}; expected {' or '.join(expected)}"
    return ""


def _alternatives(hint: Any) -> tuple[Any, ...]:
    return get_args(hint) if get_origin(hint) in (Union, UnionType) else (hint,)


def _fits(value: object, hint: Any) -> bool:
    for one in _alternatives(hint):
        kind = get_origin(one) or one
        if kind is Literal:
            fits = value in get_args(one)
        elif kind in (list, tuple, Sequence, Collection):
            fits = isinstance(value, (list, tuple, set, frozenset)) and all(
                _fits(it, get_args(one)[0]) for it in value
            )
        else:  # any object may be one of the user's
            fits = kind not in _NAMES or isinstance(value, {float: Real, int: Integral}.get(kind, kind))
        if fits:
            return True
    return False


def _name(hint: Any) -> str:
    kind = get_origin(hint) or hint
    if kind is Literal:
        return " or ".join(map(repr, get_args(hint)))
    if kind in (list, tuple, Sequence, Collection):
        return f"a list, each item {_name(get_args(hint)[0])}".removesuffix(", each item ")
    return _NAMES.get(kind, "")
