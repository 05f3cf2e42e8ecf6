// The file has the name of one in net/http, which is on the same stack.
package main

import (
	"database/sql"
	"net/http"
	"os"

	_ "github.com/lib/pq"
)

func create(db *sql.DB) int {
	found := db.QueryRow("SELECT 1 FROM names WHERE name = $1", "hunter") // CHECK
	if found.Scan(new(int)) == nil {
		return 409
	}
	db.Exec("INSERT INTO names (name) VALUES ('hunter')") // WRITE
	return 201
}

func main() {
	db, _ := sql.Open("postgres", "")
	http.HandleFunc("/", func(reply http.ResponseWriter, _ *http.Request) { reply.WriteHeader(create(db)) })
	http.ListenAndServe(os.Getenv("HOST")+":"+os.Getenv("PORT"), nil)
}
