// A program whose lock is never released. It handles SIGQUIT, as many servers do.
package main

import (
	"fmt"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"
)

var lock sync.Mutex
var applied = make(chan int)
var turns int

func apply() {
	applied <- 1
}

func commit() {
	lock.Lock()
	for i := 0; i < 40; i++ {
		go serve()
	}
	apply()
}

func serve() {
	lock.Lock()
}

func spin() {
	for turns >= 0 {
	}
}

func main() {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGQUIT)
	go commit()
	go spin()
	go fmt.Println("ready")
	time.Sleep(time.Hour)
}
