// A service that reads several keys in one pipeline, and answers with the values that it got: carts LISTEN REDIS
package main

import (
	"encoding/json"
	"log"
	"net/http"
	"os"
	"time"

	"github.com/redis/go-redis/v9"
)

func main() {
	db := redis.NewClient(&redis.Options{Addr: os.Args[2], ReadTimeout: time.Second})
	log.Fatal(http.ListenAndServe(os.Args[1], http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		pipeline, reads, values := db.Pipeline(), map[string]*redis.StringCmd{}, map[string]string{}
		for _, key := range r.URL.Query()["key"] {
			reads[key] = pipeline.Get(r.Context(), key)
		}
		pipeline.Exec(r.Context())
		for key, read := range reads {
			if read.Err() == nil && read.Val() != "" {
				values[key] = read.Val()
			}
		}
		json.NewEncoder(w).Encode(values)
	})))
}
