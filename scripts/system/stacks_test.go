//go:build lab && long

package system

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/scripts/lab"
)

const (
	appsDir = "../../testdata/apps"
	// stacked are the containers of both stacks on ten boards.
	stacked = 15 + 12
)

// TestStacks is an IoT platform and a stream processor on ten boards, three of
// them masters, of which a sub and then the first master lose power.
func TestStacks(t *testing.T) {
	l := lab.Up(t, 10, lab.Options{})
	var loads errgroup.Group
	loads.SetLimit(2)
	for _, b := range l.Boards() {
		loads.Go(func() error {
			_, err := l.Run(t.Context(), nil, "load", b.Name, "stacks")
			return err
		})
	}
	for _, b := range l.Boards() {
		fourProcessors(b)
	}
	c := start(t, l, 10)
	c.promoted(c.Boards()[:3]...)
	if err := loads.Wait(); err != nil {
		t.Fatal(err)
	}
	c.chapter("shapes", (*cluster).shapes)
	c.chapter("deploy", (*cluster).deployStacks)
	if t.Failed() {
		return
	}
	c.chapter("sub", (*cluster).loseSub)
	c.chapter("controller", (*cluster).loseController)
}

// shapes of the other files of testdata/apps, and of the stacks as they are:
// what waits, and why. Nothing is started.
func (c *cluster) shapes() {
	asks := c.Board(1)
	files, err := exec.CommandContext(c.t.Context(), "tar", "-C", appsDir, "-c", ".").Output()
	if err != nil {
		c.t.Fatal(err)
	}
	asks.Exec("mkdir", "/root/shapes")
	c.expectWith(asks, string(files), ok(), "tar", "-C", "/root/shapes", "-x")
	for _, name := range []string{"gitea-database", "influx_password"} {
		c.expectWith(asks, "secret", ok(), "piccolo", "secret", "create", name)
	}
	for _, s := range []struct {
		file   string
		starts int
		waits  []string
	}{
		{"camera", 0, []string{"recorder/1 .* all 10 nodes: are not attic, which the service is pinned to"}},
		{"gitea", 1, []string{"db/1 .* all 10 nodes: have no volume gitea-postgres"}},
		{"home-assistant", 0, []string{
			"homeassistant/1 .* all 10 nodes: have no /dev/serial/by-id/usb-dresden_elektronik_ConBee_II-if00",
			"zwave-js/1 .* all 10 nodes: are not cellar, which the service is pinned to",
		}},
		{"iot-stack", 15, nil},
		{"jobs", 6, nil},
		{"monitoring", 13, nil},
		{"mqtt-nodered", 4, nil},
		{"nextcloud", 4, nil},
		{"pihole", 1, nil},
		{"reverse-proxy", 4, nil},
		{"static-site", 2, nil},
		{"stream-stack", 12, nil},
		{"web-database", 2, nil},
		{"wireguard", 0, []string{"wireguard/1 .* all 10 nodes: do not meet node.labels.public==yes"}},
	} {
		got := c.expect(asks, ok(s.waits...), "env", "NEXTCLOUD_DB_PASSWORD=secret", "GRAFANA_PASSWORD=secret",
			"piccolo", "deploy", "--dry-run", "-f", "/root/shapes/"+s.file+".yaml")
		starts, waits := strings.Count(got.Out, "\nstarts "), strings.Count(got.Out, "\nwaits ")
		if starts != s.starts || waits != len(s.waits) {
			c.t.Errorf("%s: %d start and %d wait: %s", s.file, starts, waits, got.Out)
		}
	}
}

// deployStacks deploys both, the one whose places are given first.
func (c *cluster) deployStacks() {
	c.deploy(c.stack("stream"), ok("revision 1 submitted"), "--detach")
	c.deploy(c.stack("iot"), ok("App iot is running: revision 1, 15 of 15"))
	c.places(c.api(c.Board(1)), c.Boards()...)
	if got := c.running(c.Boards()...); len(got) != stacked {
		c.t.Errorf("%d containers run: %v", len(got), got)
	}
	c.work(c.Board(1), ", led", c.Boards()[1:]...)
}

// stack is a file as it is.
func (c *cluster) stack(app string) string {
	c.t.Helper()
	text, err := os.ReadFile(filepath.Join(appsDir, app+"-stack.yaml"))
	if err != nil {
		c.t.Fatal(err)
	}
	return string(text)
}

// fourProcessors makes a board say that it has at least so many, as the boards have
// for which the stacks' reservations are meant, until it is switched off.
func fourProcessors(b *lab.Board) {
	var text strings.Builder
	for i := range max(runtime.NumCPU(), 4) {
		fmt.Fprintf(&text, "processor\t: %d\n\n", i)
	}
	b.WriteFile("/root/cpuinfo", text.String())
	b.Exec("mount", "--bind", "/root/cpuinfo", "/proc/cpuinfo")
}

// stays reports whether an instance belongs to its board: by its data, by its
// constraint or because each board has one.
func stays(i workload.InstanceStatus) bool {
	moves := []string{"device-management", "ingestion", "api", "analytics"}
	return !slices.Contains(moves, i.Service)
}

func slotOf(i workload.InstanceStatus) string { return i.App + "/" + i.Service + "/" + i.Slot }

// all are the instances of both stacks.
func (c *cluster) all(conn *client.HTTP) ([]workload.InstanceStatus, error) {
	var out []workload.InstanceStatus
	for _, app := range []string{"iot", "stream"} {
		d, err := conn.App(c.t.Context(), app)
		if err != nil {
			return nil, err
		}
		out = append(out, d.Value.Instances...)
	}
	return out, nil
}

// places waits until each slot has one healthy instance on one of these boards,
// or, where it belongs to another board, a lost one there. It holds that no two
// replicas of a service share a board, and returns what is healthy, by slot.
func (c *cluster) places(conn *client.HTTP, on ...*lab.Board) map[string]workload.InstanceStatus {
	c.t.Helper()
	var out map[string]workload.InstanceStatus
	c.Eventually(ready, "every instance is where it should be", func() error {
		list, err := c.all(conn)
		if err != nil {
			return err
		}
		out = map[string]workload.InstanceStatus{}
		slots := map[string]bool{}
		for _, i := range list {
			live := slices.ContainsFunc(on, func(b *lab.Board) bool { return b.Name == i.NodeName })
			switch {
			case live && i.State != workload.StateHealthy, !live && i.State != workload.StateLost:
				return fmt.Errorf("%s on %q is %s: %s", i.ID, i.NodeName, i.State, i.Reason)
			case live && out[slotOf(i)].ID != "":
				return fmt.Errorf("%s is on %s and on %s", slotOf(i), out[slotOf(i)].NodeName, i.NodeName)
			case live:
				out[slotOf(i)] = i
			}
			if live || stays(i) {
				slots[slotOf(i)] = true
			}
		}
		if len(slots) != stacked {
			return fmt.Errorf("%d slots are occupied: %v", len(slots), slices.Sorted(maps.Keys(slots)))
		}
		return nil
	})
	boards := map[string]string{}
	for slot, i := range out {
		key := i.App + "/" + i.Service + " on " + i.NodeName
		if boards[key] != "" {
			c.t.Errorf("%s and %s share %s", boards[key], slot, i.NodeName)
		}
		boards[key] = slot
	}
	return out
}

// work waits until the workers of these boards write another line each, which
// says what they have of their controller.
func (c *cluster) work(asks *lab.Board, says string, on ...*lab.Board) {
	c.t.Helper()
	lines := func() map[string]string {
		out := map[string]string{}
		logs := asks.Do("piccolo", "logs", "--tail", "1", "stream/worker")
		if logs.Err != "" {
			c.t.Logf("piccolo logs on %s reported, at a load of %.0f: %s", asks.Name, lab.LoadAverage()[0], logs.Err)
		}
		for line := range strings.Lines(logs.Out) {
			who, text, _ := strings.Cut(line, "|")
			out[strings.TrimPrefix(strings.TrimSpace(who), "worker@")] = text
		}
		return out
	}
	first := lines()
	c.Eventually(soon, "the workers go on", func() error {
		last := lines()
		for _, b := range on {
			if was, is := first[b.Name], last[b.Name]; is == was || !strings.Contains(is, says) {
				return fmt.Errorf("the last line of %s was %q and is %q", b.Name, was, is)
			}
		}
		return nil
	})
}

func (c *cluster) loseSub() {
	dead := c.victim(c.places(c.api(c.Board(1)), c.Boards()...))
	c.lose(dead, c.Board(1), ", led")
}

// loseController takes the board away that has the controller and is the leader.
func (c *cluster) loseController() { c.lose(c.Board(1), c.Board(2), ", alone") }

// victim is a sub with a replica that moves and does not need what stays: a
// container that is new waits until what it depends on is healthy.
func (c *cluster) victim(at map[string]workload.InstanceStatus) *lab.Board {
	c.t.Helper()
	needed := []string{"postgresql", "mosquitto", "influxdb", "redis"}
	for _, b := range c.Boards()[3:] {
		moves, needs := 0, 0
		for _, i := range at {
			if i.NodeName == b.Name && !stays(i) {
				moves++
			}
			if i.NodeName == b.Name && slices.Contains(needed, i.Service) {
				needs++
			}
		}
		if moves > 0 && needs == 0 {
			return b
		}
	}
	c.t.Fatalf("no board would do: %v", at)
	return nil
}

// lose takes a board's power and gives it back. What can move moves, and nothing
// else is touched, neither when the board goes nor when it returns.
func (c *cluster) lose(dead, asks *lab.Board, says string) {
	others := slices.DeleteFunc(slices.Clone(c.Boards()), func(b *lab.Board) bool { return b == dead })
	conn := c.api(asks)
	at := c.places(conn, c.Boards()...)
	before, own := c.running(others...), c.running(dead)
	// Podman does not sync what it makes.
	dead.Exec("sync", "--file-system", "/var/lib/containers")
	dead.PowerCut()
	c.Eventually(ready, dead.Name+" is lost", func() error {
		n, err := conn.Node(c.t.Context(), dead.Name)
		if err == nil && state(n.Value) != isUnreachable {
			err = fmt.Errorf("it is %s", state(n.Value))
		}
		return err
	})
	now := c.places(conn, others...)
	after := c.running(others...)
	for slot, i := range at {
		to := now[slot]
		if here := i.NodeName != dead.Name; here || stays(i) {
			if here && to.NodeName != i.NodeName || !here && to.ID != "" {
				c.t.Errorf("%s was on %s and is on %q", slot, i.NodeName, to.NodeName)
			}
			continue
		}
		key := to.NodeName + "/" + to.ID
		if after[key] == "" {
			c.t.Errorf("%s is said to be on %s, where these run: %v", slot, to.NodeName, after)
		}
		before[key] = after[key]
		delete(own, dead.Name+"/"+i.ID)
	}
	c.same(before, after)
	workers := slices.DeleteFunc(slices.Clone(others), func(b *lab.Board) bool { return b.Name == c.Board(1).Name })
	c.work(asks, says, workers...)

	dead.Start()
	fourProcessors(dead)
	run(dead)
	c.places(conn, c.Boards()...)
	c.same(before, c.running(others...))
	c.returned(dead, own)
	c.work(asks, ", led", c.Boards()[1:]...)
}

// returned waits until a board has exactly the containers that belong to it, and
// holds that they are those that it had, restarted.
func (c *cluster) returned(b *lab.Board, own map[string]string) {
	c.t.Helper()
	c.Eventually(ready, "what it had runs again, and nothing is there twice", func() error {
		all := strings.Fields(b.Exec("podman", "ps", "--all", "--filter", "label="+workload.LabelCluster, "--format", "{{.Names}}"))
		if len(all) != len(own) {
			return fmt.Errorf("%s has %v", b.Name, all)
		}
		has := c.running(b)
		for name, was := range own {
			id, _, _ := strings.Cut(was, " ")
			if is := has[name]; is == was || !strings.HasPrefix(is, id+" ") {
				return fmt.Errorf("%s was %s and is %q", name, was, is)
			}
		}
		return nil
	})
}
