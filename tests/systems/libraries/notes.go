// A service that inserts one row for each request, and never retries: notes DRIVER LISTEN DATABASE
package main

import (
	"database/sql"
	"log"
	"net/http"
	"os"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"
	_ "github.com/lib/pq"
)

func main() {
	db, err := sql.Open(os.Args[1], "postgres://postgres@"+os.Args[3]+"/postgres?sslmode=disable")
	if err != nil {
		log.Fatal(err)
	}
	insert := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, err := db.ExecContext(r.Context(), "INSERT INTO entries VALUES ($1)", r.FormValue("key")); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	})
	log.Fatal(http.ListenAndServe(os.Args[2], http.TimeoutHandler(insert, 2*time.Second, "")))
}
