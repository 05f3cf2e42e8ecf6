package main

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"
)

// Command is a client's request. The node that receives it adds the ID and the time, so all replicas see the same.
type Command struct {
	Op       string          `json:"op"`
	Key      string          `json:"key,omitempty"`
	Expected json.RawMessage `json:"expected,omitempty"`
	Value    json.RawMessage `json:"value,omitempty"`
	Element  int64           `json:"element,omitempty"`
	ID       string          `json:"id"`
	TimeMs   int64           `json:"time_ms"`
}

// Register is a value, with the revision and the time of its last change.
type Register struct {
	Value      json.RawMessage `json:"value"`
	Revision   uint64          `json:"revision"`
	ModifiedMs int64           `json:"modified_ms"`
}

// Machine is the replicated data. It depends on nothing but the commands and their order.
type Machine struct {
	Revision  uint64              `json:"revision"`
	Registers map[string]Register `json:"registers"`
	Lists     map[string][]int64  `json:"lists"`
	Set       map[int64]bool      `json:"set"`
}

func newMachine() *Machine {
	return &Machine{Registers: map[string]Register{}, Lists: map[string][]int64{}, Set: map[int64]bool{}}
}

// apply returns the reply to the client.
func (m *Machine) apply(command Command) any {
	m.Revision++
	switch command.Op {
	case "write":
		m.write(command)
	case "cas":
		if !bytes.Equal(m.value(command.Key), command.Expected) {
			return false
		}
		m.write(command)
	case "delete":
		delete(m.Registers, command.Key)
	case "append":
		m.Lists[command.Key] = append(m.Lists[command.Key], command.Element)
	case "add":
		m.Set[command.Element] = true
	case "remove":
		delete(m.Set, command.Element)
	}
	return true
}

func (m *Machine) write(command Command) {
	// A snapshot turns a missing value into null, so it must be null without a snapshot too.
	if command.Value == nil {
		command.Value = json.RawMessage("null")
	}
	m.Registers[command.Key] = Register{command.Value, m.Revision, command.TimeMs}
}

func (m *Machine) value(key string) json.RawMessage {
	if register, exists := m.Registers[key]; exists {
		return register.Value
	}
	return json.RawMessage("null")
}

// query returns a copy, which later commands do not change.
func (m *Machine) query(command Command) any {
	switch command.Op {
	case "list":
		return append([]int64{}, m.Lists[command.Key]...)
	case "elements":
		return slices.AppendSeq([]int64{}, maps.Keys(m.Set))
	default:
		return m.value(command.Key)
	}
}

// encode returns the data of a snapshot.
func (m *Machine) encode() []byte {
	return checked(json.Marshal(m))
}

// restore replaces all data by that of a snapshot.
func (m *Machine) restore(data []byte) {
	*m = *newMachine()
	must(json.Unmarshal(data, m))
}
