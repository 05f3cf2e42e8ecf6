"""The gate's share of the long tests."""

import subprocess
from pathlib import Path

import pytest

from scripts.long_share import changed_files, main, ordered

FILES = {
    "nemesis/kill.py": "",
    "reports/page.py": "",
    "workloads/bank.py": "",
    "tests/nemesis/test_mirrors.py": "",
    "tests/test_imports.py": "from crosswind.reports import page",
    "tests/test_alone.py": "import crosswind",
}
TESTS = [f"{name}::test" for name in FILES if name.startswith("tests/")]


def git(*arguments):
    settings = ["-c", "user.name=Test", "-c", "user.email=test@example.org", "-c", "commit.gpgsign=false"]
    return subprocess.check_output(["git", *settings, *arguments], text=True).strip()


def commit(files):
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)
    git("add", ".")
    git("commit", "--allow-empty", "--message=Change")


def pin_release():
    commit({f"tests/releases/{git('rev-parse', '--short', 'HEAD')}.tar.xz": ""})


@pytest.fixture
def released(tmp_path, monkeypatch):
    """A repository with two releases. All files have changed between them."""
    monkeypatch.chdir(tmp_path)
    git("init", "--quiet")
    commit({})
    pin_release()
    commit(FILES)
    pin_release()


@pytest.mark.parametrize(
    ("changed", "first"),
    [
        ("nemesis/kill.py", "tests/nemesis/test_mirrors.py"),
        ("reports/page.py", "tests/test_imports.py"),
        ("tests/test_alone.py", "tests/test_alone.py"),
    ],
)
def test_a_test_of_the_changed_code_comes_first(released, changed, first):
    for version in range(5):
        Path(changed).write_text(f"VERSION = {version}")
        assert ordered(TESTS, changed_files())[0] == f"{first}::test"


def test_the_same_code_gives_the_same_order(released):
    tests = [f"{test}[{number}]" for test in TESTS for number in range(5)]
    commit({"workloads/bank.py": "VERSION = 1"})
    order = ordered(tests, changed_files())
    commit({"workloads/bank.py": "VERSION = 2"})
    assert ordered(tests, changed_files()) != order
    commit({"workloads/bank.py": "VERSION = 1", "README.md": "Prose is no code."})
    assert ordered(reversed(tests), changed_files()) == order


@pytest.mark.slow
@pytest.mark.parametrize(
    ("body", "flags", "code", "started", "messages"),
    [
        ("pass", "--start-s=0", 0, 1, ["1 passed"]),
        ("assert number", "--start-s=120", 1, 2, ["1 failed"]),
        ("while True: pass", "--end-s=6 --idle-s=4", 0, 1, ["CUT OFF"]),
        ("time.sleep(600)", "--start-s=0 --idle-s=4", 1, 1, ["HUNG", "time.sleep(600)"]),
        ("(", "", 1, 0, ["could not be listed"]),
    ],
)
def test_a_share_names_its_tests_and_fails_with_them(body, flags, code, started, messages, pytester, capfd):
    pytester.makeini("[pytest]\ntimeout = 600")
    pytester.makepyfile(
        test_it=f"""
        import time, pytest

        @pytest.mark.long
        @pytest.mark.parametrize("number", [0, 1])
        def test_long(number):
            {body}

        def test_other(): assert False
        """
    )
    assert main(flags.split()) == code
    output = capfd.readouterr().out
    for message in messages:
        assert message in output
    assert output.count("of 2: test_it.py::test_long[") == started
