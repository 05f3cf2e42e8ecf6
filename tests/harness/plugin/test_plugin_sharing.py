"""A project that uses the names of our flags and marker runs as it does without Crosswind."""

import pytest

import crosswind.harness.plugin.session  # noqa: F401  (pytester would unload numpy, which loads only once)
from crosswind.harness.defaults import FLAGS, MARK
from crosswind.harness.plugin.options import OPTIONS

pytestmark = pytest.mark.slow

NAMES = [option.name for option in OPTIONS]
DEFINES = f"""
def pytest_addoption(parser):
    for name in {NAMES}:
        parser.addoption("--" + name, default="default")
        parser.addini(name, "", default="ini")
"""
READS = f"""
def test_it(pytestconfig):
    values = {{str(pytestconfig.getoption("--" + name, "undeclared")) for name in {NAMES}}}
    print("the project saw", *values)
"""
# {where the project defines its flags: its files}
PLACES = {
    "nowhere": {},
    "root": {"conftest.py": DEFINES},
    "collection": {"shop/tests/conftest.py": DEFINES},
    "pytest_plugins": {"conftest.py": "pytest_plugins = ['theirs']", "theirs.py": DEFINES},
    "module": {"shop/tests/test_a.py": "pytest_plugins = ['theirs']", "theirs.py": DEFINES},
    "plugin": {"pytest.ini": "[pytest]\naddopts = -p theirs", "theirs.py": DEFINES},
}


@pytest.fixture
def project(pytester, monkeypatch):
    """Return a function that writes files, runs pytest, and returns the exit code and the output."""

    def run(files, *args):
        for name, text in ({"shop/tests/test_it.py": READS} | files).items():
            (pytester.path / name).parent.mkdir(parents=True, exist_ok=True)
            (pytester.path / name).write_text(text)
        done = pytester.runpytest_inprocess(
            "-sq", "-p", "no:cacheprovider", "-p", "no:hypothesispytest", *args
        )
        return done.ret, done.stdout.str() + done.stderr.str()

    pytester.syspathinsert()
    monkeypatch.delenv("PYTEST_XDIST_WORKER", raising=False)
    yield run
    FLAGS.clear()


def seen(text):
    return [line for line in text.splitlines() if line.startswith("the project saw")]


@pytest.mark.parametrize("place", PLACES)
def test_a_project_keeps_its_flags(project, place):
    code, text = project(PLACES[place])
    assert (code, seen(text)) == (0, [f"the project saw {'default' if PLACES[place] else 'undeclared'}"]), (
        text
    )
    assert list(FLAGS) == (NAMES if PLACES[place] else [])


@pytest.mark.parametrize("place", ["root", "collection", "pytest_plugins", "plugin"])
def test_a_project_gets_the_values_of_its_flags(project, place):
    code, text = project(PLACES[place], "shop/tests", *(f"--{name}=given" for name in NAMES))
    assert (code, seen(text)) == (0, ["the project saw given"]), text


@pytest.mark.parametrize("workers", ["0", pytest.param("1", marks=pytest.mark.slow)])
def test_a_flag_that_pytest_would_refuse_is_not_swallowed(project, workers):
    assert project(PLACES["collection"], "--seed=3", "-p", "no:crosswind")[0] == pytest.ExitCode.USAGE_ERROR
    code, text = project(PLACES["collection"], "--seed=3", "-n", workers)
    assert code, text
    assert "name its folder" in text, text
    assert "passed" not in text, text
    assert project(PLACES["collection"], "--crosswind-seed=3", "-n", workers)[0] == 0


def test_the_value_of_a_project_s_flag_is_not_rewritten(project):
    files = {
        "conftest.py": "def pytest_addoption(parser): parser.addoption('--server')",
        "test_server.py": "def test_it(pytestconfig): assert pytestconfig.option.server == '--nodes=3 -v'",
    }
    code, text = project(files, "--server", "--nodes=3 -v", "--seed=3")
    assert code == 0, text


@pytest.mark.parametrize("seed", [["--seed", "7"], ["--crosswind-seed=7"], ["@flags"]])
def test_our_flags_work_in_every_spelling(project, seed):
    code, text = project({"flags": "--seed=7"}, "--co", "--workload=append", "--nemesis=kill", *seed)
    assert code == 0, text
    assert "crosswind::append-kill-local-s7" in text, text


def test_a_test_reads_our_flag_by_its_name(project):
    code, text = project(
        {"test_seed.py": "def test_it(pytestconfig): assert pytestconfig.getoption('--seed') == ['7']"},
        "--seed=7",
        "test_seed.py",
    )
    assert code == 0, text


def test_the_help_has_the_short_spelling(project):
    assert "  --seed=N" in project({}, "--help")[1]
    assert "  --crosswind-seed=N" in project(PLACES["root"], "--help")[1]


@pytest.mark.filterwarnings("ignore::pytest.PytestUnknownMarkWarning")
def test_a_project_keeps_a_marker_that_it_declares_late_or_never(project):
    marked = {"shop/tests/test_marked.py": f"import pytest\n@pytest.mark.{MARK}\ndef test_theirs(): pass"}
    code, text = project(marked, "--co", "-m", MARK)
    assert code == 0, text
    assert "test_theirs" in text, text
    assert "crosswind::" not in text, text


def test_a_text_that_names_the_marker_is_no_use_of_it(project):
    code, text = project({"test_words.py": f'"""Not pytest.mark.{MARK}."""'}, "--co", "-m", MARK)
    assert code == 0, text
    assert "crosswind::" in text, text
