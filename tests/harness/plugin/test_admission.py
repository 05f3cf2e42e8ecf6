"""A test begins when the cores have room for it, and always if it is the only one."""

from crosswind.harness.plugin.admission import admitted


def test_only_a_second_test_waits_for_idle_cores(tmp_path):
    readings = [2.0, 1.0, 0.1, 0.0]
    with admitted(tmp_path, readings.pop):
        assert len(readings) == 4
        with admitted(tmp_path, readings.pop):
            assert readings == [2.0]
    with admitted(tmp_path, readings.pop):
        assert readings == [2.0]
