"""Plans, executes and reports runs, and provides the related tools. Only cli/ imports `applications`.

Start with run.py, which carries out one run and saves it, and with trial.py, which has the phases of a run.

planning/   checks a user's options, and turns them into a `Plan`
adapters/   gives each kind of system under test the interface that a run needs
clients/    generates the load, and records the history
injection/  injects and heals the faults
judging/    passes the history to the checkers, during the run and after it
search/     makes many runs: hunts, sweeps, replays and shrinking
scripted/   lets a test start a system, and inject faults and order requests itself
by_hand/    finds and uses a running cluster of the orchestrator
plugin/     the pytest plugin
cli/        the `crosswind` command
"""

from crosswind import _moved

_moved.install(__name__)
