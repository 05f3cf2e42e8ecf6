package main

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"minikv/pb"
)

const (
	heartbeat       = 50 * time.Millisecond
	electionTimeout = 300 * time.Millisecond
	maxBatch        = 256
)

// A peer is another node, and what the leader knows of its log.
type peer struct {
	client     pb.RaftClient
	nextIndex  int64
	matchIndex int64
	wake       chan struct{}
}

// Raft is one node. The mutex guards all fields, also those of the peers.
type Raft struct {
	pb.UnimplementedRaftServer
	sync.Mutex
	State
	name        string
	peers       []*peer
	isLeader    bool
	commitIndex int64
	electionDue time.Time
	apply       func(index int64, entry *pb.Entry)
}

func (r *Raft) run() {
	for _, p := range r.peers {
		go r.replicate(p)
	}
	for range time.Tick(10 * time.Millisecond) {
		r.Lock()
		if !r.isLeader && time.Now().After(r.electionDue) {
			r.startElection()
		}
		r.Unlock()
	}
}

func (r *Raft) isMajority(nodes int) bool {
	return nodes > (len(r.peers)+1)/2
}

func (r *Raft) postponeElection() {
	r.electionDue = time.Now().Add(electionTimeout + rand.N(electionTimeout))
}

// observe makes the node a follower if a message has a later term.
func (r *Raft) observe(term int64) {
	if term > r.term {
		r.term = term
		r.votedFor = ""
		r.isLeader = false
		r.save()
	}
}

func (r *Raft) startElection() {
	r.term++
	r.votedFor = r.name
	r.save()
	r.postponeElection()

	request := &pb.VoteRequest{Term: r.term, CandidateId: r.name, LastLogIndex: r.lastIndex(), LastLogTerm: r.lastTerm()}
	votes := 1
	for _, p := range r.peers {
		go func() {
			ctx, cancel := context.WithTimeout(context.Background(), electionTimeout)
			defer cancel()
			reply, err := p.client.RequestVote(ctx, request)
			if err != nil {
				return
			}
			r.Lock()
			defer r.Unlock()
			r.observe(reply.Term)
			if reply.VoteGranted && r.term == request.Term {
				votes++
				if r.isMajority(votes) && !r.isLeader {
					r.becomeLeader()
				}
			}
		}()
	}
}

func (r *Raft) RequestVote(_ context.Context, request *pb.VoteRequest) (*pb.VoteReply, error) {
	r.Lock()
	defer r.Unlock()
	r.observe(request.Term)
	mayVote := request.Term == r.term && (r.votedFor == "" || r.votedFor == request.CandidateId)
	isUpToDate := request.LastLogTerm > r.lastTerm() ||
		request.LastLogTerm == r.lastTerm() && request.LastLogIndex >= r.lastIndex()
	if !mayVote || !isUpToDate {
		return &pb.VoteReply{Term: r.term}, nil
	}
	r.votedFor = request.CandidateId
	r.save()
	r.postponeElection()
	return &pb.VoteReply{Term: r.term, VoteGranted: true}, nil
}

func (r *Raft) becomeLeader() {
	r.isLeader = true
	for _, p := range r.peers {
		p.nextIndex = r.lastIndex() + 1
		p.matchIndex = 0
	}
	r.propose(&pb.Entry{})
}

// propose appends an entry to the leader's log, and returns its index.
func (r *Raft) propose(entry *pb.Entry) int64 {
	entry.Term = r.term
	r.log = append(r.log, entry)
	r.save()
	for _, p := range r.peers {
		select {
		case p.wake <- struct{}{}:
		default:
		}
	}
	return r.lastIndex()
}

// replicate sends entries and heartbeats to one peer, whenever this node leads.
func (r *Raft) replicate(p *peer) {
	for {
		select {
		case <-p.wake:
		case <-time.After(heartbeat):
		}
		if request := r.nextRequest(p); request != nil {
			ctx, cancel := context.WithTimeout(context.Background(), electionTimeout)
			if reply, err := p.client.AppendEntries(ctx, request); err == nil {
				r.handleReply(p, request, reply)
			}
			cancel()
		}
	}
}

func (r *Raft) nextRequest(p *peer) *pb.AppendRequest {
	r.Lock()
	defer r.Unlock()
	if !r.isLeader {
		return nil
	}
	return &pb.AppendRequest{
		Term:         r.term,
		PrevLogIndex: p.nextIndex - 1,
		PrevLogTerm:  r.log[p.nextIndex-1].Term,
		Entries:      slices.Clone(r.log[p.nextIndex:min(r.lastIndex()+1, p.nextIndex+maxBatch)]),
		LeaderCommit: r.commitIndex,
	}
}

func (r *Raft) handleReply(p *peer, request *pb.AppendRequest, reply *pb.AppendReply) {
	r.Lock()
	defer r.Unlock()
	r.observe(reply.Term)
	if r.term != request.Term {
		return
	}
	if !reply.Success {
		p.nextIndex = max(1, p.nextIndex-maxBatch/2)
		return
	}
	p.matchIndex = request.PrevLogIndex + int64(len(request.Entries))
	p.nextIndex = p.matchIndex + 1

	replicas := 1
	for _, other := range r.peers {
		if other.matchIndex >= p.matchIndex {
			replicas++
		}
	}
	if r.isMajority(replicas) && r.log[p.matchIndex].Term == r.term {
		r.commit(p.matchIndex)
	}
}

func (r *Raft) AppendEntries(_ context.Context, request *pb.AppendRequest) (*pb.AppendReply, error) {
	r.Lock()
	defer r.Unlock()
	r.observe(request.Term)
	if request.Term < r.term {
		return &pb.AppendReply{Term: r.term}, nil
	}
	r.postponeElection()
	index := request.PrevLogIndex
	if index > r.lastIndex() || r.log[index].Term != request.PrevLogTerm {
		return &pb.AppendReply{Term: r.term}, nil
	}

	for _, entry := range request.Entries {
		index++
		if index <= r.lastIndex() && r.log[index].Term != entry.Term {
			r.truncate(index)
		}
		if index > r.lastIndex() {
			r.log = append(r.log, entry)
		}
	}
	r.commit(min(request.LeaderCommit, index))
	return &pb.AppendReply{Term: r.term, Success: true}, nil
}

func (r *Raft) commit(index int64) {
	for r.commitIndex < index {
		r.commitIndex++
		r.apply(r.commitIndex, r.log[r.commitIndex])
	}
}
