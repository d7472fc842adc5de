//go:build lab && long

package system

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

// smallBoard has the daemon see a board of 1 GB and four processors.
const smallBoard = `[Service]
BindReadOnlyPaths=/etc/small-meminfo:/proc/meminfo /etc/small-cpuinfo:/proc/cpuinfo
`

// stackClients ask the IoT stack's API by name, one on each board.
const stackClients = `services:
  client:
    image: localhost/web:1
    command: [ask, -every, 200ms, "http://api:8080/"]
    healthcheck: {disable: true}
    deploy: {mode: global}
`

// TestStacksOnSmallBoards spreads both stacks over six boards of 1 GB with systemd, half of them with Podman 4.3 and half
// with 5.4. Clients ask by name, by port and at the cluster's address while boards lose power and cables; -v shows how
// many of their requests fail.
func TestStacksOnSmallBoards(t *testing.T) {
	c := smallBoards(t)
	// The files are meant for boards of 8 GB, and all boards here share the machine's processors.
	small := strings.NewReplacer("memory: 1G", "memory: 128M", "memory: 2G", "memory: 256M", "interval: 2s", "interval: 10s", "board1:7000", "controller:7000")
	c.deploy(small.Replace(c.stack("stream")), ok("8 of 8"))
	c.deploy(strings.Replace(small.Replace(c.stack("iot")), "\nservices:\n", "\n"+stackClients, 1), ok("21 of 21"))
	c.piccolo(c.Board(1), ok(), "address add "+sharedAddress)
	c.stacksAnswer(c.Boards())
	c.work(c.Board(1), ", led", c.Boards()[1:]...)

	withAPI := func() *lab.Board {
		names := c.where("iot", "api")
		return c.Boards()[slices.IndexFunc(c.Boards(), func(b *lab.Board) bool { return slices.Contains(names, b.Name) })]
	}
	for _, f := range []struct {
		name       string
		victim     func() *lab.Board
		begin, end func(*lab.Board)
	}{
		{"the first master loses power", func() *lab.Board { return c.Board(1) }, (*lab.Board).PowerCut, (*lab.Board).Start},
		{"a board with the API loses power", withAPI, (*lab.Board).PowerCut, (*lab.Board).Start},
		{"a board with the API loses its cable", withAPI, (*lab.Board).Unplug, (*lab.Board).Plug},
		{"the board with the address loses its cable", c.holder, (*lab.Board).Unplug, (*lab.Board).Plug},
	} {
		victim, began := f.victim(), time.Now()
		others := slices.DeleteFunc(slices.Clone(c.Boards()), func(b *lab.Board) bool { return b == victim })
		var addresses []string
		for _, b := range others {
			addresses = append(addresses, b.Address())
		}
		byPort, byAddress := c.countRequests(addresses...), c.countRequests(sharedAddress)
		f.begin(victim)
		c.shows(others[0], "node ls", victim.Name+" .*NotReady")
		c.stacksAnswer(others)
		f.end(victim)
		c.states(ready, isReady, c.Boards()...)
		c.shows(c.Board(1), "app ls", "iot +[0-9]+ +Running", "stream +[0-9]+ +Running")
		c.stacksAnswer(c.Boards())
		c.work(c.Board(1), ", led", c.Boards()[1:]...)
		t.Logf("%s (%s); failed: %s by name, %s by port, %s at the address", f.name, victim.Name, failedByName(others, began), byPort(), byAddress())
	}
}

// smallBoards is a cluster of six, three of them masters.
func smallBoards(t *testing.T) *cluster {
	c := &cluster{Lab: lab.Up(t, 1, lab.Options{Base: "trixie"}), t: t}
	for _, base := range []string{"bookworm", "trixie", "bookworm", "trixie", "bookworm"} {
		c.Add(lab.Options{Base: base})
	}
	for _, b := range c.Boards() {
		b.Do("systemctl", "is-system-running", "--wait")
		b.WriteFile("/etc/small-meminfo", "MemTotal: 1048576 kB\nMemFree: 800000 kB\nMemAvailable: 800000 kB\n")
		b.WriteFile("/etc/small-cpuinfo", "processor\t: 0\n\nprocessor\t: 1\n\nprocessor\t: 2\n\nprocessor\t: 3\n\n")
		b.Exec("mkdir", "-p", "/etc/systemd/system/piccolo.service.d")
		b.WriteFile("/etc/systemd/system/piccolo.service.d/small.conf", smallBoard)
		if _, err := c.Run(t.Context(), nil, "load", b.Name, "stacks"); err != nil {
			t.Fatal(err)
		}
	}
	c.startWithSystemd()
	for _, b := range c.Boards() {
		c.shows(c.Board(1), "node show -o json "+b.Name, `"memory": *1024\b`)
	}
	c.promoted(c.Boards()[:3]...)
	return c
}

// startWithSystemd makes a cluster of all boards, whose daemons systemd runs, with the lab's images.
func (c *cluster) startWithSystemd() {
	command := "piccolo init"
	for i, b := range c.Boards() {
		b.Containers(0)
		if out := b.Exec(strings.Fields(command)...); i == 0 {
			command = regexp.MustCompile(`piccolo join .*`).FindString(out)
		}
		c.states(ready, isReady, b)
	}
}

// clientLog is what a board's client has written, as far as the flags of `podman logs` choose it.
func clientLog(b *lab.Board, flags string) string {
	return b.Do("sh", "-c", "podman logs "+flags+" $(podman ps -q --filter label=io.piccolo.service=client) 2>&1").Out
}

// stacksAnswer waits until the API answers by each way that these boards offer.
func (c *cluster) stacksAnswer(boards []*lab.Board) {
	c.t.Helper()
	people := []*lab.Board{c.Switch()}
	c.reaches(people, "http://"+sharedAddress+":8080/")
	for _, b := range boards {
		c.reaches(people, "http://"+b.Address()+":8080/")
		c.Eventually(ready, "the client of "+b.Name+" is answered", func() error {
			if line := clientLog(b, "--tail 1"); !regexp.MustCompile(`good=[1-9]\d* bad=0`).MatchString(line) {
				return fmt.Errorf("it says: %s", line)
			}
			return nil
		})
	}
}

func failedByName(boards []*lab.Board, since time.Time) string {
	var failed, all int
	for _, b := range boards {
		for _, m := range regexp.MustCompile(`good=(\d+) bad=(\d+)`).FindAllStringSubmatch(clientLog(b, "--since "+since.Format(time.RFC3339)), -1) {
			good, _ := strconv.Atoi(m[1]) // digits
			bad, _ := strconv.Atoi(m[2])
			failed, all = failed+bad, all+good+bad
		}
	}
	return fmt.Sprintf("%d of %d", failed, all)
}

// countRequests calls the API at each address five times a second until stop, which returns the number of failed
// requests.
func (c *cluster) countRequests(addresses ...string) (stop func() string) {
	ctx, cancel := context.WithCancel(c.t.Context())
	web := c.Web(2 * time.Second)
	var failed, all atomic.Int64
	var requests sync.WaitGroup
	requests.Go(func() {
		for lab.Sleep(ctx, 200*time.Millisecond) == nil {
			for _, a := range addresses {
				all.Add(1)
				requests.Go(func() {
					if res, err := web.Get("http://" + a + ":8080/"); err != nil || res.Body.Close() != nil || res.StatusCode != http.StatusOK {
						failed.Add(1)
					}
				})
			}
		}
	})
	return func() string {
		cancel()
		requests.Wait()
		return fmt.Sprintf("%d of %d", failed.Load(), all.Load())
	}
}
