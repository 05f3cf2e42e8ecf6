package main

import (
	"context"
	"maps"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"
)

const (
	heartbeat       = 50 * time.Millisecond
	electionTimeout = 300 * time.Millisecond
	snapshotEntries = 50
)

// A Node is one member. The mutex guards all fields, also those of the peers.
type Node struct {
	sync.Mutex
	State
	name   string
	design Design
	peers  []*Peer

	leader      string    // The node that leads this term, if it is known.
	heardLeader time.Time // When that node last called.
	electionDue time.Time
	ballot      int // Counts this node's elections and pre-votes. Only replies to the latest one count.

	commitIndex int // All entries up to this index are applied too.
	values      map[string]string
	waiting     map[int]chan result
	changed     *sync.Cond // It signals each tick, commit and reply.
}

// A result is the term of an applied entry, and the value of its key afterwards.
type result struct {
	term  int
	value string
}

func newNode(name string, design Design) *Node {
	n := &Node{name: name, design: design, State: loadState(), waiting: map[int]chan result{}}
	n.changed = sync.NewCond(n)
	n.restore()
	n.postponeElection()
	return n
}

func (n *Node) peerRoutes() http.Handler {
	routes := http.NewServeMux()
	routes.Handle("/pre-vote", handle(n.onPreVote))
	routes.Handle("/vote", handle(n.onVote))
	routes.Handle("/append", handle(n.onAppend))
	routes.Handle("/snapshot", handle(n.onSnapshot))
	routes.Handle("/read-index", handle(n.onReadIndex))
	return routes
}

func (n *Node) run() {
	for range time.Tick(10 * time.Millisecond) {
		n.Lock()
		if n.leads() {
			n.lead()
		} else if time.Now().After(n.electionDue) {
			n.campaign()
		}
		n.changed.Broadcast()
		n.Unlock()
	}
}

func (n *Node) leads() bool { return n.leader == n.name }

func (n *Node) isMajority(nodes int) bool { return nodes > (len(n.peers)+1)/2 }

// hasMajority tells whether this node, and the peers that meet a condition, are a majority.
func (n *Node) hasMajority(condition func(*Peer) bool) bool {
	nodes := 1
	for _, p := range n.peers {
		if condition(p) {
			nodes++
		}
	}
	return n.isMajority(nodes)
}

func (n *Node) postponeElection() {
	n.electionDue = time.Now().Add(electionTimeout + rand.N(electionTimeout))
}

// observe makes the node a follower if a message has a later term.
func (n *Node) observe(term int) {
	if term > n.term {
		n.term = term
		n.votedFor = ""
		n.stepDown()
		n.save()
	}
}

func (n *Node) stepDown() {
	if n.leads() {
		n.postponeElection()
	}
	n.leader = ""
	n.ballot++
}

// await releases the mutex until a condition holds. It returns false if the context ends first.
func (n *Node) await(ctx context.Context, condition func() bool) bool {
	for !condition() {
		if ctx.Err() != nil {
			return false
		}
		n.changed.Wait()
	}
	return true
}

func (n *Node) commit(index int) {
	for n.commitIndex < index {
		entry := n.after(n.commitIndex)[0]
		n.commitIndex++
		n.apply(entry)
	}
	if n.design.snapshots && n.commitIndex >= n.snapshot.Index+snapshotEntries {
		n.saveSnapshot(Snapshot{n.commitIndex, n.termAt(n.commitIndex), maps.Clone(n.values)})
	}
	n.changed.Broadcast()
}

func (n *Node) apply(entry Entry) {
	command := entry.Command
	switch command.Op {
	case "write":
		n.values[command.Key] = command.Value
	case "append":
		n.values[command.Key] += command.Value + "\n"
	}
	if done, ok := n.waiting[n.commitIndex]; ok {
		done <- result{entry.Term, n.values[command.Key]}
		delete(n.waiting, n.commitIndex)
	}
}

// restore resets the state machine to the snapshot.
func (n *Node) restore() {
	n.values = map[string]string{}
	maps.Copy(n.values, n.snapshot.Values)
	n.commitIndex = n.snapshot.Index
}
