package main

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

const (
	queueLength = 64
	sendTimeout = time.Second
)

// Transport sends each message as protobuf in the body of a POST. A reply is a message of its own.
// It never sends a message twice, since a forwarded proposal would then be applied twice.
type Transport struct {
	raft   raft.Node
	client http.Client
	queues map[uint64]chan raftpb.Message
}

func startTransport(node raft.Node, ownID uint64, addresses []string) *Transport {
	t := &Transport{
		raft:   node,
		client: http.Client{Timeout: sendTimeout, Transport: &http.Transport{}},
		queues: map[uint64]chan raftpb.Message{},
	}
	for position, address := range addresses {
		if peer := uint64(position + 1); peer != ownID {
			t.queues[peer] = make(chan raftpb.Message, queueLength)
			go t.deliver(t.queues[peer], "http://"+address+"/raft")
		}
	}
	return t
}

// send never waits for a peer, so that a slow one does not stop this node.
func (t *Transport) send(messages []raftpb.Message) {
	for _, message := range messages {
		select {
		case t.queues[message.To] <- message:
		default:
			t.reportFailure(message)
		}
	}
}

func (t *Transport) deliver(queue <-chan raftpb.Message, url string) {
	var waiting []raftpb.Message
	for {
		for len(waiting) == 0 || (len(queue) > 0 && len(waiting) < queueLength) {
			waiting = append(waiting, <-queue)
		}
		message := waiting[0]
		waiting = waiting[1:]
		if isOutdated(message, waiting) {
			continue
		}
		if !t.post(url, message) {
			t.reportFailure(message)
		} else if message.Type == raftpb.MsgSnap {
			t.raft.ReportSnapshot(message.To, raft.SnapshotFinish)
		}
	}
}

// isOutdated reports whether a later message says all that this one does.
// Leaving those out keeps a slow link from filling up with heartbeats.
func isOutdated(message raftpb.Message, later []raftpb.Message) bool {
	switch message.Type {
	case raftpb.MsgHeartbeat, raftpb.MsgHeartbeatResp, raftpb.MsgApp, raftpb.MsgAppResp:
		return len(message.Entries) == 0 && !message.Reject && slices.ContainsFunc(later, func(other raftpb.Message) bool {
			return other.Type == message.Type && other.Term == message.Term && other.Index >= message.Index && !other.Reject
		})
	}
	return false
}

func (t *Transport) post(url string, message raftpb.Message) bool {
	response, err := t.client.Post(url, "application/protobuf", bytes.NewReader(checked(message.Marshal())))
	if err != nil {
		return false
	}
	response.Body.Close()
	return response.StatusCode == http.StatusNoContent
}

func (t *Transport) reportFailure(message raftpb.Message) {
	t.raft.ReportUnreachable(message.To)
	// A leader sends a follower no entries until it knows what became of the snapshot.
	if message.Type == raftpb.MsgSnap {
		t.raft.ReportSnapshot(message.To, raft.SnapshotFailure)
	}
}

// ServeHTTP receives one message.
func (t *Transport) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	var message raftpb.Message
	body, err := io.ReadAll(request.Body)
	if err != nil || message.Unmarshal(body) != nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}

	// The library takes a proposal only while it knows a leader. The votes behind it must not wait for that.
	timeout := sendTimeout
	if message.Type == raftpb.MsgProp {
		timeout = tick
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	if t.raft.Step(ctx, message) != nil {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}
