// A key-value store on hashicorp/raft, with bugs that a flag turns on. It keeps its files in the working directory.
package main

import (
	"errors"
	"flag"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	boltdb "github.com/hashicorp/raft-boltdb/v2"
)

const (
	electionTimeout = 300 * time.Millisecond
	requestTimeout  = time.Second
)

type peer struct {
	raft.Server
	http string
}

var trailingLogs = flag.Uint64("trailing-logs", 50, "how many entries a snapshot leaves in the log")

func main() {
	name := flag.String("name", "", "this node")
	listenRaft := flag.String("raft", "", "the address to listen on for Raft")
	listenHTTP := flag.String("http", "", "the address to listen on for requests")
	joins := flag.Bool("join", false, "wait to be added to a cluster")
	flag.StringVar(&bug, "bug", "", "one of:"+strings.Join(bugs, " "))
	flag.Parse()
	if !slices.Contains(bugs, bug) {
		log.Fatalf("no bug %q; expected one of:%s", bug, strings.Join(bugs, " "))
	}
	n := &node{peers: map[raft.ServerID]peer{}}
	n.machine = &machine{state: emptyState(), self: raft.ServerID(*name), removed: make(chan struct{}, 1)}
	var all []raft.Server
	for _, argument := range flag.Args() { // NAME,RAFT,HTTP of every node
		parts := strings.Split(argument, ",")
		server := raft.Server{ID: raft.ServerID(parts[0]), Address: raft.ServerAddress(parts[1])}
		n.peers[server.ID], all = peer{server, parts[2]}, append(all, server)
	}
	n.start(*listenRaft, all, *joins)
	go func() {
		<-n.machine.removed
		log.Print("this node was removed, and stops")
		n.raft.Shutdown()
	}()
	log.Fatal(http.ListenAndServe(*listenHTTP, n))
}

func (n *node) start(listen string, all []raft.Server, joins bool) {
	config := raft.DefaultConfig()
	config.LocalID, config.LogLevel = n.machine.self, "INFO"
	config.HeartbeatTimeout, config.ElectionTimeout = electionTimeout, electionTimeout
	config.LeaderLeaseTimeout = electionTimeout
	// Snapshots are frequent and the log is short, so that a run of seconds has what takes hours in production.
	config.SnapshotInterval, config.SnapshotThreshold, config.TrailingLogs = 250*time.Millisecond, 100, *trailingLogs

	store, err := boltdb.New(boltdb.Options{Path: "raft.db", NoSync: bug == noSync})
	must(err)
	snapshots, err := raft.NewFileSnapshotStore(".", 2, os.Stderr)
	must(err)
	syncDirectory() // neither of the two syncs its own name
	advertised, err := net.ResolveTCPAddr("tcp", string(n.peers[config.LocalID].Address))
	must(err)
	hasState, err := raft.HasExistingState(store, store, snapshots)
	must(err)
	founders, isNew := all, !hasState && !joins

	var transport *raft.NetworkTransport
	if bug == seedsAgain {
		listener, err := net.Listen("tcp", listen)
		must(err)
		layer := &clusterLayer{Listener: listener, advertised: advertised}
		if isNew && all[0].ID == config.LocalID {
			founders = all[:1]
			layer.found()
		} else if isNew {
			isNew = false
			go n.askToJoin(all[0].ID)
		}
		transport = raft.NewNetworkTransport(layer, 3, requestTimeout, os.Stderr)
	} else {
		transport, err = raft.NewTCPTransport(listen, advertised, 3, requestTimeout, os.Stderr)
		must(err)
	}
	if isNew {
		must(raft.BootstrapCluster(config, store, store, snapshots, transport, raft.Configuration{Servers: founders}))
	}
	n.raft, err = raft.NewRaft(config, n.machine, store, store, snapshots, transport)
	must(err)
}

func (n *node) askToJoin(founder raft.ServerID) {
	request := fmt.Sprintf(`{"op": "promote", "key": %q}`, n.machine.self)
	for ; ; time.Sleep(electionTimeout / 3) {
		if reply, err := peerClient.Post("http://"+n.peers[founder].http, "", strings.NewReader(request)); err == nil {
			if reply.Body.Close(); reply.StatusCode == http.StatusOK {
				return
			}
		}
	}
}

func syncDirectory() {
	directory, err := os.Open(".")
	must(err)
	must(errors.Join(directory.Sync(), directory.Close()))
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
