"""The shortcuts of tests/collection.py lose no test."""

import pytest

from tests.collection import excluded_markers, module_markers


@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        ("not slow and not long", {"slow", "long"}),
        ("", set()),
        ("slow", set()),
        ("not slow or docker", set()),
        ("not (slow and not long)", set()),
    ],
)
def test_a_marker_is_excluded_only_if_no_other_can_select_the_test(expression, expected):
    assert excluded_markers(expression) == expected


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("pytestmark = pytest.mark.slow", {"slow"}),
        (
            "pytestmark = [pytest.mark.long, needs_redis, pytest.mark.docker(images=False)]",
            {"long", "docker"},
        ),
        ("pytestmark = pytest.mark.slow if BUSY else []", set()),
        ("pytestmark = pytest.mark.slow\npytestmark = []", set()),
        ("class TestSome:\n    pytestmark = pytest.mark.slow", set()),
        ("PROGRAM = '''\npytestmark = pytest.mark.slow\n'''", set()),
        ("@pytest.mark.slow\ndef test_one(): ...", set()),
    ],
)
def test_a_module_has_only_the_markers_that_all_its_tests_get(source, expected):
    assert module_markers(source) == expected
