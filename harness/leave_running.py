"""`--leave-running`: tells the user how to reach the cluster of a failed run, and waits for Ctrl-C."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

from crosswind._log import waiting_for
from crosswind.clusters.user.base import Described
from crosswind.harness.hang_report import output_for_child
from crosswind.reports.terminal.text import failure
from crosswind.reports.words import visible


async def wait_for_inspection(cluster: Described, run_directory: Path) -> None:
    """Print why the run did not pass and where its nodes are. Then wait until Ctrl-C cancels this task."""
    lines = [
        "",
        await asyncio.to_thread(failure, run_directory),
        "",
        "The cluster is still running:",
        *(f"  {visible(line)}" for line in cluster.how_to_reach()),
        "Press Ctrl-C to stop it and remove its data.",
        "",
    ]
    # pytest would show captured output only after the run has ended, so this goes to the terminal itself.
    with output_for_child() as terminal_fd:
        os.write(terminal_fd, "\n".join(lines).encode(errors="backslashreplace"))
    with waiting_for("Ctrl-C"):
        await asyncio.Event().wait()
