"""The rule that heads a report is found by the anomaly's kind."""

from collections import Counter

from crosswind.reports import rules


def test_no_kind_of_anomaly_has_two_rules():
    kinds = Counter(kind for names in rules._NAMES.values() for kind in names.split())
    assert [kind for kind, times in kinds.items() if times > 1] == []
