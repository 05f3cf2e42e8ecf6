"""The gate's share of the long tests."""

import pytest

from scripts.long_share import main, shuffled


def test_the_commit_alone_decides_and_any_test_can_be_first():
    assert shuffled("abcde", "1") == shuffled("edcba", "1")
    assert {shuffled("abcde", str(commit))[0] for commit in range(50)} == set("abcde")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("body", "flags", "code", "started", "message"),
    [
        ("pass", "--start-s=0", 0, 1, "1 passed"),
        ("assert number", "--start-s=120", 1, 2, "1 failed"),
        ("time.sleep(600)", "--end-s=1", 0, 1, "NOT JUDGED"),
        ("(", "", 1, 0, "could not be listed"),
    ],
)
def test_a_share_names_its_tests_and_fails_with_them(body, flags, code, started, message, pytester, capfd):
    pytester.makepyfile(
        test_it=f"""
        import time, pytest

        @pytest.mark.long
        @pytest.mark.parametrize("number", [0, 1])
        def test_long(number): {body}

        def test_other(): assert False
        """
    )
    assert main(["abc", *flags.split()]) == code
    output = capfd.readouterr().out
    assert message in output
    assert output.count("of 2 for abc: test_it.py::test_long[") == started
