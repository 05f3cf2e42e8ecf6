// A small key-value store on etcd-io/raft. The library has the protocol, and everything around it is here:
//
//	node.go       the loop that saves, sends and applies what the library hands out
//	disk.go       the write-ahead log and the snapshots
//	machine.go    the replicated data
//	transport.go  the messages between nodes
//	api.go        the requests of clients
package main

import (
	"flag"
	"log"
	"net/http"
)

var (
	id            = flag.Uint64("id", 0, "this node's position among the arguments, from 1")
	raftAddress   = flag.String("raft", "", "where to listen for other nodes")
	clientAddress = flag.String("http", "", "where to listen for clients")
	snapshotEvery = flag.Uint64("snapshot-every", 50, "how many entries are applied between two snapshots")
	keptEntries   = flag.Uint64("kept-entries", 30, "how many entries before a snapshot are kept for slow followers")
)

// The arguments are the Raft addresses of all nodes. The data is in the current directory.
func main() {
	flag.Parse()
	log.SetFlags(log.Lmicroseconds)
	node := startNode(*id, flag.Args())
	go func() { must(http.ListenAndServe(*raftAddress, node.transport)) }()
	go func() { must(http.ListenAndServe(*clientAddress, node)) }()
	node.run()
}

// must ends the process after an error, since nobody knows what a failed write has left on the disk.
func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func checked[T any](value T, err error) T {
	must(err)
	return value
}
