package main

import (
	"encoding/json"
	"os"
)

const logFile = "raft.log"

// A Command is what a client has asked for. That of an empty entry has no Op.
type Command struct {
	Op    string `json:"op"`
	Key   string `json:"key"`
	Value string `json:"value"`
}

type Entry struct {
	Term    int     `json:"term"`
	Command Command `json:"command"`
}

// A Snapshot stands for all entries up to Index.
type Snapshot struct {
	Index  int
	Term   int
	Values map[string]string
}

// State is what a node must still know after a restart.
type State struct {
	term     int
	votedFor string
	snapshot Snapshot
	entries  []Entry // Those after the snapshot.
	saved    int     // The file has the log up to this index.
	file     *os.File
}

// A record is one change in the file. Its entries replace those after the index After.
// Only the file's first record has a snapshot.
type record struct {
	Term     int
	VotedFor string
	Snapshot *Snapshot `json:",omitempty"`
	After    int
	Entries  []Entry
}

func (s *State) lastIndex() int { return s.snapshot.Index + len(s.entries) }
func (s *State) lastTerm() int  { return s.termAt(s.lastIndex()) }

func (s *State) termAt(index int) int {
	if index == s.snapshot.Index {
		return s.snapshot.Term
	}
	return s.after(index - 1)[0].Term
}

func (s *State) after(index int) []Entry { return s.entries[index-s.snapshot.Index:] }

func (s *State) truncateAfter(index int) {
	s.entries = s.entries[:index-s.snapshot.Index]
	s.saved = min(s.saved, index)
}

// save returns when the term, the vote and the log are on the disk.
func (s *State) save() {
	must(json.NewEncoder(s.file).Encode(record{s.term, s.votedFor, nil, s.saved, s.after(s.saved)}))
	must(s.file.Sync())
	s.saved = s.lastIndex()
}

// saveSnapshot replaces the file in one step. It keeps the later entries if they continue the snapshot.
func (s *State) saveSnapshot(snapshot Snapshot) {
	if snapshot.Index <= s.lastIndex() && s.termAt(snapshot.Index) == snapshot.Term {
		s.entries = s.after(snapshot.Index)
	} else {
		s.entries = nil
	}
	s.snapshot = snapshot

	file, err := os.OpenFile(logFile+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC|os.O_APPEND, 0o600)
	must(err)
	must(json.NewEncoder(file).Encode(record{s.term, s.votedFor, &snapshot, snapshot.Index, s.entries}))
	must(file.Sync())
	must(os.Rename(file.Name(), logFile))
	syncDirectory()
	must(s.file.Close())
	s.file = file
	s.saved = s.lastIndex()
}

func syncDirectory() {
	directory, err := os.Open(".")
	must(err)
	defer directory.Close()
	must(directory.Sync())
}

func loadState() State {
	file, err := os.OpenFile(logFile, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	must(err)
	syncDirectory()

	s := State{file: file}
	decoder := json.NewDecoder(file)
	for {
		var change record
		if decoder.Decode(&change) != nil {
			break
		}
		s.term = change.Term
		s.votedFor = change.VotedFor
		if change.Snapshot != nil {
			s.snapshot = *change.Snapshot
		}
		s.truncateAfter(change.After)
		s.entries = append(s.entries, change.Entries...)
	}
	// A crash may have torn the last record, or left it unsynced.
	must(file.Truncate(decoder.InputOffset()))
	must(file.Sync())
	s.saved = s.lastIndex()
	return s
}
