"""The pytest plugin: flags such as --workload and --nemesis, and the runs that they ask for.

The plugin is registered as an entry point, so pytest always imports this file if Crosswind is installed.
Unless the command line asks for a run, the plugin only adds flags.
harness/plugin/session.py imports the packages that a run needs.
"""

from __future__ import annotations

import contextlib
import gc
import os
from collections.abc import Generator

import pytest

from crosswind._bugs import EXIT_INTERNAL, InternalError
from crosswind.harness.defaults import FLAGS, MARK, SESSION, flag, variable
from crosswind.harness.plugin import moving, sharing
from crosswind.harness.plugin.last_failed import failed_before
from crosswind.harness.plugin.marker import asks_for_runs
from crosswind.harness.plugin.options import OPTIONS, add_options, given, names_system, selection

# The names of the options that the command line spelled as --NAME, and that were rewritten to --crosswind-NAME.
_REWRITTEN = pytest.StashKey[list[str]]()
_PARSER = pytest.StashKey[pytest.Parser]()


@pytest.hookimpl(wrapper=True)
def pytest_load_initial_conftests(
    early_config: pytest.Config, parser: pytest.Parser, args: list[str]
) -> Generator[None, object, object]:
    """Add the flags after all other plugins and the initial conftest files have added theirs."""
    result = yield
    for_help = bool(getattr(early_config.known_args_namespace, "help", False))
    early_config.stash[_PARSER] = parser
    sharing.give_way(parser)
    add_options(parser, for_help=for_help and sharing.defined_flags(parser) is not None)
    early_config.stash[_REWRITTEN] = [] if for_help else sharing.rewrite(parser, args)
    return result


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Report a usage error if a flag belongs to a conftest.py that pytest found only during collection.

    Without Crosswind, pytest would reject that flag. Crosswind must not silently treat it as its own flag.
    """
    if _PARSER not in config.stash:  # A conftest.py has loaded this plugin, after the flags were parsed.
        return
    sharing.give_way(config.stash[_PARSER])
    # `_REWRITTEN` lists the flags on the command line that Crosswind has treated as its own. `FLAGS` lists the flags
    # that have turned out to belong to the project. So Crosswind has taken a flag by mistake if it is in both.
    clashing = [name for name in config.stash.get(_REWRITTEN, []) if name in FLAGS]
    if not clashing or given(config):
        return

    name = clashing[0]
    message = (
        f"--{name} belongs to a conftest.py that pytest found only during collection: name its folder on the"
        f" command line, or write {FLAGS[name]} for Crosswind's flag"
    )
    is_xdist_worker = hasattr(config, "workerinput")
    if not is_xdist_worker:
        raise pytest.UsageError(message)
    # pytest-xdist would show an exception as a crash of its worker, so report a failed collection instead.
    items.clear()
    config.hook.pytest_collectreport(report=pytest.CollectReport("crosswind", "failed", message, []))


@pytest.hookimpl(wrapper=True)
def pytest_cmdline_main(config: pytest.Config) -> Generator[None, object, object]:
    """Add the hooks for tests on hosts, before other plugins act on the options."""
    moved_test = os.environ.pop(moving.VARIABLE, None)
    config.pluginmanager.register(moving.Inside(config, moved_test) if moved_test else moving.Outside())
    return (yield)


def pytest_configure(config: pytest.Config) -> None:
    # Store each given value also under its flag, so that config.getoption("--seed") finds it.
    for option in OPTIONS:
        value = config.getoption(option.dest, None)
        if value is not None:
            setattr(config.option, option.flag, value)

    if not _wants_runs(config):
        return
    try:
        from crosswind.harness.plugin.session import RunSession

        config.pluginmanager.register(RunSession(config), "crosswind-runs")
        # The modules stay for good. Each full collection would scan them, and stop a run's clients meanwhile.
        gc.freeze()
    except pytest.UsageError:
        raise
    except Exception as error:
        pytest.exit(f"crosswind: {InternalError.of(error)}", EXIT_INTERNAL)


def pytest_report_header(config: pytest.Config) -> list[str]:
    """Say why the tests of a class are missing, if the project has a marker of its own with their marker's name."""
    if not asks_for_runs(config.option.markexpr) or not config.getini("crosswind_system"):
        return []
    if config.pluginmanager.has_plugin("crosswind-runs"):
        return []
    system = f"{flag('system')}={config.getini('crosswind_system')}"
    return [f"crosswind: no test is added, since the project has its own marker `{MARK}`; add {system}"]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    """Make the seed and the test's id available to the runs that the test starts, so that they can be repeated."""
    config = item.config
    file = os.path.relpath(item.path, config.invocation_params.dir)
    _, _, test_name = item.nodeid.partition("::")
    SESSION["seed"] = _last_value(config, "seed")
    SESSION["test"] = f"{file}::{test_name}"
    SESSION["network"] = _last_value(config, "network") or config.getini("crosswind_network")
    SESSION["ssh"] = _last_value(config, "ssh") or config.getini("crosswind_ssh")
    SESSION["fail_fast"] = "yes" if config.getoption("maxfail", None) == 1 else ""

    try:
        return (yield)
    except KeyboardInterrupt:
        # pytest drops what an interrupted test has printed, and with it the summary of an exploration.
        terminal = config.pluginmanager.get_plugin("terminalreporter")
        if terminal and "interrupted" in SESSION and config.getoption("capture", "no") in ("fd", "sys"):
            terminal.write_line(f"\n{SESSION['interrupted']}")
        raise
    finally:
        SESSION.clear()


def _last_value(config: pytest.Config, name: str) -> str:
    """Return an option's last value on the command line, else that of its environment variable, else ""."""
    values = config.getoption(f"crosswind_{name}", None)
    return values[-1] if values else os.environ.get(variable(name), "")


@pytest.hookimpl(optionalhook=True, tryfirst=True)
def pytest_xdist_auto_num_workers(config: pytest.Config) -> int | None:
    """Choose the workers for the default tests of a class with `raft`.

    Other runs execute serially in spite of `-n auto` in the project's addopts, but respect -n on the command line.
    """
    if not _wants_runs(config):
        return None
    # `pytest_configure` meets the same error again, and reports it.
    with contextlib.suppress(Exception):
        if names_system(config) and (tests := selection(config, 0).of_raft.tests):
            from crosswind.harness.plugin.workers import auto_worker_count

            if "PYTEST_XDIST_AUTO_NUM_WORKERS" in os.environ:
                return None
            return auto_worker_count(tests, config.option.keyword)
    arguments = map(str, config.invocation_params.args)
    given_by_hand = any(argument.startswith(("-n", "--numprocesses")) for argument in arguments)
    return None if given_by_hand else 0


def _wants_runs(config: pytest.Config) -> bool:
    """Return whether the command line asks for runs: by a flag, by `-m`, or by `--lf` after a run failed.

    If the project has its own marker named `nemesis`, only flags count.
    """
    if given(config):
        return True
    if asks_for_runs(config.option.markexpr):
        return not sharing.has_own_marker(config)
    return bool(config.getoption("lf", False)) and bool(failed_before(config))
