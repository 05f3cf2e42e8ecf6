package main

import "time"

type AppendRequest struct {
	Term         int     `json:"term"`
	LeaderID     string  `json:"leaderId"`
	PrevLogIndex int     `json:"prevLogIndex"`
	PrevLogTerm  int     `json:"prevLogTerm"`
	Entries      []Entry `json:"entries"`
	LeaderCommit int     `json:"leaderCommit"`
}

type SnapshotRequest struct {
	Term              int               `json:"term"`
	LeaderID          string            `json:"leaderId"`
	LastIncludedIndex int               `json:"lastIncludedIndex"`
	LastIncludedTerm  int               `json:"lastIncludedTerm"`
	Values            map[string]string `json:"values"`
}

// An AppendReply answers both requests. A refusal says with which entry the leader should try again.
type AppendReply struct {
	Term      int  `json:"term"`
	Success   bool `json:"success"`
	RetryFrom int  `json:"retryFrom"`
}

// follow makes the node a follower of a caller, unless the caller's term is over.
func (n *Node) follow(leader string, term int) bool {
	n.observe(term)
	if term < n.term {
		return false
	}
	n.stepDown()
	n.leader = leader
	n.heardLeader = time.Now()
	n.postponeElection()
	return true
}

func (n *Node) onAppend(request AppendRequest) AppendReply {
	n.Lock()
	defer n.Unlock()
	if !n.follow(request.LeaderID, request.Term) {
		return AppendReply{Term: n.term}
	}
	index := request.PrevLogIndex
	if index > n.lastIndex() {
		return AppendReply{Term: n.term, RetryFrom: n.lastIndex() + 1}
	}
	// Committed entries match those of every later leader, also if only the snapshot has them.
	if index > n.commitIndex && n.termAt(index) != request.PrevLogTerm {
		return AppendReply{Term: n.term, RetryFrom: n.startOfTerm(index)}
	}

	for _, entry := range request.Entries {
		index++
		if index > n.commitIndex && index <= n.lastIndex() && n.termAt(index) != entry.Term {
			n.truncateAfter(index - 1)
		}
		if index > n.lastIndex() {
			n.entries = append(n.entries, entry)
		}
	}
	if n.saved < n.lastIndex() {
		n.save()
	}
	n.commit(min(request.LeaderCommit, index))
	return AppendReply{Term: n.term, Success: true}
}

// startOfTerm returns the first uncommitted index whose entry has the same term as this one.
func (n *Node) startOfTerm(index int) int {
	for index-1 > n.commitIndex && n.termAt(index-1) == n.termAt(index) {
		index--
	}
	return index
}

func (n *Node) onSnapshot(request SnapshotRequest) AppendReply {
	n.Lock()
	defer n.Unlock()
	if !n.follow(request.LeaderID, request.Term) {
		return AppendReply{Term: n.term}
	}
	if request.LastIncludedIndex > n.commitIndex {
		n.saveSnapshot(Snapshot{request.LastIncludedIndex, request.LastIncludedTerm, request.Values})
		n.restore()
	}
	return AppendReply{Term: n.term, Success: true}
}
