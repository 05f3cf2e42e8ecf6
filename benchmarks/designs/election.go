package main

import "time"

type VoteRequest struct {
	Term         int    `json:"term"`
	CandidateID  string `json:"candidateId"`
	LastLogIndex int    `json:"lastLogIndex"`
	LastLogTerm  int    `json:"lastLogTerm"`
}

type VoteReply struct {
	Term        int  `json:"term"`
	VoteGranted bool `json:"voteGranted"`
}

func (n *Node) campaign() {
	n.leader = ""
	switch n.design.preVote {
	case "off":
		n.stand()
	case "current-term":
		n.poll("/pre-vote", n.term, n.stand)
	default:
		n.poll("/pre-vote", n.term+1, n.stand)
	}
}

func (n *Node) stand() {
	n.term++
	n.votedFor = n.name
	n.save()
	n.poll("/vote", n.term, n.becomeLeader)
}

// poll asks all peers for their votes or pre-votes, and calls onMajority if it gets enough in time.
func (n *Node) poll(path string, term int, onMajority func()) {
	n.postponeElection()
	n.ballot++
	ballot := n.ballot
	request := VoteRequest{term, n.name, n.lastIndex(), n.lastTerm()}
	votes := 1
	for _, p := range n.peers {
		go func() {
			var reply VoteReply
			if p.call(path, request, &reply) != nil {
				return
			}
			n.Lock()
			defer n.Unlock()
			repeatsProposedTerm := n.design.preVote == "next-term" && reply.VoteGranted
			if !repeatsProposedTerm {
				n.observe(reply.Term)
			}
			if reply.VoteGranted && n.ballot == ballot {
				votes++
				if n.isMajority(votes) {
					n.ballot++
					onMajority()
				}
			}
		}()
	}
}

func (n *Node) isUpToDate(request VoteRequest) bool {
	if request.LastLogTerm != n.lastTerm() {
		return request.LastLogTerm > n.lastTerm()
	}
	return request.LastLogIndex >= n.lastIndex()
}

func (n *Node) onPreVote(request VoteRequest) VoteReply {
	n.Lock()
	defer n.Unlock()
	trustsLeader := n.leads() || time.Since(n.heardLeader) < electionTimeout
	if trustsLeader || !n.isUpToDate(request) || request.Term < n.term {
		return VoteReply{n.term, false}
	}
	if n.design.preVote == "next-term" {
		return VoteReply{request.Term, request.Term > n.term}
	}
	return VoteReply{n.term, true}
}

func (n *Node) onVote(request VoteRequest) VoteReply {
	n.Lock()
	defer n.Unlock()
	n.observe(request.Term)
	mayVote := request.Term == n.term && (n.votedFor == "" || n.votedFor == request.CandidateID)
	if !mayVote || !n.isUpToDate(request) {
		return VoteReply{n.term, false}
	}
	n.votedFor = request.CandidateID
	n.save()
	n.postponeElection()
	return VoteReply{n.term, true}
}
