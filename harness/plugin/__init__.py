"""The pytest plugin: flags such as --workload and --nemesis, and the runs that they ask for.

The plugin is registered as an entry point, so pytest always imports this file if Crosswind is installed.
Unless the command line asks for a run, the plugin only adds flags.
harness/plugin/session.py imports the packages that a run needs.
"""

from __future__ import annotations

import os
from collections.abc import Generator

import pytest

from crosswind._bugs import EXIT_INTERNAL, InternalError
from crosswind.harness.defaults import FLAGS, MARK, SEED_VARIABLE, SESSION, variable
from crosswind.harness.plugin import moving, sharing
from crosswind.harness.plugin.last_failed import failed_before
from crosswind.harness.plugin.options import OPTIONS, add_options, given

# The options that the command line spells as --NAME.
_REWRITTEN = pytest.StashKey[list[str]]()


@pytest.hookimpl(wrapper=True)
def pytest_load_initial_conftests(
    early_config: pytest.Config, parser: pytest.Parser, args: list[str]
) -> Generator[None, object, object]:
    """Add the flags after all other plugins and the initial conftest files have added theirs."""
    result = yield
    for_help = bool(getattr(early_config.known_args_namespace, "help", False))
    sharing.give_way(parser)
    add_options(parser, for_help=for_help)
    early_config.stash[_REWRITTEN] = [] if for_help else sharing.rewrite(parser, args)
    return result


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Report a usage error if a flag belongs to a conftest.py that pytest found only during collection.

    Without Crosswind, pytest would reject that flag. Crosswind must not silently treat it as its own flag.
    """
    sharing.give_way(config._parser)
    theirs = [name for name in config.stash.get(_REWRITTEN, []) if name in FLAGS]
    if not theirs or given(config):
        return
    said = (
        f"--{theirs[0]} belongs to a conftest.py that pytest found only during collection: name its folder on the"
        f" command line, or write {FLAGS[theirs[0]]} for Crosswind's flag"
    )
    if not hasattr(config, "workerinput"):
        raise pytest.UsageError(said)
    items.clear()  # pytest-xdist would show an exception as a crash of its worker
    config.hook.pytest_collectreport(report=pytest.CollectReport("crosswind", "failed", said, []))


@pytest.hookimpl(wrapper=True)
def pytest_cmdline_main(config: pytest.Config) -> Generator[None, object, object]:
    """Add the hooks for tests on hosts, before other plugins act on the options."""
    told = os.environ.pop(moving.VARIABLE, None)
    config.pluginmanager.register(moving.Inside(config, told) if told else moving.Outside())
    return (yield)


def pytest_configure(config: pytest.Config) -> None:
    for option in OPTIONS:  # so that config.getoption("--seed") finds a flag that was given
        value = config.getoption(option.dest, None)
        if value is not None:
            setattr(config.option, option.flag, value)
    if not _wants_runs(config):
        return
    try:
        from crosswind.harness.plugin.session import RunSession

        config.pluginmanager.register(RunSession(config), "crosswind-runs")
    except pytest.UsageError:
        raise
    except Exception as error:
        pytest.exit(f"crosswind: {InternalError.of(error)}", EXIT_INTERNAL)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    """Make the seed and the test's id available to the runs that the test starts, so that they can be repeated."""
    seeds = item.config.getoption("crosswind_seed", None) or [os.environ.get(SEED_VARIABLE, "")]
    file = os.path.relpath(item.path, item.config.invocation_params.dir)
    SESSION.update(seed=seeds[-1], test=f"{file}::{item.nodeid.partition('::')[2]}")
    networks = item.config.getoption("crosswind_network", None) or [os.environ.get("CROSSWIND_NETWORK")]
    SESSION["network"] = networks[-1] or item.config.getini("crosswind_network")
    machines = item.config.getoption("crosswind_ssh", None) or [os.environ.get(variable("ssh"))]
    SESSION["ssh"] = machines[-1] or item.config.getini("crosswind_ssh")
    SESSION["fail_fast"] = "yes" if item.config.getoption("maxfail", None) == 1 else ""
    try:
        return (yield)
    except KeyboardInterrupt:
        # pytest drops what an interrupted test has printed, and with it the summary of an exploration.
        terminal = item.config.pluginmanager.get_plugin("terminalreporter")
        if terminal and "interrupted" in SESSION and item.config.getoption("capture", "no") in ("fd", "sys"):
            terminal.write_line(f"\n{SESSION['interrupted']}")
        raise
    finally:
        SESSION.clear()


@pytest.hookimpl(optionalhook=True, tryfirst=True)
def pytest_xdist_auto_num_workers(config: pytest.Config) -> int | None:
    """Disable `-n auto` from the project's addopts, so runs execute serially. Respect -n on the command line."""
    words = map(str, config.invocation_params.args)
    given_by_hand = any(word.startswith(("-n", "--numprocesses")) for word in words)
    return 0 if _wants_runs(config) and not given_by_hand else None


def _wants_runs(config: pytest.Config) -> bool:
    """Return whether the command line asks for runs: by a flag, by `-m nemesis`, or by `--lf` after a run failed.

    If the project has its own marker named `nemesis`, only flags count.
    """
    if given(config):
        return True
    if config.option.markexpr == MARK:
        return not sharing.has_own_marker(config)
    return bool(config.getoption("lf", False)) and bool(failed_before(config))
