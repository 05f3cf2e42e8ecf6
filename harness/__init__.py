"""One run, from its plan to its report, and the tools around it. May import every other package."""

from crosswind import _moved

_moved.install(__name__)
