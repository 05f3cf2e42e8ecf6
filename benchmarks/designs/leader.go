package main

import (
	"slices"
	"time"
)

const (
	// A concurrent leader has at most this many calls under way to one peer.
	maxCalls = 4
	// With -first-entry=after-heartbeat, the empty entry follows this long after the election.
	firstEntryDelay = 5 * time.Millisecond
)

// Progress is what a leader knows of one follower. It begins anew in each term.
type Progress struct {
	nextIndex  int
	matchIndex int
	calls      int       // How many are under way.
	isDue      bool      // Whether there is something to send before the next heartbeat.
	sentAt     time.Time // When the latest call began.
	confirmed  time.Time // When the latest call began that the follower has answered in this term.
	heard      time.Time // When the latest answer came, or the term began.
}

func (n *Node) becomeLeader() {
	n.leader = n.name
	for _, p := range n.peers {
		p.Progress = Progress{nextIndex: n.lastIndex() + 1, heard: time.Now()}
	}
	switch n.design.firstEntry {
	case "at-once":
		n.propose(Command{})
	case "after-heartbeat":
		term := n.term
		time.AfterFunc(firstEntryDelay, func() {
			n.Lock()
			defer n.Unlock()
			if n.leads() && n.term == term {
				n.propose(Command{})
			}
		})
	}
	n.lead()
}

// lead sends the heartbeats that are due, and checks the quorum.
func (n *Node) lead() {
	isHeard := func(p *Peer) bool { return time.Since(p.heard) < 2*electionTimeout }
	if n.design.checkQuorum && !n.hasMajority(isHeard) {
		n.stepDown()
		return
	}
	for _, p := range n.peers {
		if time.Since(p.sentAt) >= heartbeat {
			n.send(p)
		}
	}
}

// propose appends an entry to the leader's log, and returns its index.
func (n *Node) propose(command Command) int {
	n.entries = append(n.entries, Entry{n.term, command})
	n.save()
	n.sendToAll()
	return n.lastIndex()
}

func (n *Node) sendToAll() {
	for _, p := range n.peers {
		p.isDue = true
		n.send(p)
	}
}

// send begins a call to a follower, unless too many are under way.
func (n *Node) send(p *Peer) {
	if p.calls == maxCalls || p.calls == 1 && n.design.sending == "serial" {
		return
	}
	p.calls++
	p.isDue = false
	p.sentAt = time.Now()

	if p.nextIndex <= n.snapshot.Index {
		request := SnapshotRequest{n.term, n.name, n.snapshot.Index, n.snapshot.Term, n.snapshot.Values}
		go n.replicate(p, "/snapshot", request, n.term, n.snapshot.Index, p.sentAt)
		return
	}
	previous := p.nextIndex - 1
	entries := n.after(previous)
	if n.design.batch > 0 {
		entries = entries[:min(len(entries), n.design.batch)]
	}
	request := AppendRequest{n.term, n.name, previous, n.termAt(previous), slices.Clone(entries), n.commitIndex}
	go n.replicate(p, "/append", request, n.term, previous+len(entries), p.sentAt)
}

// replicate makes one call, whose success means that the follower has the log up to lastIndex.
func (n *Node) replicate(p *Peer, path string, request any, term, lastIndex int, sentAt time.Time) {
	var reply AppendReply
	err := p.call(path, request, &reply)
	n.Lock()
	defer n.Unlock()
	n.observe(reply.Term)
	if !n.leads() || n.term != term {
		return
	}
	p.calls--
	if err != nil {
		return
	}

	p.heard = time.Now()
	if sentAt.After(p.confirmed) {
		p.confirmed = sentAt
	}
	if reply.Success {
		p.matchIndex = max(p.matchIndex, lastIndex)
		p.nextIndex = max(p.nextIndex, lastIndex+1)
		n.countReplicas(lastIndex)
	} else {
		p.nextIndex = max(p.matchIndex+1, min(p.nextIndex, reply.RetryFrom))
	}
	n.changed.Broadcast()
	if p.isDue || p.calls == 0 && (p.nextIndex <= n.lastIndex() || !reply.Success) {
		n.send(p)
	}
}

func (n *Node) countReplicas(index int) {
	hasEntry := func(p *Peer) bool { return p.matchIndex >= index }
	if index > n.commitIndex && n.hasMajority(hasEntry) && n.termAt(index) == n.term {
		n.commit(index)
	}
}
