"""Runs the user's shell commands that inject faults into a running system.

Commands and their output may contain passwords. So they are written only to stderr. They never appear in errors or
results, because those are saved with the run.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import shlex
import signal
import sys
import time
from collections.abc import Mapping, Sequence
from string import Formatter
from tempfile import TemporaryFile
from types import SimpleNamespace

from crosswind.clusters.errors import ClusterError
from crosswind.system.interface import Fault, Node

# How long a command may take, and how long its effect may take to show.
COMMAND_TIMEOUT_S = 30.0
EFFECT_TIMEOUT_S = 10.0
POLL_S = 0.1
# The commands of these faults run for each direction of a link. The commands of other faults run for each node.
OF_LINKS = ("partition", "latency")
# From this exit code on, the result is inconclusive: timeout (124, 125), the shell (126, 127), a signal, ssh (255).
NO_ANSWER = 124
_OUTPUT_TAIL_BYTES = 1000
# Runs `undo` if its input ends without a line, as it does when this process is killed.
_GUARD = """
read -r dismissed && exit
for wait in 1 2 4 8 15 30 0; do sh -c "$1" && exit; sleep $wait; done
"""


class Act:
    """One fault on one node or one directed link, run by the user's `do`, `undo` and `proof` commands.

    figures:       extra_ms and jitter_ms, for a delay
    was_shown:     whether `proof` succeeded while the fault was active
    is_open:       whether the fault has begun and is not known to have ended
    undo_may_fail: whether there may be nothing left to undo. Then `proof` alone decides whether the fault has ended
    """

    def __init__(self, fault: str, how: Fault, place: Sequence[Node], *figures: float) -> None:
        """Prepare the commands, without running any. Raises ClusterError if one has an unknown placeholder.

        fault:   the kind of fault, such as "pause"
        how:     the user's command templates
        place:   the node, or the two ends of the link
        figures: extra_ms and jitter_ms, for the fault "latency"
        """
        self.name = f"{fault} of {' -> '.join(node.name for node in place)}"
        self.was_shown = False
        self.is_open = False
        self._is_undone = False
        self.undo_may_fail = True
        self._guard: asyncio.subprocess.Process | None = None
        self._last_results: dict[str, tuple[str, str]] = {}  # {command: (how it ended, its output)}

        # Fill in the placeholders of the three commands.
        ends = [
            SimpleNamespace(name=node.name, host=next(iter(node.address.values())).host) for node in place
        ]
        # A link's commands use {a.name}, {b.host} and so on. A node's commands use {name} and {host}.
        placeholders = dict(zip(("a", "b"), ends, strict=True)) if fault in OF_LINKS else vars(ends[0])
        if fault == "latency":
            extra_ms, jitter_ms = figures or (0, 0)
            placeholders |= {"extra_ms": extra_ms, "jitter_ms": jitter_ms}
        try:
            self._commands = {
                name: fill(getattr(how, name), placeholders) for name in ("do", "undo", "proof")
            }
        except (LookupError, ValueError, AttributeError, TypeError) as error:
            names = "{a.name}, {a.host}, {b.name} and {b.host}" if fault in OF_LINKS else "{name} and {host}"
            raise ClusterError(
                f"faults[{fault!r}]: {type(error).__name__}: {error}; its commands may contain {names};"
                " write any other brace twice: {{ }}"
            ) from None

    async def do(self) -> None:
        """Run the fault's `do` command, and wait until its `proof` command succeeds.

        Raises ClusterError if `do` fails, or if `proof` does not succeed in time.
        """
        # The guard starts first, so that the fault is undone even if this process is killed during `do`.
        self._guard = await asyncio.create_subprocess_exec(
            *("sh", "-c", _GUARD, "sh", self._commands["undo"]),
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.DEVNULL,
            start_new_session=True,
        )
        self.is_open = True
        if await self._run("do") is not True:
            raise self._error("failed", "do")

        deadline_s = time.monotonic() + EFFECT_TIMEOUT_S
        while not await self.shows():  # This runs `proof`.
            if time.monotonic() > deadline_s:
                raise self._error("had no effect", "do", "proof")
            await asyncio.sleep(POLL_S)
        self.was_shown = True
        self.undo_may_fail = False  # The fault is now known to be active, so `undo` has something to undo.

    async def undo(self) -> None:
        """Run the `undo` command if the fault may be active. Raises ClusterError unless the fault is known to be over.

        A failing `proof` command alone does not show that the fault is over, because many tools also exit with 1 when
        they cannot connect.
        """
        deadline_s = time.monotonic() + EFFECT_TIMEOUT_S
        while self.is_open:
            # `undone` is True if `undo` has succeeded, now or earlier. It is False if `undo` has failed, and None if
            # the result is inconclusive. Once `undo` has succeeded, it is not run again.
            undone = self._is_undone or await self._run("undo")
            if undone:
                self._is_undone = True
                await self.dismiss_guard()
            if undone is None:
                self.undo_may_fail = True  # it may have worked, and only its answer was lost
            elif undone or self.undo_may_fail:
                # The fault is over only if `proof` clearly fails. An inconclusive result (None) is not enough.
                is_still_shown = await self.shows()
                if is_still_shown is False:
                    self.is_open = False
                    break

            if time.monotonic() > deadline_s:
                commands = ("undo", "proof") if undone else ("undo",)
                raise self._error("may still be in force, so run its `undo` by hand", *commands)
            await asyncio.sleep(POLL_S if undone else EFFECT_TIMEOUT_S / 10)
        await self.dismiss_guard()

    async def shows(self) -> bool | None:
        """Run the `proof` command, and return whether it succeeded, or None if the result is inconclusive."""
        return await self._run("proof")

    async def may_last(self) -> bool:
        """Return whether the fault may still be in force. A pause ends without `undo` if its node is killed."""
        shows = await self.shows()
        if shows:
            return True
        has_ended_without_undo = shows is False and self.undo_may_fail
        return self.is_open and not has_ended_without_undo

    async def dismiss_guard(self) -> None:
        """Stop the guard process that would run `undo` when this process ends."""
        guard = self._guard
        self._guard = None
        if guard is not None:
            await guard.communicate(b"\n")

    async def _run(self, command_name: str) -> bool | None:
        """Run a command, and return whether it succeeded, or None if the result is inconclusive, as after a timeout."""
        code, output = await _shell(self._commands[command_name])
        ending = f"took longer than {COMMAND_TIMEOUT_S:g} s" if code is None else f"ended with code {code}"
        self._last_results[command_name] = ending, output
        if code is None or not 0 <= code < NO_ANSWER:
            return None
        return code == 0

    def _error(self, what: str, *command_names: str) -> ClusterError:
        """Print the commands and their output to stderr, and return a ClusterError that contains neither."""
        endings = []
        details = []
        for name in command_names:
            ending, output = self._last_results[name]
            endings.append(f"`{name}` {ending}")
            details.append(f"  {name}: {self._commands[name]}")
            details += [f"    {line}" for line in output.splitlines()[-5:]]
        lines = [f"{self.name} {what}: {' and '.join(endings)}", *details]
        with contextlib.suppress(OSError):  # the terminal may be gone
            sys.stderr.write("\n".join(lines) + "\n")
        return ClusterError(f"{lines[0]} (commands and their output are on stderr)")


def fill(template: str, words: Mapping[str, object]) -> str:
    """Fill in a command template with the values in `words`, as `str.format` does.

    Each value is quoted for the shell, even where the template has its own quotes.
    """
    command = ""
    formatter = Formatter()
    for literal, field, spec, conversion in formatter.parse(template):
        command += literal
        if field is None:
            continue
        value, _ = formatter.get_field(field, (), words)
        text = format(value, spec or "")
        quoted_text = shlex.quote(text)
        if quoted_text != text:
            # Close the template's own quotation before the quoted value, and open it again afterwards.
            quote = _open_quote(command)
            command += f"{quote}{quoted_text}{quote}"
        elif conversion == "r":
            # The text needs no quoting, and the template asks for its repr, as in {name!r}.
            command += repr(value)
        else:
            command += text
    return command


def _open_quote(command: str) -> str:
    """Return the quotation mark that is open at the end of a command, or ""."""
    # A stack of the characters that close the open quotations and subshells. Its bottom stands for the command itself.
    closers = [""]
    is_escaped = False
    for token in re.findall(r"\$\(|.", command, re.DOTALL):
        if is_escaped:
            is_escaped = False
        elif token == closers[-1]:
            closers.pop()
        elif closers[-1] == "'":
            continue  # No other character is special within single quotes.
        elif token == "\\":
            is_escaped = True
        elif token == "$(":
            closers.append(")")
        elif token == "`":
            closers.append(token)
        elif token in ("'", '"', "(") and closers[-1] != '"':
            closers.append(")" if token == "(" else token)
    return closers[-1] if closers[-1] in ("'", '"') else ""


async def _shell(command: str) -> tuple[int | None, str]:
    """Run a command, and return (exit code, last part of its output). The code is None after COMMAND_TIMEOUT_S."""
    # The output goes to a file. A pipe would stay open as long as any server that the command has started.
    with TemporaryFile() as output:
        process = await asyncio.create_subprocess_exec(
            *("sh", "-c", command),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,  # Ctrl-C is for this process alone
        )
        try:
            code = await asyncio.wait_for(process.wait(), COMMAND_TIMEOUT_S)
        except TimeoutError:
            code = None
        finally:
            if process.returncode is None:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
        await process.wait()
        size = os.fstat(output.fileno()).st_size
        tail = os.pread(output.fileno(), _OUTPUT_TAIL_BYTES, max(0, size - _OUTPUT_TAIL_BYTES))
        return code, tail.decode(errors="replace")
