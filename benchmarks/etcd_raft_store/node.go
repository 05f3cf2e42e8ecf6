package main

import (
	"encoding/json"
	"log"
	"math"
	"sync"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

const tick = 40 * time.Millisecond

// Node connects the library to the disk, the network and the data.
type Node struct {
	raft      raft.Node
	transport *Transport
	waiters   Waiters

	// Only the loop in run uses these.
	storage       *raft.MemoryStorage
	disk          *Disk
	hardState     raftpb.HardState
	members       raftpb.ConfState
	snapshotIndex uint64
	reads         []raft.ReadState // confirmed by a majority, but ahead of the machine

	// The machine holds the effect of exactly the entries up to applied.
	mutex   sync.Mutex
	machine *Machine
	applied uint64
}

// startNode loads the last snapshot. The library then hands out the committed entries after it again.
func startNode(id uint64, addresses []string) *Node {
	disk, saved := openDisk(firstSnapshot(len(addresses)))
	n := &Node{storage: raft.NewMemoryStorage(), disk: disk, hardState: saved.HardState, machine: newMachine()}
	must(n.storage.ApplySnapshot(saved.Snapshot))
	must(n.storage.SetHardState(saved.HardState))
	must(n.storage.Append(saved.Entries))
	n.restore(saved.Snapshot)

	n.raft = raft.RestartNode(&raft.Config{
		ID:              id,
		ElectionTick:    10,
		HeartbeatTick:   2,
		Storage:         n.storage,
		Applied:         n.applied,
		MaxSizePerMsg:   1 << 20,
		MaxInflightMsgs: 64,
		CheckQuorum:     true,
		PreVote:         true,
		ReadOnlyOption:  raft.ReadOnlySafe,
	})
	n.transport = startTransport(n.raft, id, addresses)
	return n
}

// firstSnapshot returns what every node of a new cluster begins with: the members, and no data.
func firstSnapshot(nodeCount int) raftpb.Snapshot {
	metadata := raftpb.SnapshotMetadata{Index: 1, Term: 1}
	for position := range nodeCount {
		metadata.ConfState.Voters = append(metadata.ConfState.Voters, uint64(position+1))
	}
	return raftpb.Snapshot{Metadata: metadata, Data: newMachine().encode()}
}

func (n *Node) run() {
	ticks := time.Tick(tick)
	for {
		select {
		case <-ticks:
			n.raft.Tick()
		case ready := <-n.raft.Ready():
			n.handle(ready)
			n.raft.Advance()
		}
	}
}

func (n *Node) handle(ready raft.Ready) {
	// A message promises that its sender has saved something, so the disk comes first.
	if !raft.IsEmptyHardState(ready.HardState) {
		n.hardState = ready.HardState
	}
	if !raft.IsEmptySnap(ready.Snapshot) {
		n.installSnapshot(ready.Snapshot, ready.Entries)
	} else if ready.MustSync {
		n.disk.append(n.hardState, ready.Entries)
	}
	must(n.storage.Append(ready.Entries))
	n.transport.send(ready.Messages)

	for _, entry := range ready.CommittedEntries {
		n.apply(entry)
	}
	n.releaseReads(ready.ReadStates)
	if n.applied >= n.snapshotIndex+*snapshotEvery {
		n.takeSnapshot()
	}
}

func (n *Node) apply(entry raftpb.Entry) {
	n.mutex.Lock()
	defer n.mutex.Unlock()
	n.applied = entry.Index
	if len(entry.Data) == 0 {
		return // Each leader begins with an empty entry.
	}
	var command Command
	must(json.Unmarshal(entry.Data, &command))
	n.waiters.wake(command.ID, n.machine.apply(command))
}

// releaseReads lets those reads go on whose index the machine has reached.
func (n *Node) releaseReads(confirmed []raft.ReadState) {
	var waiting []raft.ReadState
	for _, read := range append(n.reads, confirmed...) {
		if read.Index <= n.applied {
			n.waiters.wake(string(read.RequestCtx), nil)
		} else {
			waiting = append(waiting, read)
		}
	}
	n.reads = waiting
}

// installSnapshot replaces the data by the leader's snapshot, and the log by the entries that follow it.
func (n *Node) installSnapshot(snapshot raftpb.Snapshot, entries []raftpb.Entry) {
	n.disk.saveSnapshot(snapshot)
	n.disk.replaceLog(snapshot.Metadata.Index, n.hardState, entries)
	n.disk.removeOtherSnapshots(snapshot.Metadata.Index)
	must(n.storage.ApplySnapshot(snapshot))
	n.restore(snapshot)
	log.Printf("installed the leader's snapshot at index %d", snapshot.Metadata.Index)
}

func (n *Node) restore(snapshot raftpb.Snapshot) {
	n.mutex.Lock()
	defer n.mutex.Unlock()
	n.machine.restore(snapshot.Data)
	n.applied = snapshot.Metadata.Index
	n.snapshotIndex = snapshot.Metadata.Index
	n.members = snapshot.Metadata.ConfState
}

// takeSnapshot saves the data, and drops the entries that the snapshot covers.
func (n *Node) takeSnapshot() {
	index := n.applied
	snapshot := checked(n.storage.CreateSnapshot(index, &n.members, n.machine.encode()))
	n.disk.saveSnapshot(snapshot)
	n.disk.replaceLog(index, n.hardState, n.entriesAfter(index))
	n.disk.removeOtherSnapshots(index)
	n.snapshotIndex = index

	if index >= checked(n.storage.FirstIndex())+*keptEntries {
		must(n.storage.Compact(index - *keptEntries))
	}
}

func (n *Node) entriesAfter(index uint64) []raftpb.Entry {
	last := checked(n.storage.LastIndex())
	if last <= index {
		return nil
	}
	return checked(n.storage.Entries(index+1, last+1, math.MaxUint64))
}
