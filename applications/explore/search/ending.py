"""Code shared by all kinds of search: it stops a search at its limits, and reports the result."""

from __future__ import annotations

import shutil
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from crosswind.applications.explore.running.stopwatch import timed
from crosswind.applications.explore.search.stopping import AT_CTRL_C, Limits, Stopped, note_stop
from crosswind.applications.report.page import EXPLORATIONS, write_report
from crosswind.applications.results.result import Exploration
from crosswind.clusters.machine.scratch import temporary
from crosswind.clusters.user.decryption import NotDecrypted
from crosswind.harness.defaults import SESSION
from crosswind.harness.hang_report import answering_sigquit
from crosswind.harness.log import kept_in
from crosswind.harness.scripted import Crashed, NoEffect


def search_within(
    limits: Limits, search: Callable[[], None], result: Exploration, close: Callable[[], None]
) -> None:
    """Run a search. If a limit or Ctrl-C ends it early, record what was not tried. Only Ctrl-C is raised again.

    close: ends the cluster
    """
    try:
        with limits.interrupting():
            search()
    except KeyboardInterrupt as stop:
        # A limit raises Stopped, which is a kind of KeyboardInterrupt.
        is_at_limit = isinstance(stop, Stopped)
        result.finished = is_at_limit
        # The last round is a sample in any case, so a time limit within it leaves no gap. A search that has failed
        # always says why it stopped.
        is_in_last_round = is_at_limit and limits.last_round.taken
        if not is_in_last_round or result.failed:
            note_stop(result, str(stop) if is_at_limit else AT_CTRL_C)
        with suppress(Crashed, NoEffect):  # the trial that was cut short may have left its fault behind
            close()
        if not is_at_limit:
            raise


@contextmanager
def reporting(result: Exploration, summary: Callable[[], str]) -> Iterator[None]:
    """Write the report when the `with` block ends, even after an error. After Ctrl-C, also print the summary."""
    started_s = time.monotonic()
    reports_folder = Path.cwd() / EXPLORATIONS
    has_failed = False
    # The report's directory is made only at the end, so the log begins elsewhere.
    log_directory = temporary()
    try:
        with answering_sigquit(), kept_in(Path(log_directory.name)), timed("the rest", result.seconds_of):
            yield
    except NotDecrypted as error:
        # This error is about the user's setup, so it is shown without Crosswind's traceback.
        raise error.with_traceback(None) from None
    except Exception:
        has_failed = True
        raise
    finally:
        result.seconds = time.monotonic() - started_s
        # A search that ended before it had any result gets no report.
        if result.finished or result.stopped or result.trials or result.baseline.error:
            try:
                result.report = write_report(result, reports_folder)
                for log_file in Path(log_directory.name).iterdir():
                    shutil.copy(log_file, result.report.parent)
            except OSError as error:
                print(f"The report could not be written: {error}", file=sys.stderr)
        log_directory.cleanup()
        if has_failed and result.failures:  # a late error must not hide what was found
            print(summary(), flush=True)
        if result.stopped == AT_CTRL_C:
            summary_text = summary()
            print(summary_text, flush=True)
            # pytest does not show the output of an interrupted test, so the plugin gets the summary too.
            if "test" in SESSION:
                SESSION["interrupted"] = summary_text
