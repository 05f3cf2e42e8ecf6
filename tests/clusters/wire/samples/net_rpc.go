// Writes net_rpc.requests and net_rpc.replies with Go's own library: go run net_rpc.go
package main

import (
	"encoding/gob"
	"errors"
	"io"
	"net"
	"net/rpc"
	"os"
	"time"
)

type Header struct{ Term uint64 }
type Inner struct{ Pair [2]int }
type Put struct {
	Key   string
	Value any
	Tags  map[string]float64
	At    time.Time
}
type Entry struct {
	Command any
	Term    int
}
type Args struct {
	Header
	PrevLogIndex, PrevLogTerm, LeaderCommit int
	Entries                                 []Entry
}
type Reply struct {
	Term    uint64
	Success bool
}
type Raft struct{}

func (Raft) AppendEntries(args Args, reply *Reply) error {
	if args.Term == 9 {
		return errors.New("stopped")
	}
	*reply = Reply{args.Term, len(args.Entries) > 0}
	return nil
}

type copied struct {
	io.Reader
	io.Writer
	io.Closer
}

func main() {
	gob.Register(Put{})
	gob.Register(Inner{})
	rpc.Register(Raft{})
	near, far := net.Pipe()
	go rpc.ServeConn(far)
	requests, _ := os.Create("net_rpc.requests")
	replies, _ := os.Create("net_rpc.replies")
	client := rpc.NewClient(copied{io.TeeReader(near, replies), io.MultiWriter(requests, near), near})

	put := Put{"x", Inner{[2]int{-300, 0}}, map[string]float64{"a": 1.5}, time.Unix(1, 0).UTC()}
	for _, args := range []Args{
		{Header{1}, -1, -1, -1, nil},
		{Header{1 << 40}, 0, 0, 0, []Entry{{put, 1}, {nil, 2}, {7, 2}, {put, 3}}},
		{Header{9}, 4, 3, 2, nil},
	} {
		client.Call("Raft.AppendEntries", args, &Reply{})
	}
}
