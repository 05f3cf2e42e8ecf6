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
_TYPE_DESCRIPTIONS: dict[Any, str] = {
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
    keywords = [name for name, parameter in parameters.items() if parameter.kind is not parameter.VAR_KEYWORD]
    # Only a function with **kwargs has more parameters than keywords. In start(api=...), any keyword may name a role.
    takes_roles = len(keywords) < len(parameters)

    def check_keyword(name: str, value: object) -> None:
        __tracebackhide__ = True
        if name in keywords:
            return
        similar = get_close_matches(name, keywords, n=1)
        # A role is a class or an object. So if the value is a number or a string, the keyword does not name a role.
        looks_misspelled = similar and isinstance(value, (int, float, str))
        if takes_roles and not looks_misspelled:
            return
        hint = f"did you mean {similar[0]}?" if similar else f"it has: {', '.join(keywords)}"
        raise KeywordError(f"crosswind.{function.__name__} has no keyword {name}; {hint}")

    @wraps(function)
    def checked(*args: P.args, **kwargs: P.kwargs) -> R:
        __tracebackhide__ = True
        for name, value in kwargs.items():
            check_keyword(name, value)

        arguments = signature.bind(*args, **kwargs).arguments
        try:
            return function(*args, **kwargs)
        except PlanError:
            raise
        except (TypeError, AttributeError, ValueError, InternalError):
            if complaint := _wrong_type(function, arguments):
                raise KeywordError(f"crosswind.{function.__name__} got {complaint}") from None
            raise

    return checked


def _wrong_type(function: Callable[..., object], arguments: Mapping[str, object]) -> str:
    """Return a sentence about the first argument that does not fit its annotation, or "" if all do."""
    hints = get_type_hints(function)
    for name, value in arguments.items():
        hint = hints[name]
        if not _fits(value, hint):
            descriptions = map(_describe_type, _alternatives(hint))
            expected = dict.fromkeys(description for description in descriptions if description)
            return f"{name}={reprlib.repr(value)}; expected {' or '.join(expected)}"
    return ""


def _alternatives(hint: Any) -> tuple[Any, ...]:
    return get_args(hint) if get_origin(hint) in (Union, UnionType) else (hint,)


def _fits(value: object, hint: Any) -> bool:
    """Return whether a value has the type of an annotation."""
    for alternative in _alternatives(hint):
        kind = get_origin(alternative) or alternative
        if kind is Literal:
            fits = value in get_args(alternative)
        elif kind in (list, tuple, Sequence, Collection):
            fits = isinstance(value, (list, tuple, set, frozenset)) and all(
                _fits(item, get_args(alternative)[0]) for item in value
            )
        elif kind is float:
            fits = isinstance(value, Real)
        elif kind is int:
            fits = isinstance(value, Integral)
        elif kind in _TYPE_DESCRIPTIONS:
            fits = isinstance(value, kind)
        else:
            fits = True  # The annotation stands for a user's class, which any object may be.
        if fits:
            return True
    return False


def _describe_type(hint: Any) -> str:
    """Describe a type for an error message. Return "" for a type that has no description."""
    kind = get_origin(hint) or hint
    if kind is Literal:
        return " or ".join(map(repr, get_args(hint)))
    if kind in (list, tuple, Sequence, Collection):
        item = _describe_type(get_args(hint)[0])
        return f"a list, each item {item}" if item else "a list"
    return _TYPE_DESCRIPTIONS.get(kind, "")
