package main

import (
	"encoding/json"
	"os"

	"minikv/pb"
)

// State is what a node must still know after a restart. The log's first entry is a placeholder.
type State struct {
	term     int64
	votedFor string
	log      []*pb.Entry
	saved    int64 // So many entries of the log are in the file.
	file     *os.File
}

// A record is one change in the file. Its entries replace the log from the index From on.
type record struct {
	Term     int64
	VotedFor string
	From     int64
	Entries  []*pb.Entry
}

func (s *State) lastIndex() int64 { return int64(len(s.log)) - 1 }
func (s *State) lastTerm() int64  { return s.log[s.lastIndex()].Term }

func (s *State) truncate(from int64) {
	s.log = s.log[:from]
	s.saved = min(s.saved, from)
}

// save returns when the term, the vote and the log are on the disk.
func (s *State) save() {
	must(json.NewEncoder(s.file).Encode(record{s.term, s.votedFor, s.saved, s.log[s.saved:]}))
	must(s.file.Sync())
	s.saved = s.lastIndex() + 1
}

func loadState() State {
	file, err := os.OpenFile("raft.log", os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	must(err)
	directory, err := os.Open(".")
	must(err)
	defer directory.Close()
	must(directory.Sync())

	s := State{log: []*pb.Entry{{}}, file: file}
	decoder := json.NewDecoder(file)
	for {
		var change record
		if decoder.Decode(&change) != nil {
			break
		}
		s.term = change.Term
		s.votedFor = change.VotedFor
		s.log = append(s.log[:change.From], change.Entries...)
	}
	// A crash may have torn the last record, or left it unsynced.
	must(file.Truncate(decoder.InputOffset()))
	must(file.Sync())
	s.saved = s.lastIndex() + 1
	return s
}
