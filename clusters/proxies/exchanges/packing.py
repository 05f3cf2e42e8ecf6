"""Carries a user's parser from the test to the supervisor, where the proxies run."""

from __future__ import annotations

import base64
import inspect
import pickle
import sys

import cloudpickle

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.proxies.exchanges.parser import Parser


def pack(parser: object, role: str) -> str:
    """Return the class as text. It is copied by value, so the supervisor does not import the test's file."""
    if not (isinstance(parser, type) and issubclass(parser, Parser)) or inspect.isabstract(parser):
        raise ClusterError(
            f"parser of role {role} is {parser!r}; expected a subclass of crosswind.Parser"
            " with `requests` and `replies`"
        )
    # The supervisor can import Crosswind's own modules. Any other module is copied.
    module = None if parser.__module__.startswith("crosswind.") else sys.modules.get(parser.__module__)
    if module:
        cloudpickle.register_pickle_by_value(module)
    try:
        # The class is pickled separately, so that `unpack` can extend the import path before it loads the class.
        pickled_class = cloudpickle.dumps(parser)
        return base64.b64encode(pickle.dumps((sys.path, pickled_class))).decode()
    except Exception as error:
        raise ClusterError(
            f"parser of role {role} cannot be copied to the proxies ({error});"
            " the parser must not refer to a lock, an open file or a socket"
        ) from None
    finally:
        if module:
            cloudpickle.unregister_pickle_by_value(module)


def unpack(text: str) -> type[Parser]:
    """Return the parser class that `pack` has serialised, and add the test's import paths to `sys.path`."""
    sys.stdout = sys.stderr  # what it prints must not get among the supervisor's answers
    path, pickled = pickle.loads(base64.b64decode(text))
    sys.path += [folder for folder in path if folder not in sys.path]
    parser: type[Parser] = pickle.loads(pickled)
    return parser
