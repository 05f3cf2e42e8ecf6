package main

import (
	"crypto/rand"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

const idFile, idBytes = "cluster-id", 16

// A clusterLayer keeps clusters apart, if they are founded by one node and joined by the others. The founder draws an
// id, which each connection begins with. A node without an id takes the first one that it gets.
type clusterLayer struct {
	net.Listener
	advertised net.Addr
	mutex      sync.Mutex
}

// id returns this node's id, after saving the given one if it has none.
func (l *clusterLayer) id(otherwise []byte) []byte {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if id, _ := os.ReadFile(idFile); len(id) == idBytes || otherwise == nil {
		return id
	}
	file, err := os.Create(idFile)
	must(err)
	_, err = file.Write(otherwise)
	must(errors.Join(err, file.Sync(), file.Close()))
	syncDirectory()
	return otherwise
}

func (l *clusterLayer) found() {
	id := make([]byte, idBytes)
	_, err := rand.Read(id)
	must(err)
	l.id(id)
}

func (l *clusterLayer) Addr() net.Addr { return l.advertised }

func (l *clusterLayer) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	connection, err := net.DialTimeout("tcp", string(address), timeout)
	if err == nil {
		_, err = connection.Write(l.id(nil))
	}
	return connection, err
}

func (l *clusterLayer) Accept() (net.Conn, error) {
	connection, err := l.Listener.Accept()
	return &checked{Conn: connection, layer: l}, err
}

// A checked connection fails its first read if the caller belongs to another cluster.
type checked struct {
	net.Conn
	layer  *clusterLayer
	isOurs bool
}

func (c *checked) Read(into []byte) (int, error) {
	if !c.isOurs {
		id := make([]byte, idBytes)
		if _, err := io.ReadFull(c.Conn, id); err != nil {
			return 0, err
		}
		if c.isOurs = string(id) == string(c.layer.id(id)); !c.isOurs {
			return 0, errors.New("the caller belongs to another cluster")
		}
	}
	return c.Conn.Read(into)
}
