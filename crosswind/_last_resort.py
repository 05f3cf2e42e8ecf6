"""Finds `checkers` and `harness` without `crosswind.` in front, if nothing else has these names.

The wheel installs this file as `_crosswind_last_resort`, and _last_resort.pth loads it at each start of Python.
So it imports nothing until one of the two names is asked for.

PYTEST_DONT_REWRITE: without this word, each start of pytest warns that the module is imported already.
"""

import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from importlib.machinery import ModuleSpec


class _Finder:
    @staticmethod
    def find_spec(name: str, path: object = None, target: object = None) -> "ModuleSpec | None":
        """Let the old imports `checkers` and `harness` find our packages, unless another module has the name."""
        if name not in ("checkers", "harness"):
            return None
        # Any other module with this name must win. Python has already asked the finders before this one. Ask the
        # finders that were added later too, such as the finder of an editable install.
        later_finders = sys.meta_path[sys.meta_path.index(_Finder) + 1 :]
        for finder in later_finders:
            spec = finder.find_spec(name, None) if hasattr(finder, "find_spec") else None
            if spec:
                return spec
        try:
            from crosswind._moved import spec_without_prefix
        except ImportError:  # Another package named `crosswind` hides ours.
            return None
        return spec_without_prefix(name)


def install() -> None:
    if _Finder not in sys.meta_path:
        sys.meta_path.append(_Finder)
