"""Takes the stacks of all threads of a node, which goes on running and prints nothing.

As a program, for a side container, it prints the ThreadDump of a process and its descendants as JSON.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Iterable
from dataclasses import asdict

from crosswind._threads import ThreadDump
from crosswind.clusters.machine import process_tree
from crosswind.clusters.proxies.stacks import goroutines, jvm, python
from crosswind.clusters.proxies.stacks.process import NoStack, Process

_UNKNOWN_RUNTIME = f"stacks are known for {goroutines.RELEASES}, the JVM and Python"


def dump_threads(pids: Iterable[int]) -> ThreadDump:
    """Return the threads of a node's processes. These may get signals, so Crosswind must have started them."""
    dump = ThreadDump()
    for pid in pids:
        try:
            of_process = _dump_of(Process(pid))
            dump.threads += of_process.threads
            dump.problems += of_process.problems
        except NoStack as reason:
            dump.problems.append(str(reason))
        except TimeoutError:
            dump.problems.append(f"process {pid} did not answer in time")
        except (OSError, ValueError) as error:
            dump.problems.append(f"process {pid} could not be read ({error})")
    if not dump.threads and not dump.problems:
        dump.problems.append(_UNKNOWN_RUNTIME)
    return dump


def _dump_of(process: Process) -> ThreadDump:
    """Return the threads of a process, or none if it is another kind of program, such as a shell."""
    state = process_tree.process_state(process.pid)
    if state in process_tree.ENDED:
        return ThreadDump()
    if state == "T" and not process_tree.is_traced(process.pid):
        raise NoStack(f"process {process.pid} is paused")
    if python.has_hook(process):
        return ThreadDump(python.threads(process))
    if jvm.is_jvm(process):
        return ThreadDump(jvm.threads(process))
    if goroutines.is_go(process):
        return goroutines.dump(process)
    if process.runtime == "python":
        raise NoStack("Python gives its stacks only outside containers, and if its command keeps PYTHONPATH")
    return ThreadDump()


if __name__ == "__main__":
    root = int(sys.argv[1])
    json.dump(asdict(dump_threads([root, *process_tree.descendants(root)])), sys.stdout)
