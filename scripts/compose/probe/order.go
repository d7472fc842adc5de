package main

import (
	"fmt"
	"net"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// record saves a fact where it outlasts the container.
func record(name string, value bool) {
	fact := fmt.Appendf(nil, "%s/%s=%t\n", os.Getenv("NAME"), name, value)
	must(0, os.WriteFile("/out/"+name, fact, 0o644))
}

// database takes $FIRST_START to become ready in a new container, and $LATER_START after that. It answers with the time
// at which it became ready. All boards share one clock.
func database() {
	delay := os.Getenv("FIRST_START")
	if os.Mkdir("/layer/data", 0o755) != nil {
		delay = os.Getenv("LATER_START")
	}
	time.Sleep(must(time.ParseDuration(delay)))
	ready := time.Now().UnixNano()
	listener := must(net.Listen("tcp", ":"+os.Getenv("PORT")))
	go respond(must(net.Listen("unix", socket())), "")
	record("started", true)
	for {
		c := must(listener.Accept())
		fmt.Fprintln(c, ready)
		c.Close()
	}
}

// client uses a database at its start, and again a while after its stop signal.
func client(address string) {
	began := time.Now().UnixNano()
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM)
	for range 300 {
		if ready, err := query(address); err == nil {
			record("started", ready < began)
			break
		}
		time.Sleep(200 * time.Millisecond)
	}
	<-stop
	time.Sleep(2 * time.Second)
	_, err := query(address)
	record("saved", err == nil)
}

// query returns the time at which a database became ready.
func query(address string) (ready int64, err error) {
	c, err := net.DialTimeout("tcp", address, 10*time.Second)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	_, err = fmt.Fscan(c, &ready)
	return ready, err
}
