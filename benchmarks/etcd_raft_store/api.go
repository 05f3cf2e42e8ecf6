package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"go.etcd.io/raft/v3"
)

const requestTimeout = time.Second

// errRefused marks a request that had no effect, and never will. After any other error its outcome is unknown.
var errRefused = errors.New("refused")

// ServeHTTP answers a client, at any node. The library forwards proposals and reads to the leader.
func (n *Node) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	var command Command
	if err := json.NewDecoder(request.Body).Decode(&command); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	// An ID must differ from those of other nodes, and from those before a restart.
	command.ID = fmt.Sprintf("%016x", rand.Uint64())
	command.TimeMs = time.Now().UnixMilli()

	ctx, cancel := context.WithTimeout(request.Context(), requestTimeout)
	defer cancel()
	reply, err := n.answer(ctx, command)
	switch {
	case errors.Is(err, errRefused):
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	case err != nil:
		http.Error(w, err.Error(), http.StatusGatewayTimeout)
	default:
		w.Write(checked(json.Marshal(reply)))
	}
}

func (n *Node) answer(ctx context.Context, command Command) (any, error) {
	switch command.Op {
	case "leads":
		return n.raft.Status().RaftState == raft.StateLeader, nil
	case "state":
		return n.state(), nil
	}
	if n.raft.Status().Lead == raft.None {
		return nil, fmt.Errorf("%w: no leader", errRefused)
	}
	switch command.Op {
	case "read", "list", "elements":
		return n.read(ctx, command)
	case "write", "cas", "delete", "append", "add", "remove":
		return n.propose(ctx, command)
	}
	return nil, fmt.Errorf("%w: unknown operation %q", errRefused, command.Op)
}

// state returns the applied index and the data of the same moment, without asking another node.
func (n *Node) state() any {
	n.mutex.Lock()
	defer n.mutex.Unlock()
	return map[string]any{"applied": n.applied, "data": json.RawMessage(checked(json.Marshal(n.machine)))}
}

// propose returns once this node has applied the command.
func (n *Node) propose(ctx context.Context, command Command) (any, error) {
	return n.waiters.wait(ctx, command.ID, func() error {
		return n.raft.Propose(ctx, checked(json.Marshal(command)))
	})
}

// read waits until this node has applied all that was committed when the read began.
func (n *Node) read(ctx context.Context, command Command) (any, error) {
	_, err := n.waiters.wait(ctx, command.ID, func() error {
		return n.raft.ReadIndex(ctx, []byte(command.ID))
	})
	if err != nil {
		return nil, err
	}
	n.mutex.Lock()
	defer n.mutex.Unlock()
	return n.machine.query(command), nil
}

// Waiters holds a channel for each open request, by its ID.
type Waiters struct {
	channels sync.Map
}

// wait calls begin, and returns the reply that wake gets for this ID.
func (w *Waiters) wait(ctx context.Context, id string, begin func() error) (any, error) {
	replies := make(chan any, 1)
	w.channels.Store(id, replies)
	defer w.channels.Delete(id)
	if err := begin(); err != nil {
		return nil, err
	}
	select {
	case reply := <-replies:
		return reply, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (w *Waiters) wake(id string, reply any) {
	if replies, isWaiting := w.channels.LoadAndDelete(id); isWaiting {
		replies.(chan any) <- reply
	}
}
