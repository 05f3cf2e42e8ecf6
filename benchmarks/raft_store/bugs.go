package main

// bug is the one mistake that this node makes; "" for none. Each is modelled on the public report beside it.
var bug string

const (
	// Restore reads a snapshot into the present state, so keys that were deleted meanwhile stay.
	// https://github.com/jgroups-extras/jgroups-raft/issues/301, https://github.com/cubefs/cubefs/issues/1521
	restoreMerges = "restore-merges"

	// The state is encoded when the snapshot is written, by which time later entries have been applied.
	// https://github.com/libp2p/go-libp2p-raft/issues/69
	lateSnapshot = "late-snapshot"

	// A node that believes it leads answers reads without asking the others.
	// https://github.com/hashicorp/consul/issues/54, https://github.com/otoolep/hraftd/issues/22
	unverifiedReads = "unverified-reads"

	// A new leader answers reads before it has applied its log.
	// https://github.com/hashicorp/consul/pull/3150
	noBarrier = "no-barrier"

	// "Leadership lost while committing log" is taken for a refusal, but the next leader may commit the entry.
	// https://github.com/hashicorp/consul/issues/2893, https://github.com/hashicorp/raft/pull/561
	lostIsRefused = "lost-is-refused"

	// A follower forwards a request again if the leader's reply is lost.
	// https://github.com/rqlite/rqlite/issues/1628
	forwardsTwice = "forwards-twice"

	// The log and the vote are not synced.
	// https://github.com/robustmq/robustmq/pull/2039
	noSync = "no-sync"

	// Reads rely on a lease that is measured with the wall clock, which can go back.
	// https://github.com/vesoft-inc/nebula/issues/2723
	wallClockLease = "wall-clock-lease"

	// The first node founds a cluster of its own whenever it has no state, and the others join it only once.
	// https://github.com/rancher/k3k/issues/836
	seedsAgain = "seeds-again"

	// A node stops when it applies a list of members without it, even an old one from before it was added again.
	// https://github.com/ipfs-cluster/ipfs-cluster/issues/718
	replaysRemoval = "replays-removal"
)

var bugs = []string{
	"", restoreMerges, lateSnapshot, unverifiedReads, noBarrier, lostIsRefused,
	forwardsTwice, noSync, wallClockLease, seedsAgain, replaysRemoval,
}
