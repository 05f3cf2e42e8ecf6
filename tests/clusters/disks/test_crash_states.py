"""The crash states of random histories of calls, compared with the files that existed on the way."""

import os
import stat
from random import Random

import pytest

from crosswind.clusters.disks.states import NOTHING, Crashed, State
from crosswind.clusters.disks.tree import Tree

FILE = stat.S_IFREG | 0o644


def data_of(node):
    return os.pread(node.content.fd, node.size_bytes, 0)


def files(tree):
    return tuple(
        sorted((path, it.number, tuple(sorted(it.xattrs.items())), data_of(it)) for path, it in tree.walk())
    )


def names(found):
    return [file[:3] for file in found]


def sector(data, at):
    return data[at : at + 512].ljust(512, b"\0")


def write(tree, name, offset, data):
    node = tree.root.entries.get(name) or tree.make(tree.root, name, FILE, 0, 0)
    tree.write(node.content, offset, memoryview(data))
    return node


def following(directory, **old):
    tree = Tree(directory, 0, 0)
    for name, data in old.items():
        write(tree, name.encode(), 0, data)
    tree.follow()
    return tree


def play(tree, seed, syncs):
    """Make random calls. Yield the verb of each, and its file."""
    draw = Random(seed)
    root = tree.root
    for _ in range(8):
        name, other = draw.sample([b"a", b"b", b"c"], 2)
        node = root.entries.get(name)
        verb = draw.choice(
            ["write"] * 3 + ["append"] * 2 + ["cut", "rename", "remove", "xattr"] + ["sync"] * syncs
        )
        if node is None:
            verb = "create"
            node = tree.make(root, name, FILE, 0, 0)
        elif verb in ("write", "append"):
            offset = node.size_bytes if verb == "append" else draw.choice([0, 5, 600, 4000, 9000])
            write(tree, name, offset, bytes([draw.randint(1, 255)]) * draw.choice([3, 700, 1600]))
        elif verb == "cut":
            tree.resize(node.content, draw.choice([0, 100, 4096, 7000]))
        elif verb == "rename":
            tree.change((root, name, None), (root, other, node))
        elif verb == "remove":
            tree.change((root, name, None))
        elif verb == "xattr":
            tree.set_xattr(node, b"user.v", draw.randbytes(1))
        else:
            tree.sync(node, only_data=draw.random() < 0.5)
        yield verb, node


@pytest.mark.slow
@pytest.mark.parametrize("syncs", [0, 2])
def test_every_state_is_possible_and_none_is_skipped(tmp_path, syncs):
    for seed in range(30):
        tree, twin = (following(tmp_path, a=b"a" * 5000, b=b"b" * 100) for _ in range(2))
        # What existed since each file's last sync. A size can reach the disk without its bytes.
        moments = [files(tree)]
        versions = {number: [data] for _, number, _, data in moments[0]}
        for verb, node in play(tree, seed, syncs):
            moments.append(files(tree))
            earlier = [] if verb == "sync" else versions.get(node.number, [])
            versions[node.number] = [*earlier, data_of(node)]
        list(play(twin, seed, syncs))
        twin.lose_power(None)
        crashed = Crashed(tree)
        choice = crashed.choose(1000, "")
        found = {files(crashed.build(state)) for state in choice.states}
        assert (choice.states[0], choice.others) == (NOTHING, 0)
        assert files(crashed.build(NOTHING)) == files(twin), seed
        assert found >= set(moments[-1:] if syncs else moments), seed
        assert found >= {
            files(crashed.build(state)) for state in (*crashed._states(), *crashed._states_with_zeros())
        }, seed
        for state in found:
            assert names(state) in map(names, moments), seed
            for _, number, _, data in state:
                had = versions[number]
                assert min(map(len, had)) <= len(data) <= max(map(len, had)), seed
                for at in range(0, len(data), 512):
                    part = data[at : at + 512]
                    # A truncation blanks the end of a sector, whichever version that has.
                    cuts = {512, *(max(0, len(it) - at) for it in had)}
                    possible = {sector(it[: at + cut], at)[: len(part)] for it in had for cut in cuts}
                    assert part in possible, seed


def contents(tree):
    crashed = Crashed(tree)
    states = crashed.choose(1000, "").states
    return {b"|".join(file[3] for file in files(crashed.build(it))): crashed.describe(it) for it in states}


def test_writes_to_two_files_arrive_in_any_order(tmp_path):
    tree = following(tmp_path, a=b"0", b=b"0")
    write(tree, b"a", 0, b"1")
    write(tree, b"b", 0, b"1")
    found = contents(tree)
    assert sorted(found) == [b"0|0", b"0|1", b"1|0", b"1|1"]
    assert found[b"0|1"] == (
        "`write a (offset 0, length 1)` was missing, but the later `write b (offset 0, length 1)` had reached the disk"
    )


def test_writes_to_one_sector_keep_their_order(tmp_path):
    tree = following(tmp_path, a=b"00")
    write(tree, b"a", 1, b"1")
    write(tree, b"a", 0, b"1")
    assert sorted(contents(tree)) == [b"00", b"01", b"11"]


def test_a_header_can_arrive_without_the_size_of_its_file(tmp_path):
    tree = following(tmp_path, a=b"0")
    write(tree, b"a", 1, b"record")
    write(tree, b"a", 0, b"1")
    assert b"1" in contents(tree)


def test_a_write_tears_at_its_start_its_middle_and_its_end(tmp_path):
    tree = following(tmp_path, a=b"0" * 1536)
    write(tree, b"a", 0, b"1" * 1536)
    assert sorted(data[::512] for data in contents(tree)) == [
        b"000",
        b"001",
        b"011",
        b"100",
        b"101",
        b"110",
        b"111",
    ]


def test_an_append_has_gaps_only_of_whole_new_blocks(tmp_path):
    tree = following(tmp_path, a=b"")
    for length in (1500, 1500, 9288):
        write(tree, b"a", tree.root.entries[b"a"].size_bytes, b"1" * length)
    found = contents(tree)
    assert b"1" * 512 in found
    assert bytes(4096) + b"1" * 8192 in found
    for data in found:
        assert len(set(data[:1500])) <= 1
        assert len(set(data[4096:8192])) <= 1
        assert data[:1] == b"1" or b"1" not in data[:4096]


def test_an_append_can_have_its_length_and_only_zeros(tmp_path):
    tree = following(tmp_path, a=b"1" * 4096, b=b"")
    write(tree, b"a", 4096, b"2" * 4096)
    write(tree, b"a", 8192, b"3" * 100)
    write(tree, b"b", 0, b"4")
    found = contents(tree)
    old = b"1" * 4096
    assert {old + bytes(4196) + b"|\0", old + b"2" * 4096 + bytes(100) + b"|4"} <= found.keys()
    assert found[old + bytes(4196) + b"|4"] == (
        "`write a (offset 4096, length 4096)` and 1 more left only zeros: the disk had the length, but not the bytes;"
        " the later `write b (offset 0, length 1)` had reached the disk"
    )
    assert all(data.startswith(old) for data in found)


@pytest.mark.parametrize(("had", "kept"), [(4000, 96), (0, 4096)])
def test_an_append_can_have_its_length_and_zeros_in_its_last_block(tmp_path, had, kept):
    tree = following(tmp_path, a=b"1" * had)
    write(tree, b"a", had, b"2" * (kept + 2000))
    assert "ended in zeros" in contents(tree)[b"1" * had + b"2" * kept + bytes(2000)]


def test_zeros_within_the_last_block_are_named(tmp_path):
    tree = following(tmp_path, a=b"1" * 13)
    write(tree, b"a", 13, b"2" * 14)
    assert "left only zeros" in contents(tree)[b"1" * 13 + bytes(14)]


def test_a_sample_has_zeros_and_a_replay_also_has_the_states_that_they_displace(tmp_path, monkeypatch):
    tree = following(tmp_path, a=b"")
    for number in range(6):
        write(tree, b"a", number * 4096, b"1" * 4096)
    crashed = Crashed(tree)
    sample = crashed.choose(10, "1")
    replay = crashed.choose(10, "1", displace=False)
    assert [state.zeros for state in sample.states] == [False] * 8 + [True] * 2
    assert (
        len(sample.states) + sample.equal + sample.others == len(replay.states) + replay.equal + replay.others
    )
    monkeypatch.setattr(crashed, "_states_with_zeros", tuple)
    assert set(replay.states) == {*sample.states, *crashed.choose(10, "1").states}


def test_the_seed_draws_a_sample_and_the_rest_is_counted(tmp_path):
    tree = following(tmp_path, a=b"0" * 512 * 20)
    for number in range(20):
        write(tree, b"a", number * 512, b"1")
    crashed = Crashed(tree)
    whole, *samples = (crashed.choose(*it) for it in [(1000, ""), (10, "1"), (10, "1"), (10, "2")])
    assert samples[0] == samples[1] != samples[2]
    assert samples[0].states[:2] == [NOTHING, State(0, 20, 20)]
    assert len(samples[0].states) == 10
    assert 10 + samples[0].equal + samples[0].others == len(whole.states) + whole.equal
