"""Finds the lines of code behind confirmed failures, by repeating their trials while the proxies take stacks."""

from crosswind.applications.explore.lines.repeating import locate

__all__ = ["locate"]
