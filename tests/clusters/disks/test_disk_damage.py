"""Lasting damage hits data, never zeros or settings, and never a majority."""

import os
import stat
from collections import Counter
from random import Random
from types import SimpleNamespace

import pytest

from crosswind.clusters.disks.damage import damage
from crosswind.clusters.disks.tree import Tree
from crosswind.nemesis.disk.lasting_rot import candidates

LOG = bytes(9000) + b"data" * 10 + bytes(50_000)


@pytest.mark.parametrize("how", ["flip", "cut"])
def test_damage_hits_data_outlasts_a_power_failure_and_can_be_undone(how, tmp_path):
    tree = Tree(tmp_path, 0, 0)
    for time_ns, (name, data) in enumerate({b"settings": b"x" * 9000, b"log": LOG}.items()):
        file = tree.make(tree.root, name, stat.S_IFREG, 0, 0)
        file.content.write(0, data)
        file.times_ns[1] = time_ns
    for seed in range(30):
        done, facts = damage(tree, how, seed, 0, Counter())
        tree.lose_power(None)
        at = facts["offset"]
        left = os.pread(file.content.fd, 99_999, 0)
        assert LOG[at]
        assert left == LOG[:at] + (
            bytes([LOG[at] ^ 1 << facts["bit"]]) + LOG[at + 1 :] if how == "flip" else b""
        )
        done.restore()
        assert os.pread(file.content.fd, 99_999, 0) == LOG
    assert damage(tree, how, 0, 1, Counter()) == (None, {})


def test_only_a_minority_of_each_role_is_ever_damaged():
    roles = {f"{size}-{n}": size for size in range(1, 7) for n in range(size)}
    damaged = set()
    rng = Random(1)
    cluster = SimpleNamespace(nodes=roles, roles=roles, workers=(), services=(), damaged_nodes=damaged.copy)
    for _ in range(200):
        damaged.add(rng.choice(candidates(cluster, "")))
    assert Counter(map(roles.get, damaged)) == {3: 1, 4: 1, 5: 2, 6: 2}
