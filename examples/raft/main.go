// Minikv is a small key-value store on Raft, with one bug. The tutorial docs/database/raft.md finds it.
//
//	minikv NAME HTTP_ADDRESS RAFT_ADDRESS PEER_ADDRESS...
package main

import (
	"io"
	"log"
	"net"
	"net/http"
	"os"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"

	"minikv/pb"
)

// A result is the term of an applied entry, and the value of its key afterwards.
type result struct {
	term  int64
	value string
}

// Store is the state machine. Raft's mutex guards it too.
type Store struct {
	raft    *Raft
	values  map[string]string
	waiting map[int64]chan result
}

func (s *Store) apply(index int64, entry *pb.Entry) {
	if entry.Method == http.MethodPut {
		s.values[entry.Key] = entry.Value
	}
	if entry.Method == http.MethodPost {
		s.values[entry.Key] += entry.Value + "\n"
	}
	if done, ok := s.waiting[index]; ok {
		done <- result{entry.Term, s.values[entry.Key]}
		delete(s.waiting, index)
	}
}

// ServeHTTP handles GET /KEY, PUT /KEY?value=VALUE, and POST /KEY?value=VALUE, which appends a line.
// Reads go through the log too, so that none is stale.
func (s *Store) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	entry := &pb.Entry{Method: request.Method, Key: request.URL.Path[1:], Value: request.FormValue("value")}
	done := make(chan result, 1)
	s.raft.Lock()
	if !s.raft.isLeader {
		s.raft.Unlock()
		http.Error(w, "not the leader", http.StatusMisdirectedRequest)
		return
	}
	s.waiting[s.raft.propose(entry)] = done
	s.raft.Unlock()

	select {
	case applied := <-done:
		if applied.term != entry.Term {
			http.Error(w, "no longer the leader", http.StatusMisdirectedRequest)
			return
		}
		io.WriteString(w, applied.value)
	case <-request.Context().Done():
		w.WriteHeader(http.StatusGatewayTimeout)
	}
}

func dial(address string) *peer {
	retrySoon := grpc.ConnectParams{
		Backoff:           backoff.Config{BaseDelay: heartbeat, MaxDelay: heartbeat, Multiplier: 1},
		MinConnectTimeout: electionTimeout,
	}
	plainText := grpc.WithTransportCredentials(insecure.NewCredentials())
	connection, err := grpc.NewClient(address, plainText, grpc.WithConnectParams(retrySoon))
	must(err)
	return &peer{client: pb.NewRaftClient(connection), wake: make(chan struct{}, 1)}
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	if len(os.Args) < 5 {
		log.Fatal("usage: minikv NAME HTTP_ADDRESS RAFT_ADDRESS PEER_ADDRESS...")
	}
	raft := &Raft{name: os.Args[1], State: loadState()}
	store := &Store{raft, map[string]string{}, map[int64]chan result{}}
	raft.apply = store.apply
	for _, address := range os.Args[4:] {
		raft.peers = append(raft.peers, dial(address))
	}
	raft.postponeElection()

	listener, err := net.Listen("tcp", os.Args[3])
	must(err)
	server := grpc.NewServer()
	pb.RegisterRaftServer(server, raft)
	go func() { must(server.Serve(listener)) }()
	go raft.run()
	must(http.ListenAndServe(os.Args[2], store))
}
