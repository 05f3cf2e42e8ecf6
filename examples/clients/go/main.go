// A Crosswind client for Redis. Each process serves one client at a time, so it needs only a loop.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/gomodule/redigo/redis"
)

// This is below Crosswind's timeout_s, so the program answers before Crosswind ends it.
const timeout = 1500 * time.Millisecond

type request struct {
	ID   int64  `json:"id"`
	F    string `json:"f"`
	Args []any  `json:"args"`
}

type reply struct {
	ID    int64  `json:"id"`
	Type  string `json:"type"`
	Value any    `json:"value"`
	Error string `json:"error,omitempty"`
}

type client struct {
	connection redis.Conn
}

// call carries out one request. It never retries, because a write that is sent twice may happen twice.
func (c *client) call(f string, args []any) (value any, err error) {
	switch f {
	case "open":
		node := args[0].(map[string]any)
		address := fmt.Sprintf("%v:%v", node["host"], node["port"])
		c.connection, err = redis.Dial("tcp", address, redis.DialConnectTimeout(timeout), redis.DialReadTimeout(timeout))
		return nil, err
	case "close":
		if c.connection != nil { // A failed "open" is closed too.
			c.connection.Close()
		}
		return nil, nil
	case "read":
		value, err = redis.String(c.connection.Do("GET", args...))
		if errors.Is(err, redis.ErrNil) {
			return nil, nil
		}
		return value, err
	case "write":
		return c.connection.Do("SET", args...)
	case "append":
		return c.connection.Do("RPUSH", args...)
	case "read_list":
		return redis.Strings(c.connection.Do("LRANGE", args[0], 0, -1))
	}
	return nil, fmt.Errorf("unknown operation %q", f)
}

func (c *client) answer(r request) reply {
	value, err := c.call(r.F, r.Args)
	if err == nil {
		return reply{ID: r.ID, Type: "ok", Value: value}
	}
	// Redis refuses commands while it loads its data. After any other error, the command may have happened.
	if strings.HasPrefix(err.Error(), "LOADING") {
		return reply{ID: r.ID, Type: "fail", Error: err.Error()}
	}
	return reply{ID: r.ID, Type: "info", Error: err.Error()}
}

func main() {
	input := json.NewDecoder(os.Stdin)
	input.UseNumber() // Otherwise 1000000 would be stored as 1e+06.
	output := json.NewEncoder(os.Stdout)
	fmt.Println(`{"id": 0}`)

	var c client
	for input.More() {
		var r request
		if err := input.Decode(&r); err != nil {
			log.Fatal(err)
		}
		if err := output.Encode(c.answer(r)); err != nil {
			log.Fatal(err)
		}
	}
}
