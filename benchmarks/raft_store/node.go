package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// No other node can be elected within this time after a majority has answered the leader.
const lease = electionTimeout / 3

// errRefused marks requests that had no effect. They get the status 503; after any other error the outcome is unknown.
var errRefused = errors.New("refused")

var peerClient = &http.Client{Timeout: requestTimeout, Transport: &http.Transport{MaxIdleConnsPerHost: 16}}

// A node answers requests. Followers forward them to the leader, which puts all of them into the log, reads too.
type node struct {
	raft    *raft.Raft
	machine *machine
	peers   map[raft.ServerID]peer

	appliedTerm atomic.Uint64 // the last term in which this node has applied an entry of its own
	leaseEndNs  atomic.Int64
}

func (n *node) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var c command
	var answer any
	body, err := io.ReadAll(r.Body)
	if err == nil {
		err = json.Unmarshal(body, &c)
	}
	if err == nil {
		answer, err = n.answer(c, body, r.URL.Path == "/forwarded")
	}
	switch {
	case err == nil:
		json.NewEncoder(w).Encode(answer)
	case errors.Is(err, errRefused):
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	default:
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}

func (n *node) answer(c command, body []byte, isForwarded bool) (any, error) {
	leads := n.raft.State() == raft.Leader
	switch {
	case c.Op == "leads":
		return leads, nil
	case c.Op == "voters":
		return n.voters(), nil
	case c.isRead() && n.mayReadLocally(leads):
		return n.machine.run(c), nil
	case !leads && !isForwarded:
		return n.forward(body)
	case c.Op == "leave":
		return nil, n.raft.RemoveServer(raft.ServerID(c.Key), 0, requestTimeout).Error()
	case c.Op == "join":
		joining := n.peers[raft.ServerID(c.Key)]
		return nil, n.raft.AddNonvoter(joining.ID, joining.Address, 0, requestTimeout).Error()
	case c.Op == "promote":
		joining := n.peers[raft.ServerID(c.Key)]
		return nil, n.raft.AddVoter(joining.ID, joining.Address, 0, requestTimeout).Error()
	}
	return n.apply(body)
}

func (n *node) voters() []raft.ServerID {
	voters := []raft.ServerID{}
	for _, server := range n.raft.GetConfiguration().Configuration().Servers {
		if server.Suffrage == raft.Voter {
			voters = append(voters, server.ID)
		}
	}
	return voters
}

func (n *node) mayReadLocally(leads bool) bool {
	switch bug {
	case unverifiedReads:
		return leads && n.appliedTerm.Load() == n.raft.CurrentTerm()
	case noBarrier:
		return leads && n.raft.VerifyLeader().Error() == nil
	case wallClockLease:
		return time.Now().UnixNano() < n.leaseEndNs.Load()
	}
	return false
}

func (n *node) apply(body []byte) (any, error) {
	term, leaseEndNs := n.raft.CurrentTerm(), time.Now().Add(lease).UnixNano()
	applied := n.raft.Apply(body, requestTimeout)
	switch err := applied.Error(); {
	case err == raft.ErrNotLeader, err == raft.ErrEnqueueTimeout, err == raft.ErrLeadershipLost && bug == lostIsRefused:
		return nil, fmt.Errorf("%w: %v", errRefused, err)
	case err != nil:
		return nil, err
	}
	n.appliedTerm.Store(term)
	if leaseEndNs > n.leaseEndNs.Load() { // answers come in any order
		n.leaseEndNs.Store(leaseEndNs)
	}
	return applied.Response(), nil
}

func (n *node) forward(body []byte) (any, error) {
	_, leader := n.raft.LeaderWithID()
	if leader == "" {
		return nil, fmt.Errorf("%w: no leader", errRefused)
	}
	post := func() (*http.Response, error) {
		return peerClient.Post("http://"+n.peers[leader].http+"/forwarded", "application/json", bytes.NewReader(body))
	}
	reply, err := post()
	if failed := (*net.OpError)(nil); errors.As(err, &failed) && failed.Op == "dial" {
		return nil, fmt.Errorf("%w: %v", errRefused, err)
	}
	isRepeated := err != nil && bug == forwardsTwice
	if isRepeated {
		reply, err = post()
	}
	if err != nil {
		return nil, err
	}
	defer reply.Body.Close()
	answer, err := io.ReadAll(reply.Body)
	switch {
	case err != nil:
		return nil, err
	case reply.StatusCode == http.StatusServiceUnavailable && !isRepeated:
		return nil, fmt.Errorf("%w by the leader", errRefused)
	case reply.StatusCode != http.StatusOK:
		return nil, errors.New(string(bytes.TrimSpace(answer)))
	}
	return json.RawMessage(answer), nil
}
