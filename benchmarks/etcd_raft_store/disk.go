package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"log"
	"os"
	"path/filepath"

	"go.etcd.io/raft/v3/raftpb"
)

const logName = "wal"

// Disk keeps a write-ahead log, whose first record names the snapshot that it follows.
// So a new snapshot counts only once the log has been replaced, and a crash leaves the old pair or the new one.
type Disk struct {
	log *os.File
}

// record is one line of the log.
type record struct {
	SnapshotIndex uint64 `json:",omitempty"`
	HardState     raftpb.HardState
	Entries       []raftpb.Entry
}

// Saved is what a node finds on its disk.
type Saved struct {
	Snapshot  raftpb.Snapshot
	HardState raftpb.HardState
	Entries   []raftpb.Entry
}

// openDisk reads the files. If there are none, it begins with the given snapshot.
func openDisk(first raftpb.Snapshot) (*Disk, Saved) {
	d := &Disk{}
	if _, err := os.Stat(logName); errors.Is(err, os.ErrNotExist) {
		d.saveSnapshot(first)
		d.replaceLog(first.Metadata.Index, raftpb.HardState{Term: first.Metadata.Term, Commit: first.Metadata.Index}, nil)
	}

	records := readLog()
	snapshotIndex := records[0].SnapshotIndex
	saved := Saved{Snapshot: readSnapshot(snapshotIndex)}
	for _, r := range records {
		saved.HardState = r.HardState
		if len(r.Entries) > 0 {
			// Later entries replace those at the same indices, and all after them.
			kept := r.Entries[0].Index - snapshotIndex - 1
			saved.Entries = append(saved.Entries[:kept], r.Entries...)
		}
	}

	// This drops a torn last record, and syncs what a killed process has only written.
	d.replaceLog(snapshotIndex, saved.HardState, saved.Entries)
	return d, saved
}

// readLog returns at least one record. Each was synced before the next, so a crash can tear only the last.
func readLog() []record {
	var records []record
	lines := bytes.Split(bytes.TrimSuffix(checked(os.ReadFile(logName)), []byte("\n")), []byte("\n"))
	for number, line := range lines {
		var r record
		if decodeLine(line, &r) {
			records = append(records, r)
		} else if number == 0 || number < len(lines)-1 {
			log.Fatalf("line %d of %s is damaged", number+1, logName)
		}
	}
	return records
}

func (d *Disk) append(hardState raftpb.HardState, entries []raftpb.Entry) {
	checked(d.log.Write(encodeLine(record{HardState: hardState, Entries: entries})))
	must(d.log.Sync())
}

// replaceLog begins a new log after a snapshot that is already saved.
func (d *Disk) replaceLog(snapshotIndex uint64, hardState raftpb.HardState, entries []raftpb.Entry) {
	if d.log != nil {
		must(d.log.Close())
	}
	writeAtomically(logName, encodeLine(record{snapshotIndex, hardState, entries}))
	d.log = checked(os.OpenFile(logName, os.O_WRONLY|os.O_APPEND, 0))
}

func snapshotName(index uint64) string {
	return fmt.Sprintf("snapshot-%012d", index)
}

func readSnapshot(index uint64) raftpb.Snapshot {
	var snapshot raftpb.Snapshot
	if !decodeLine(checked(os.ReadFile(snapshotName(index))), &snapshot) {
		log.Fatalf("%s is damaged", snapshotName(index))
	}
	return snapshot
}

func (d *Disk) saveSnapshot(snapshot raftpb.Snapshot) {
	writeAtomically(snapshotName(snapshot.Metadata.Index), encodeLine(snapshot))
}

func (d *Disk) removeOtherSnapshots(keptIndex uint64) {
	for _, name := range checked(filepath.Glob("snapshot-*")) {
		if name != snapshotName(keptIndex) {
			must(os.Remove(name))
		}
	}
}

// writeAtomically returns when the file would survive a power failure.
func writeAtomically(name string, content []byte) {
	file := checked(os.Create(name + ".tmp"))
	checked(file.Write(content))
	must(file.Sync())
	must(file.Close())
	must(os.Rename(file.Name(), name))

	directory := checked(os.Open("."))
	must(directory.Sync())
	must(directory.Close())
}

// encodeLine returns a checksum, a space, and the value as JSON.
func encodeLine(value any) []byte {
	text := checked(json.Marshal(value))
	return fmt.Appendf(nil, "%s %s\n", checksum(text), text)
}

// decodeLine reports whether the line is intact.
func decodeLine(line []byte, value any) bool {
	sum, text, _ := bytes.Cut(bytes.TrimSuffix(line, []byte("\n")), []byte(" "))
	return string(sum) == checksum(text) && json.Unmarshal(text, value) == nil
}

func checksum(text []byte) string {
	return fmt.Sprintf("%08x", crc32.ChecksumIEEE(text))
}
