"""From the answers of `state` to the verdict."""

import gc
import json
from dataclasses import dataclass, field, replace

import pytest

from crosswind.checkers.history import History
from crosswind.checkers.runs.replicas import replicas, why_not_compared
from crosswind.checkers.verdict import Validity
from crosswind.harness.clients.comparison import KEPT_STATES, Comparison, Sample
from crosswind.harness.clients.states import WrongShape, first_difference, state_of
from crosswind.system.description import Description
from tests.checkers.build import fault, ops


def sample(node, index, data, *, boot=1, at_s=1, version=""):
    return Sample(node, boot, at_s * 10**9, state_of((index, data)), version)


def compared(*rounds, nodes="abc", faults=()):
    """Return the history of these rounds. The nodes then keep their last states for two seconds."""
    comparison = Comparison()
    later = [[replace(last, time_ns=last.time_ns + s * 10**9) for last in rounds[-1]] for s in (1, 2)]
    for samples in ([sample(node, 0, {}, at_s=0) for node in nodes], *rounds, *later):
        comparison.add(samples)
    facts = {"nodes": list(nodes), "replicas": json.loads(json.dumps(comparison.facts))}
    return History(ops(faults=faults), facts=facts)


def test_equal_states_agree_in_any_order_of_their_keys():
    one = {"x": {1, 2}, "y": float("nan")}
    other = {"y": float("nan"), "x": {2, 1}}
    assert replicas(compared([sample("a", 5, one), sample("b", 5, other)])).valid is Validity.YES


def test_a_finding_names_the_nodes_the_key_and_the_past():
    agreed = [sample(node, 5, {"k": [1]}) for node in "abc"]
    right = [sample(node, 9, {"z": 0, "k": [1, 2]}, at_s=4) for node in "ab"]
    wrong = sample("c", 9, {"z": 1, "k": [1, 1, 2]}, boot=2, at_s=4)
    faults = [*fault(0, "pause", ["c"], 100, 200), *fault(1, "kill", ["c"], 2000, 3000)]
    (anomaly,) = replicas(compared(agreed, [*right, wrong], faults=faults)).anomalies
    assert anomaly.message == (
        "the states of index 9 differ first at the key k/1: c has 1, but a and b have 2;"
        " in the 3.0 s since c last agreed, it restarted and was hit by kill (step 1)"
    )


def test_a_node_is_compared_with_itself_before_its_restart():
    history = compared([sample("a", 5, 111)], [sample("a", 5, 222, boot=2)], nodes="a")
    assert why_not_compared(history) is None
    assert "a before its restart has 111, but a after its restart has 222" in replicas(history).summary


def test_data_that_changes_at_one_index_differs_from_itself():
    history = compared([sample("a", 5, 111)], [sample("a", 5, 222, at_s=2)], nodes="a")
    assert "a at first has 111, but a later has 222" in replicas(history).summary


@pytest.mark.parametrize(
    ("first", "then", "valid"),
    [
        pytest.param((5, "new"), (6, "new"), "unknown", id="index-published-late"),
        pytest.param((6, "old"), (6, "new"), "unknown", id="index-runs-ahead"),
        pytest.param((6, "old"), (6, "old"), "no", id="entry-skipped"),
        pytest.param((5, "wrong"), (6, "worse"), "no", id="differs-at-each-index"),
    ],
)
def test_only_a_difference_that_lasts_is_a_violation(first, then, valid):
    during_write = [sample("a", 5, "old"), sample("b", 6, "new"), sample("c", *first)]
    at_rest = [sample("a", 6, "new"), sample("b", 6, "new"), sample("c", *then)]
    assert replicas(compared(during_write, at_rest)).valid == valid


@pytest.mark.parametrize(("restored", "valid"), [("new", "unknown"), ("old", "no")])
def test_an_inexact_state_from_before_a_kill_does_not_last(restored, valid):
    after_restart = [sample("a", 6, "new"), sample("c", 6, restored, boot=2)]
    assert replicas(compared([sample("c", 6, "old")], after_restart)).valid == valid


@pytest.mark.parametrize(
    ("agreeing", "problems", "valid"),
    [("ab", {}, "vacuous"), ("abc", {"c": "KeyError"}, "vacuous"), ("abc", {}, "yes")],
)
def test_a_node_that_never_agreed_or_gives_no_state_does_not_pass(agreeing, problems, valid):
    history = compared([sample(node, 5, 1) for node in agreeing])
    history.facts["recovered"] = True
    history.facts["replicas"] |= {"missed_at_end": ["c"], "problems": problems}
    assert replicas(history).valid == valid


def test_a_brief_difference_hides_no_later_one():
    brief = [sample("a", 5, "old"), sample("b", 5, "new")]
    equal = [sample(node, 6, "new") for node in "ab"]
    lasting = [sample("a", 9, "right", at_s=5), sample("b", 9, "wrong", at_s=5)]
    (anomaly,) = replicas(compared(brief, equal, lasting)).anomalies
    assert "index 9" in anomaly.message


@pytest.mark.parametrize("other", [1.0, True])
def test_equal_values_of_different_types_differ(other):
    (anomaly,) = replicas(compared([sample("a", 5, {"k": 1}), sample("b", 5, {"k": other})])).anomalies
    assert f"a has 1, but b has {other}" in anomaly.message


def test_long_values_are_shown_where_they_differ():
    _, values = first_difference([{"k": "x" * 500 + "abc"}, {"k": "x" * 500 + "abbc"}])
    assert [value[-6:] for value in values] == ["xxabc'", "xabbc'"]


def test_a_field_that_a_dataclass_does_not_compare_makes_no_difference():
    @dataclass
    class Value:
        number: int
        read_at: float = field(compare=False)

    assert replicas(compared([sample("a", 5, Value(1, 0.1)), sample("b", 5, Value(1, 0.2))])).valid == "yes"
    assert replicas(compared([sample("a", 5, Value(1, 0.1)), sample("b", 5, Value(2, 0.1))])).valid == "no"


@pytest.mark.parametrize(("name", "valid"), [("kill", "no"), ("bit-rot", "yes")])
def test_a_replica_that_stands_still_fails_unless_its_files_were_damaged(name, valid):
    history = compared([sample(node, 5, 1) for node in "abc"], faults=fault(0, name, ["a"], 10, 20))
    standstill = {"indices": {"a": "5"}, "goal": "9", "since_ns": 10**9, "until_ns": 16 * 10**9}
    history.facts["replicas"]["standstill"] = standstill
    verdict = replicas(history)
    assert verdict.valid == valid
    assert "a stayed at index 5" in " ".join([verdict.summary, *verdict.warnings])


@pytest.mark.parametrize("nodes", ["a", "ab"])
def test_one_malformed_state_keeps_a_run_from_passing(nodes):
    history = compared([sample(node, 5, 1) for node in nodes], nodes=nodes)
    history.facts["replicas"]["malformed"] = {"a": "its data is True"}
    assert why_not_compared(history) is None
    assert replicas(history).valid is Validity.UNKNOWN


def test_a_single_node_that_gives_no_state_is_vacuous():
    history = History(ops(), facts={"nodes": ["a"], "replicas": Comparison().facts})
    assert why_not_compared(history) is None
    assert replicas(history).valid is Validity.VACUOUS


def test_a_single_node_without_a_restart_gets_a_warning():
    assert "idle-restart" in why_not_compared(compared([sample("a", 5, 1)], nodes="a"))


@pytest.mark.parametrize(
    ("samples", "reason"),
    [
        ([sample("a", 5, 1), sample("b", 6, 2)], "count alike"),
        ([sample("a", (5, 0), 1), sample("b", (5, 3), 2)], "count alike"),
        ([sample("a", 5, 1), sample("b", 5, 2, version="new")], "count alike"),
        ([sample("a", 0, "leader"), sample("b", 0, "follower")], "never grew"),
        ([sample("a", 5, {}), sample("b", 5, {})], "never changed"),
        ([sample("a", 5, 1), sample("b", 0, {}), sample("c", 0, {})], "count alike"),
    ],
)
def test_a_comparison_that_could_not_fail_is_vacuous(samples, reason):
    verdict = replicas(compared(samples))
    assert verdict.valid is Validity.VACUOUS
    assert reason in verdict.summary


@pytest.mark.parametrize(
    ("name", "at_ms", "valid"), [("bit-rot", 10, "yes"), ("bit-rot", 2000, "no"), ("disk", 10, "no")]
)
def test_only_earlier_damage_to_files_explains_a_difference(name, at_ms, valid):
    faults = fault(0, name, ["a"], at_ms, at_ms + 10)
    assert replicas(compared([sample("a", 5, 1), sample("b", 5, 2)], faults=faults)).valid == valid


@pytest.mark.parametrize(
    "data",
    [
        {"users": {"ann": {"password": "hunter2222"}}},
        {"users": {"bob": {"password": "hunter2222"}}},
        {"sessions": {"hunter2222": 1}},
        {b"tokens/hunter2222": 1},
        {"url": f"postgres://ann:hunter2222{'2' * 80}@db"},
    ],
)
def test_secrets_stay_hidden(data):
    other = {"users": {"ann": {"password": "x"}}, "sessions": {}}
    assert "hunter" not in str(first_difference([other | data, other]))


def test_only_a_few_states_are_kept():
    comparison = Comparison()
    for index in range(100):
        comparison.add([sample(node, index, [index], version="counted") for node in "abc"])
    kept = [each for each in gc.get_objects() if type(each) is Sample and each.version == "counted"]
    assert len({id(each.state) for each in kept}) == KEPT_STATES


@pytest.mark.parametrize("answer", ["leader", {"a": 1, "b": 2}, (3, True), ("3", {}), (3, [object()])])
def test_other_answers_are_no_state(answer):
    with pytest.raises(WrongShape):
        state_of(answer)


class WithState:
    def state(self, node):
        return node.state


class WithHelper(WithState):
    def leads(self, node):
        return self.state(node) == "leader"


class WithAction(WithState):
    maintenance = ("state",)


def test_a_method_that_takes_a_node_is_read():
    assert Description.of(WithState).instantiated().state is not None


OTHER_VALUES = ("ready", {}, property(lambda self: 1 / 0), lambda self: 1, lambda self, node, key: 1)


@pytest.mark.parametrize(
    "system", [WithHelper, WithAction, *(type("Old", (), {"state": value}) for value in OTHER_VALUES)]
)
def test_a_class_may_use_the_name_for_itself(system):
    assert Description.of(system).instantiated().state is None
