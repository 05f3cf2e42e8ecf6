"""Formats the threads of stuck nodes."""

from __future__ import annotations

import textwrap
from collections.abc import Sequence
from pathlib import Path

from crosswind.reports import words
from crosswind.reports.raft.threads import NodeThreads

# Further stacks are shown only by their innermost line. None is left out, since any may hold the lock.
_MAX_WHOLE_STACKS = 6
# It keeps a file and its function on one line.
_GLUE = "\N{NO-BREAK SPACE}"


def thread_lines(nodes: Sequence[NodeThreads], run_directory: Path, width: int) -> list[str]:
    """Show each node's stacks. Nodes that are stuck alike get a single line after the first."""
    if run_directory.is_relative_to(Path.cwd()):
        run_directory = run_directory.relative_to(Path.cwd())
    lines = []
    first_with: dict[frozenset[tuple[str, ...]], str] = {}
    for threads in nodes:
        node = words.visible(threads.node)
        twin = first_with.setdefault(frozenset(stack.calls for stack in threads.stacks), node)
        if not threads.stacks:
            lines += textwrap.wrap(f"threads of {node}: {'; '.join(threads.notes)}", width)
        elif twin != node:
            lines.append(f"threads of {node}: at the same lines as those of {twin}")
        else:
            lines += [f"threads of {node} at the end of the run:", *_stack_lines(threads, width)]
        lines.append(f"  all stacks: {words.visible(str(run_directory / threads.file))}")
    return lines


def _stack_lines(threads: NodeThreads, width: int) -> list[str]:
    lines = []
    for stack in threads.stacks[:_MAX_WHOLE_STACKS]:
        lines += _wrapped(f"{stack.threads:>3} × ", stack.activity.split(", "), ", ", width)
        lines += _wrapped(" " * 8, stack.calls, f" ←{_GLUE}", width)
    others = [f"{stack.threads} × {stack.calls[0]}" for stack in threads.stacks[_MAX_WHOLE_STACKS:]]
    return lines + _wrapped("  and ", [*others, *threads.notes], ", ", width)


def _wrapped(label: str, parts: Sequence[str], separator: str, width: int) -> list[str]:
    lines = textwrap.wrap(
        separator.join(part.replace(" ", _GLUE) for part in parts),
        width,
        initial_indent=label,
        subsequent_indent=" " * len(label),
        break_on_hyphens=False,
        break_long_words=False,
    )
    return [line.replace(_GLUE, " ") for line in lines]
