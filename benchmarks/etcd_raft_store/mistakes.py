"""Ten mistakes around a Raft library, from public reports, each adapted to the store in this folder."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from benchmarks.scenarios.bugs import Edit


class Mistake(NamedTuple):
    """A change to the store, the report that it is modeled on, and the harm that it did in a trial."""

    name: str
    summary: str
    report: str
    harm: str
    edits: Sequence[Edit]


MISTAKES = (
    Mistake(
        name="torn-record-is-fatal",
        summary="A node refuses to start if any record of its log is damaged, even a half-written last one.",
        report="etcd-io/etcd#2597",
        harm=(
            "A follower was killed, and half a record was added to its log, as after a power failure. It "
            "exited at the next start with `line 9 of wal is damaged`."
        ),
        edits=(
            Edit("disk.go", " Each was synced before the next, so a crash can tear only the last.", ""),
            Edit("disk.go", "} else if number == 0 || number < len(lines)-1 {", "} else {"),
            Edit("disk.go", "This drops a torn last record, and syncs", "This syncs"),
        ),
    ),
    Mistake(
        name="sync-once-a-second",
        summary="The log is synced at most once a second, but every entry is acknowledged at once.",
        report="nats-io/nats-server#7564",
        harm=(
            "After 20 acknowledged appends, all nodes were killed, and each log was cut back to its last "
            "fsync, as strace showed it. After the restart, all 20 elements were gone."
        ),
        edits=(
            Edit("disk.go", '\t"path/filepath"\n', '\t"path/filepath"\n\t"time"\n'),
            Edit("disk.go", "\tlog *os.File\n", "\tlog      *os.File\n\tlastSync time.Time\n"),
            Edit(
                "disk.go",
                "\tmust(d.log.Sync())\n",
                "\t// A sync for each record is slow, and the other nodes have a copy.\n"
                "\tif time.Since(d.lastSync) >= time.Second {\n"
                "\t\tmust(d.log.Sync())\n"
                "\t\td.lastSync = time.Now()\n"
                "\t}\n",
            ),
        ),
    ),
    Mistake(
        name="vote-not-saved",
        summary="The term and the vote are saved only together with entries, so a restart can forget a vote.",
        report="NodeDB-Lab/nodedb#161",
        harm=(
            "Node 2 voted for node 1 and was restarted before it got an entry, while proxies kept nodes 1 "
            "and 3 apart. Both became leader in term 2, and node 1 later returned a different value than "
            "the others."
        ),
        edits=(Edit("node.go", "} else if ready.MustSync {", "} else if len(ready.Entries) > 0 {"),),
    ),
    Mistake(
        name="snapshot-ahead-of-index",
        summary="A goroutine encodes the snapshot, so its data can include entries after its index.",
        report="libp2p/go-libp2p-raft#69",
        harm=(
            "Eight clients appended to a list, and a node was killed when its snapshot file had more "
            "commands than its index allows. After the restart, its list had duplicates, and the other "
            "lists had none."
        ),
        edits=(
            Edit(
                "node.go",
                "\tsnapshotIndex uint64\n",
                "\tencoding      chan encodedMachine // nil between snapshots\n\tsnapshotIndex uint64\n",
            ),
            Edit(
                "node.go",
                "\t\t\tn.raft.Advance()\n",
                "\t\t\tn.raft.Advance()\n"
                "\t\tcase encoded := <-n.encoding:\n"
                "\t\t\tn.encoding = nil\n"
                "\t\t\t// The leader may have sent a newer snapshot in the meantime.\n"
                "\t\t\tif encoded.index > n.snapshotIndex {\n"
                "\t\t\t\tn.takeSnapshot(encoded.index, encoded.data)\n"
                "\t\t\t}\n",
            ),
            Edit(
                "node.go",
                "\tif n.applied >= n.snapshotIndex+*snapshotEvery {\n\t\tn.takeSnapshot()\n",
                "\tif n.encoding == nil && n.applied >= n.snapshotIndex+*snapshotEvery {\n"
                "\t\tn.encoding = make(chan encodedMachine, 1)\n"
                "\t\tgo n.encodeMachine(n.applied, n.encoding)\n",
            ),
            Edit(
                "node.go",
                "// takeSnapshot saves the data,",
                "type encodedMachine struct {\n"
                "\tindex uint64\n"
                "\tdata  []byte\n"
                "}\n"
                "\n"
                "// encodeMachine runs beside the loop, so that a large machine does not delay heartbeats.\n"
                "func (n *Node) encodeMachine(index uint64, result chan<- encodedMachine) {\n"
                "\tn.mutex.Lock()\n"
                "\tdefer n.mutex.Unlock()\n"
                "\tresult <- encodedMachine{index, n.machine.encode()}\n"
                "}\n"
                "\n"
                "// takeSnapshot saves the data,",
            ),
            Edit(
                "node.go",
                "takeSnapshot() {\n\tindex := n.applied\n",
                "takeSnapshot(index uint64, data []byte) {\n",
            ),
            Edit("node.go", "&n.members, n.machine.encode())", "&n.members, data)"),
        ),
    ),
    Mistake(
        name="restore-keeps-old-keys",
        summary="A snapshot is decoded into the existing maps, so keys that it no longer has stay in them.",
        report="jgroups-extras/jgroups-raft#301",
        harm=(
            "A follower was down while a key was deleted and 120 other writes followed. After it had "
            "installed the leader's snapshot, it returned the deleted value, and the other nodes returned "
            "null."
        ),
        edits=(Edit("machine.go", "\t*m = *newMachine()\n", ""),),
    ),
    Mistake(
        name="clock-read-in-apply",
        summary="Each replica takes the time of a change from its own clock when it applies the entry.",
        report="hashicorp/nomad#13725",
        harm=(
            "A follower was killed after a write, and restarted two seconds later. At the same applied "
            "index, its `modified_ms` for that key was two seconds later than that of the other nodes."
        ),
        edits=(
            Edit("machine.go", '\t"slices"\n', '\t"slices"\n\t"time"\n'),
            Edit("machine.go", "m.Revision, command.TimeMs}", "m.Revision, time.Now().UnixMilli()}"),
        ),
    ),
    Mistake(
        name="leader-reads-locally",
        summary="A node that believes it is the leader answers reads without asking a majority.",
        report="etcd-io/etcd#741",
        harm=(
            "The leader was cut off and paused with SIGSTOP, and a new leader acknowledged a write. Right "
            "after SIGCONT, the old leader returned the overwritten value."
        ),
        edits=(
            Edit(
                "api.go",
                "\t_, err := n.waiters.wait(ctx, command.ID, func() error {\n"
                "\t\treturn n.raft.ReadIndex(ctx, []byte(command.ID))\n"
                "\t})\n"
                "\tif err != nil {\n"
                "\t\treturn nil, err\n"
                "\t}\n",
                "\t// The leader has every write, so only a follower needs the round trip.\n"
                "\tif n.raft.Status().RaftState != raft.StateLeader {\n"
                "\t\t_, err := n.waiters.wait(ctx, command.ID, func() error {\n"
                "\t\t\treturn n.raft.ReadIndex(ctx, []byte(command.ID))\n"
                "\t\t})\n"
                "\t\tif err != nil {\n"
                "\t\t\treturn nil, err\n"
                "\t\t}\n"
                "\t}\n",
            ),
        ),
    ),
    Mistake(
        name="lost-snapshot-not-reported",
        summary="The transport does not tell the library that a snapshot failed to reach a follower.",
        report="etcd-io/etcd#12695",
        harm=(
            "A follower missed 120 writes, and a proxy dropped the first snapshot for it. Ten seconds "
            "later, it was still at index 2 of 122, a read there timed out, and the leader had sent no "
            "other snapshot."
        ),
        edits=(
            Edit(
                "transport.go",
                "\t// A leader sends a follower no entries until it knows what became of the snapshot.\n"
                "\tif message.Type == raftpb.MsgSnap {\n"
                "\t\tt.raft.ReportSnapshot(message.To, raft.SnapshotFailure)\n"
                "\t}\n",
                "",
            ),
        ),
    ),
    Mistake(
        name="request-ids-repeat",
        summary="A request's ID is the node's ID and a counter, which begins again after a restart.",
        report="tikv/tikv#4764",
        harm=(
            "A follower forwarded a write, and was restarted while a proxy withheld the entry. A later "
            "compare-and-set with the same ID got the write's reply, `true`, although it had failed."
        ),
        edits=(
            Edit("api.go", '\t"math/rand/v2"\n', ""),
            Edit("api.go", '\t"sync"\n', '\t"sync"\n\t"sync/atomic"\n'),
            Edit(
                "api.go",
                "const requestTimeout = time.Second\n",
                "const requestTimeout = time.Second\n\nvar requestCount atomic.Uint64\n",
            ),
            Edit(
                "api.go",
                ', and from those before a restart.\n\tcommand.ID = fmt.Sprintf("%016x", rand.Uint64())\n',
                '.\n\tcommand.ID = fmt.Sprintf("%d-%d", *id, requestCount.Add(1))\n',
            ),
        ),
    ),
    Mistake(
        name="unknown-outcome-refused",
        summary="A write that times out while no leader is known is reported as refused, but it may commit.",
        report="RedisLabs/redisraft#23",
        harm=(
            "A proxy dropped all messages to the leader, but none from it. The leader answered a write with "
            "503 (refused), and a later read returned the value of that write."
        ),
        edits=(
            Edit(
                "api.go",
                "\treturn n.waiters.wait(ctx, command.ID, func() error {\n"
                "\t\treturn n.raft.Propose(ctx, checked(json.Marshal(command)))\n"
                "\t})\n",
                "\treply, err := n.waiters.wait(ctx, command.ID, func() error {\n"
                "\t\treturn n.raft.Propose(ctx, checked(json.Marshal(command)))\n"
                "\t})\n"
                "\t// Name the cause, so that the client tries another node.\n"
                "\tif err != nil && n.raft.Status().Lead == raft.None {\n"
                '\t\treturn nil, fmt.Errorf("%w: no leader", errRefused)\n'
                "\t}\n"
                "\treturn reply, err\n",
            ),
        ),
    ),
)
