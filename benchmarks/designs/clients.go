package main

import (
	"context"
	"maps"
	"net/http"
	"time"
)

// A client's request ends after this time, with an unknown outcome.
const requestTimeout = 1500 * time.Millisecond

// An Answer has the status "ok", "refused" if the command never takes effect, or "unknown".
type Answer struct {
	Status string `json:"status"`
	Text   string `json:"text"`
}

var (
	notLeader = Answer{"refused", "not the leader"}
	timedOut  = Answer{"unknown", "no result in time"}
)

// A Replica is a node's own copy of the data.
type Replica struct {
	Applied int               `json:"applied"`
	Values  map[string]string `json:"values"`
}

// A ReadIndex is an index whose state a read may return. It is valid only if the leader has confirmed it.
type ReadIndex struct {
	Position    int  `json:"position"`
	IsConfirmed bool `json:"isConfirmed"`
}

func (n *Node) clientRoutes() http.Handler {
	routes := http.NewServeMux()
	routes.Handle("/command", handle(n.onCommand))
	routes.Handle("/replica", handle(n.onReplica))
	return routes
}

func (n *Node) onReplica(struct{}) Replica {
	n.Lock()
	defer n.Unlock()
	return Replica{n.commitIndex, maps.Clone(n.values)}
}

func (n *Node) onCommand(command Command) Answer {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	switch {
	case command.Op != "read" || n.design.reads == "log":
		return n.throughLog(ctx, command)
	case n.design.reads == "read-index":
		return n.readAt(ctx, n.onReadIndex(struct{}{}), command.Key)
	default:
		return n.readAtFollower(ctx, command.Key)
	}
}

func (n *Node) throughLog(ctx context.Context, command Command) Answer {
	done := make(chan result, 1)
	n.Lock()
	if !n.leads() {
		n.Unlock()
		return notLeader
	}
	term := n.term
	n.waiting[n.propose(command)] = done
	n.Unlock()

	select {
	case applied := <-done:
		if applied.term != term {
			return notLeader
		}
		return Answer{"ok", applied.value}
	case <-ctx.Done():
		return timedOut
	}
}

// readAtFollower keeps the reads away from the leader, which only tells its followers the read index.
func (n *Node) readAtFollower(ctx context.Context, key string) Answer {
	n.Lock()
	leader := n.leader
	n.Unlock()
	if leader == n.name {
		return Answer{"refused", "read at a follower"}
	}
	var index ReadIndex
	for _, p := range n.peers {
		if p.name == leader && p.call("/read-index", struct{}{}, &index) != nil {
			return Answer{"refused", "the leader does not answer"}
		}
	}
	return n.readAt(ctx, index, key)
}

func (n *Node) readAt(ctx context.Context, index ReadIndex, key string) Answer {
	if !index.IsConfirmed {
		return Answer{"refused", "no leader has confirmed the read"}
	}
	n.Lock()
	defer n.Unlock()
	if !n.await(ctx, func() bool { return n.commitIndex >= index.Position }) {
		return timedOut
	}
	return Answer{"ok", n.values[key]}
}

// onReadIndex returns the commit index, once a majority has confirmed that this node still leads (the paper's §8).
func (n *Node) onReadIndex(struct{}) ReadIndex {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	n.Lock()
	defer n.Unlock()
	term := n.term
	isDeposed := func() bool { return !n.leads() || n.term != term }
	if isDeposed() {
		return ReadIndex{}
	}

	// A leader knows all committed entries only once it has committed one of its own.
	if n.lastTerm() != term {
		n.propose(Command{})
	}
	knowsCommits := func() bool { return isDeposed() || n.termAt(n.commitIndex) == term }
	if !n.await(ctx, knowsCommits) || isDeposed() {
		return ReadIndex{}
	}

	index := n.commitIndex
	askedAt := time.Now()
	n.sendToAll()
	hasConfirmed := func(p *Peer) bool { return p.confirmed.After(askedAt) }
	hasResult := n.await(ctx, func() bool { return isDeposed() || n.hasMajority(hasConfirmed) })
	return ReadIndex{index, hasResult && !isDeposed()}
}
