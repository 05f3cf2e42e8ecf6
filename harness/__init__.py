"""Plans, executes and reports runs, and provides the related tools. This package may import every other package."""

from crosswind import _moved

_moved.install(__name__)
