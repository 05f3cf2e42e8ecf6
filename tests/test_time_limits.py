"""The time limits that the root's conftest.py gives to our tests."""

from pathlib import Path

import pytest

CONFTEST = (Path(__file__).parents[1] / "conftest.py").read_text(encoding="utf-8")

pytestmark = pytest.mark.slow


def write_project(pytester, limit_s, files):
    pytester.makeconftest(f"{CONFTEST}\nQUICK_LIMIT_S = REPEAT_S = {limit_s}\n")
    pytester.makepyfile(**files)


def test_a_hang_fails_with_its_stacks_even_if_it_swallows_the_first_error(pytester):
    hangs = """
        import contextlib, threading

        def wait_in_a_thread():
            threading.Event().wait()

        def test_hangs():
            threading.Thread(target=wait_in_a_thread, daemon=True).start()
            with contextlib.suppress(BaseException):
                threading.Event().wait()
            threading.Event().wait()
    """
    write_project(pytester, 3, {"tests/test_it": hangs})
    result = pytester.runpytest_subprocess(timeout=300)
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(["E*Failed: Timeout*"])
    result.stdout.fnmatch_lines(["*in wait_in_a_thread"])


def test_a_run_and_a_users_own_test_have_no_limit(pytester):
    write_project(pytester, 0.001, {"test_mine": "import time\ndef test_mine(): time.sleep(0.1)"})
    pytester.runpytest_subprocess().assert_outcomes(passed=1)
    run = ("--workload=register", "--nemesis=kill", "--cluster=simulator", "--seed=1")
    assert pytester.runpytest_subprocess(*run).ret == 0


def test_the_tests_also_run_without_pytest_timeout(pytester):
    write_project(pytester, 600, {"tests/test_it": "def test_it(): pass"})
    result = pytester.runpytest_subprocess("-p", "no:timeout", "--strict-config", "--strict-markers")
    result.assert_outcomes(passed=1, warnings=0)
