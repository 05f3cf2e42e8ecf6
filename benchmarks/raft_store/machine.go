package main

import (
	"encoding/json"
	"io"
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

// A command is a client's request, and an entry of the log.
type command struct {
	Op       string
	Key      string
	Value    json.RawMessage
	Expected json.RawMessage
	Element  int64
}

func (c command) isRead() bool {
	return c.Op == "read" || c.Op == "list" || c.Op == "elements"
}

type state struct {
	Values map[string]json.RawMessage
	Lists  map[string][]int64
	Set    map[int64]bool
}

func emptyState() state {
	return state{map[string]json.RawMessage{}, map[string][]int64{}, map[int64]bool{}}
}

// A machine is the replicated state machine.
type machine struct {
	sync.Mutex
	state
	self    raft.ServerID
	removed chan struct{}
}

func (m *machine) Apply(entry *raft.Log) any {
	var c command
	must(json.Unmarshal(entry.Data, &c))
	return m.run(c)
}

func (m *machine) run(c command) any {
	m.Lock()
	defer m.Unlock()
	switch c.Op {
	case "read":
		return m.Values[c.Key]
	case "write":
		m.Values[c.Key] = c.Value
	case "delete":
		delete(m.Values, c.Key)
	case "cas":
		found, isThere := m.Values[c.Key]
		if !isThere {
			found = json.RawMessage("null")
		}
		if string(found) != string(c.Expected) {
			return false
		}
		m.Values[c.Key] = c.Value
		return true
	case "append":
		m.Lists[c.Key] = append(m.Lists[c.Key], c.Element)
	case "list":
		return slices.Clone(m.Lists[c.Key])
	case "add":
		m.Set[c.Element] = true
	case "remove":
		delete(m.Set, c.Element)
	case "elements":
		elements := make([]int64, 0, len(m.Set))
		for element := range m.Set {
			elements = append(elements, element)
		}
		return elements
	}
	return nil
}

func (m *machine) StoreConfiguration(_ uint64, members raft.Configuration) {
	isSelf := func(it raft.Server) bool { return it.ID == m.self }
	if bug == replaysRemoval && !slices.ContainsFunc(members.Servers, isSelf) {
		select {
		case m.removed <- struct{}{}:
		default:
		}
	}
}

func (m *machine) encoded() []byte {
	m.Lock()
	defer m.Unlock()
	data, err := json.Marshal(m.state)
	must(err)
	return data
}

func (m *machine) Snapshot() (raft.FSMSnapshot, error) {
	if bug == lateSnapshot {
		return snapshot(m.encoded), nil
	}
	data := m.encoded()
	return snapshot(func() []byte { return data }), nil
}

func (m *machine) Restore(from io.ReadCloser) error {
	m.Lock()
	defer m.Unlock()
	restored := emptyState()
	if bug == restoreMerges {
		restored = m.state
	}
	err := json.NewDecoder(from).Decode(&restored)
	if err == nil {
		m.state = restored
	}
	return err
}

type snapshot func() []byte

// Persist leaves it to the library to close or cancel the sink.
func (s snapshot) Persist(sink raft.SnapshotSink) error {
	_, err := sink.Write(s())
	return err
}

func (snapshot) Release() {}
