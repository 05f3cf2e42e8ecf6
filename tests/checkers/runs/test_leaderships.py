"""Changes of leader are counted, and flickering answers are not."""

from itertools import count
from random import Random

import pytest

from crosswind.checkers.history import History
from crosswind.checkers.runs.leaderships import observed


def leaders(polls, **facts):
    """Return the nodes that led. polls: those of a, b and c that claim it, every 0.25 s; a capital does not answer"""
    observations = []
    terms = {}
    numbers = count(1)
    for at, poll in enumerate(polls):
        for node in (node for node in "abc" if node.upper() not in poll):
            if node not in poll:
                terms.pop(node, None)
            elif node not in terms:
                terms[node] = next(numbers)
            role = "leader" if node in poll else "follower"
            observations.append(
                {"time_ns": at * 250_000_000, "node": node, "role": role, "term": terms.get(node, 0)}
            )
    return "".join(it.node for it in observed(History(observations=observations, facts=facts)))


@pytest.mark.parametrize(
    ("polls", "led"),
    [
        ("a a - " * 9, "a"),
        ("a " + "- " * 40 + "a a", "a"),
        ("a a ab a a b a a ab a a a", "a"),
        ("a a - b b b b", "ab"),
        ("a a b b a a a a", "aba"),
        ("a a ab ab ab b b b", "ab"),  # the old leader does not know yet
        ("a a ab ab ab a a a a", "aba"),
        ("a a A Ab Ab Ab ab ab b b b", "ab"),  # it was paused
        ("a a A Ab Ab Ab aB aB aB aB", "aba"),  # it won before it was asked
        ("a a ab ab b ab a b ab b a ab b b b b", "ab"),
        ("a a b b b b ab A A A A", "aba"),  # it was paused just after its election
        ("a a - b - b - b - c - c - c", "abc"),
    ],
)
def test_who_led(polls, led):
    assert leaders(polls.split()) == led


@pytest.mark.parametrize(
    ("polls", "led"),
    [("ab ab a ab b ab ab", "ab"), ("ab ab b bc bc c bc bc", "abc"), ("ab b bc bc ab ab ab ab", "abca")],
)
def test_shards_have_leaders_of_their_own(polls, led):
    assert leaders(polls.split(), sharded=True) == led


def test_true_changes_are_found_among_denials_and_stale_claims():
    for seed in range(300):
        rng = Random(seed)
        led = "a"
        polls = ["a"] * 3
        for _ in range(rng.randint(0, 5)):
            old = led[-1]
            new = rng.choice([node for node in "abc" if node != led[-1]])
            stale = [new + old] * rng.randint(0, 8)
            every = rng.randint(3, 9)
            alone = [new * (at % every != every - 1) for at in range(rng.randint(6, 40))]
            polls = polls + [""] * rng.randint(0, 6) + stale + alone
            led = led + new
        assert leaders(polls) == led, seed
