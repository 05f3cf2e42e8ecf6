package main

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
)

// A Peer is another node.
type Peer struct {
	Progress
	name    string
	address string
	client  *http.Client
}

func newPeer(name, address string, design Design) *Peer {
	transport := &http.Transport{DisableKeepAlives: design.connections == "per-call", MaxIdleConnsPerHost: maxCalls}
	return &Peer{name: name, address: address, client: &http.Client{Transport: transport, Timeout: electionTimeout}}
}

func (p *Peer) call(path string, request, reply any) error {
	body, err := json.Marshal(request)
	must(err)
	response, err := p.client.Post("http://"+p.address+path, "application/json", bytes.NewReader(body))
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if body, err = io.ReadAll(response.Body); err != nil {
		return err
	}
	return json.Unmarshal(body, reply)
}

// handle serves a function whose request and reply are JSON.
func handle[Request, Reply any](function func(Request) Reply) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var request Request
		if err := json.NewDecoder(r.Body).Decode(&request); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		body, err := json.Marshal(function(request))
		must(err)
		w.Header().Set("Content-Type", "application/json")
		w.Write(body)
	}
}
