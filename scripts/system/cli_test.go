//go:build lab

package system

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/scripts/lab"
)

// TestCommandLine goes through a cluster of three boards as its user does.
func TestCommandLine(t *testing.T) {
	t.Parallel()
	l := lab.Up(t, 4, lab.Options{})
	l.Eventually(soon, "a board without a cluster says what to do", func() error {
		for _, command := range []string{"run", "status"} {
			if got := l.Board(1).Do("piccolo", command); got.Code == 0 || strings.Contains(got.Err, "panic") {
				return fmt.Errorf("piccolo %s: %s", command, got.Err)
			}
		}
		return nil
	})
	c := start(t, l, 3)
	c.chapter("joining", joining)
	c.chapter("reading", reading)
	c.chapter("nodes", nodes)
	c.chapter("tokens", tokens)
	c.chapter("configuration", configuration)
	c.chapter("from another machine", elsewhere)
	c.chapter("joining what is wrong", wrongJoins)
	c.chapter("strange requests", strangeRequests)
	c.chapter("files", files)
	c.chapter("secrets", secrets)
	c.chapter("certificates of subs", certificates)
	c.chapter("doors", doors)
	c.chapter("idle", idle)
	c.chapter("a full disk", fullDisk)
	c.chapter("damaged data", damaged)
	for _, b := range c.Boards()[:3] {
		if console := b.Console(); strings.Contains(console, "panic:") || strings.Contains(console, "DATA RACE") {
			t.Errorf("the console of %s shows a panic or a data race:\n%s", b.Name, console)
		}
	}
}

func joining(c *cluster) {
	b := c.Board(2)
	for _, board := range c.Boards()[1:3] {
		c.says(board, 0, "is a sub of cluster piccolo")
		c.says(board, 0, "Ready after ")
	}
	c.says(c.Board(1), 0, "admin.token")
	line, err := c.joinLine()
	if err != nil {
		c.t.Fatal(err)
	}
	c.expect(b, ok("is already in cluster piccolo. Nothing was changed"), line...)
	c.piccolo(b, fails(4, "already"), "init --foreground")
	c.piccolo(b, fails(4, "another piccolo process is using"), "run")
	c.expect(c.Board(4), fails(4, "board2", "belongs to another node", "--name"), append(line, "--name", "board2", "--foreground")...)
}

func reading(c *cluster) {
	master := c.Board(1)
	c.shows(master, "status", `Cluster +piccolo \(basic\)`, `Nodes +3: 3 Ready`, `This node +board1 \(master, n-[0-9a-f]{12}\)`, `mode +Online`)
	c.piccolo(master, ok(`NAME +ROLE +STATUS`, `board1 +master +Ready`, `board2 +sub +Ready`, `board3 +sub +Ready +- +10.77.0.13`), "node ls")
	c.piccolo(master, ok(`n-[0-9a-f]{12}`, `linux/`, `LABELS`), "node ls -o wide")
	c.piccolo(master, ok(`(?m)^- id: n-`, `(?m)^  status: Ready`), "node ls -o yaml")
	c.piccolo(master, ok(`Status +Ready for`, `revision (\d+) of (\d+) applied`), "node show board2")
	c.piccolo(master, fails(3, `node "board9" not found`, `piccolo node ls`), "node show board9")
	var problem api.Problem
	got := c.piccolo(master, fails(3), "node show board9 -o json")
	if err := json.Unmarshal([]byte(got.Err), &problem); err != nil || problem.Kind != api.KindNotFound || got.Out != "" {
		c.t.Errorf("an error with -o json is not a problem document: %v: %s%s", err, got.Out, got.Err)
	}
	c.piccolo(master, ok(`NODE +NAME +IMAGE`), "ps")
	c.piccolo(master, ok(`board2 +Ready`), "events")
	c.piccolo(master, ok(`"kind"`, `"at"`), "events -o json")
	c.piccolo(master, ok(`Masters +board1`, `Subs +board2, board3`, `every 10s`), "topology show")
	c.piccolo(master, ok(`piccolo .+ linux/`), "version")
	c.piccolo(master, ok(`All checks passed|review the warnings`), "check")
	for _, shell := range []string{"bash", "zsh", "fish"} {
		c.piccolo(master, ok(`piccolo`), "completion "+shell)
	}
	c.expect(master, ok("maintenance", "approve"), "piccolo", "node", "--generate-bash-completion")
	var list []map[string]any
	if err := json.Unmarshal([]byte(c.piccolo(master, ok(), "node ls -o json").Out), &list); err != nil || len(list) != 3 {
		c.t.Fatalf("node ls -o json: %d nodes, %v", len(list), err)
	}
	for _, field := range []string{"id", "name", "ip", "role", "status", "reasons", "resources", "created_at", "last_heartbeat", "labels", "version"} {
		if _, ok := list[1][field]; !ok {
			c.t.Errorf("node ls -o json has no field %q: %v", field, list[1])
		}
	}
	c.piccolo(c.Board(2), ok(`as of`, `board1 +master`, `board3 +sub`), "node ls")
	c.piccolo(c.Board(2), ok(`This node +board2 \(sub`, `master +10.77.0.11:7443`), "status")
	if got := master.Exec("piccolo", "status"); strings.Contains(got, "\x1b") {
		c.t.Errorf("the output has colors without a terminal: %q", got)
	}
}

func nodes(c *cluster) {
	master := c.Board(1)
	c.piccolo(master, ok(`site=barn`), "node label board2 site=barn rack=1")
	c.piccolo(master, ok(`rack=1`), "node label board2 site-")
	c.piccolo(master, fails(2, `invalid label "bad": must be KEY=VALUE`), "node label board2 a=b bad")
	c.piccolo(master, ok(`aintenance`), "node maintenance board3")
	c.piccolo(master, ok(`board3 +sub +Maintenance`), "node ls")
	c.piccolo(master, ok(`Ready`), "node resume board3")
	c.piccolo(master, ok(`board3 +sub +Ready`), "node ls")
	c.piccolo(master, fails(4, `Ready`), "node approve board3")
	c.piccolo(master, ok(`board3 +Maintenance`), "events")
	c.piccolo(master, ok(`board3 renamed to attic`), "node rename board3 attic")
	c.piccolo(master, fails(4, `belongs to node attic`), "node rename board2 board3")
	c.shows(c.Board(3), "status", "host name +board3")
	c.piccolo(c.Board(3), ok(`attic`), "events --node attic")
	c.piccolo(master, ok(`renamed to board3`), "node rename board3 board3")
	c.Eventually(soon, "board2 has confirmed its labels", func() error { return c.confirmed(c.Board(2)) })
	c.piccolo(c.Board(2), fails(5, "is a sub", "https://10.77.0.11:7443"), "node label board2 a=b")
}

func tokens(c *cluster) {
	master := c.Board(1)
	line := strings.Fields(c.piccolo(master, ok("on the new board"), "token create --ttl 90m --description barn").Out)
	id := strings.Split(line[len(line)-1], ".")[2]
	c.piccolo(master, ok(id+` +sub +in \d+m .*barn`, `made by init`), "token ls")
	c.piccolo(master, ok(id), "token ls -o json")
	c.piccolo(master, ok(), "token rm "+id)
	c.piccolo(master, fails(3, "join token .* not found", "piccolo token ls"), "token rm "+id)
	c.expect(c.Board(4), fails(6, "unknown join token", "deleted"), append(line[:5], "--foreground")...)
	c.piccolo(master, fails(2, "ttl 1s is out of range"), "token create --ttl 1s")
	c.piccolo(master, fails(2, `invalid role "king"`), "token create --role king")
}

func configuration(c *cluster) {
	subs, all := c.Boards()[1:3], c.Boards()[:3]
	c.apply(fails(2, `heartbeat_interval 4s is too short`, `minimum is 5s`), set("heartbeat_interval", "4s"))
	c.apply(fails(2, `colour`), func(s string) string { return s + "colour: red\n" })
	c.apply(fails(4), set("revision", "1"))
	mark := make([]int, len(all))
	for i, b := range all {
		mark[i] = len(b.Console())
		if strings.Contains(b.Console(), "level=DEBUG") {
			c.t.Errorf("%s logs at level debug already", b.Name)
		}
	}
	c.apply(ok(`revision \d+`), func(s string) string { return set("log_level", "debug")(set("heartbeat_interval", "5s")(s)) })
	for i, b := range all {
		c.Eventually(soon, b.Name+" has confirmed its plan", func() error { return c.confirmed(b) })
		c.Eventually(soon, b.Name+" logs at level debug", func() error {
			c.piccolo(b, ok(), "status") // a request is worth a line
			if !strings.Contains(b.Console()[mark[i]:], "level=DEBUG") {
				return errors.New("its log has no such line")
			}
			return nil
		})
	}
	c.piccolo(c.Board(1), ok("every 5s", "debug"), "topology show")
	c.apply(ok(), set("log_level", "info"))
	c.piccolo(c.Board(1), ok(), "node log-level board2 debug")
	for _, b := range subs {
		c.Eventually(soon, b.Name+" has confirmed its plan", func() error { return c.confirmed(b) })
	}
	c.piccolo(c.Board(1), ok(`Log level +debug`), "node show board2")
	c.piccolo(c.Board(1), ok(), "node log-level board2 default")
	c.apply(ok(), set("heartbeat_interval", "10s"))
}

// elsewhere is a person's own machine, in the same network.
func elsewhere(c *cluster) {
	home := c.t.TempDir()
	here := c.Switch()
	// The switch has this machine's files, and the boards' binary is theirs.
	bin := os.Getenv("PICCOLO_BIN")
	if bin == "" {
		dir, err := os.Getwd()
		if err != nil {
			c.t.Fatal(err)
		}
		bin = dir + "/../../bin/piccolo"
	}
	type_ := func(want expectation, stdin string, words string) {
		c.t.Helper()
		c.expectWith(here, stdin, want, append([]string{"env", "HOME=" + home, "XDG_CONFIG_HOME=", bin}, strings.Fields(words)...)...)
	}
	token := c.Board(1).Exec("cat", dataDir+"/admin.token")
	type_(fails(6, "not logged in", "piccolo login"), "", "--server https://10.77.0.11:7443 node ls")
	type_(fails(5), token, "login https://10.77.0.12:7443 --token-file -")
	type_(fails(2, "not a valid token|not a piccolo token"), "nonsense", "login https://10.77.0.11:7443 --token-file -")
	other, _, err := auth.NewAPIToken(auth.APIOptions{Fingerprint: strings.Repeat("ab", 16), Now: time.Now()})
	if err != nil {
		c.t.Fatal(err)
	}
	type_(fails(6), other.Reveal(), "login https://10.77.0.11:7443 --token-file -")
	type_(ok("Logged in to cluster piccolo"), token, "login https://10.77.0.11 --token-file -")
	type_(ok("Nodes +3: 3 Ready"), "", "status")
	type_(ok("board2 +sub"), "", "--server https://10.77.0.11:7443 node ls")
	type_(ok(`\* +piccolo +https://10.77.0.11:7443`), "", "context ls")
	type_(ok(), token, "login https://10.77.0.11 --token-file - --context farm")
	type_(ok(`\* +farm`), "", "context ls")
	type_(ok(), "", "context use piccolo")
	type_(fails(3, `context "barn" not found`), "", "context use barn")
	type_(ok("site=hill"), "", "node label board3 site=hill")
	info, err := os.Stat(home + "/.config/piccolo/config.yaml")
	if err != nil || info.Mode().Perm() != 0o600 {
		c.t.Errorf("the file with the contexts: %v, %v", info, err)
	}
	type_(ok(), "", "context rm piccolo")
	type_(ok(), "", "context use local")
	type_(fails(5, "cannot connect to the piccolo daemon"), "", "status")
}

// idle checks that an idle cluster writes nothing to its cards, despite the heartbeats. Some writes are legitimate: a
// busy machine may raise or clear a warning, a restarted daemon's lease expires, events reach the store up to a minute
// late, a new master takes a snapshot after a minute, and subs save what they keep for others up to ten minutes after
// a change. After a write, idle therefore measures the next half minute.
func idle(c *cluster) {
	const window, tries = 30 * time.Second, 6
	boards := c.Boards()[:3]
	legitimateWrites := func() string {
		snapshots := boards[0].Exec("ls", dataDir+"/snapshots")
		return c.storeWrites() + c.keptForOthers(boards[1:]) + snapshots
	}
	bytesWritten := func() (written [3]int64) {
		for i, b := range boards {
			b.Sync()
			written[i] = b.Disk().Written
		}
		return written
	}
	w := c.watch("node")
	for range tries {
		beat := c.node(boards[1]).LastHeartbeat
		// The two readings of the legitimate writes enclose those of the cards, so that none goes unnoticed.
		first := legitimateWrites()
		before := bytesWritten()
		w.changesOf(boards[1], window)
		after := bytesWritten()
		if last := legitimateWrites(); last != first {
			c.t.Logf("there was something to write: %s, then %s", first, last)
			continue
		}
		if now := c.node(boards[1]).LastHeartbeat; !now.After(beat.Add(window / 2)) {
			c.t.Errorf("no heartbeats: the last was at %v, now at %v", beat, now)
		}
		// 20 MB a day are 7 kB in half a minute, which is less than two blocks;
		// one put costs 35 kB or more.
		for i, b := range boards {
			if n := after[i] - before[i]; n > 16<<10 {
				files := b.Do("find", dataDir, "-type", "f", "-mmin", "-1", "-printf", `%TT %s %p\n`).Out
				c.t.Errorf("%s wrote %d bytes in %v while nothing happened; the last minute changed:\n%s", b.Name, n, window, files)
			}
		}
		return
	}
	c.t.Errorf("something was written in each of %d times %v without an order", tries, window)
}

// keptForOthers is when subs have last written the plans that they carry for their
// neighbours, and the backup that they hold.
func (c *cluster) keptForOthers(subs []*lab.Board) string {
	c.t.Helper()
	text := ""
	for _, b := range subs { // one that is not there yet is no failure
		text += "\n" + b.Name + " " + b.Do("stat", "-c", "%n %.Y", dataDir+"/cache/letters", dataDir+"/held").Out
	}
	return text
}

// storeWrites is the store's revision, how many entries its log has, and how often
// its database was committed, which follows a write by up to two seconds.
func (c *cluster) storeWrites() string {
	c.t.Helper()
	metrics := c.Board(1).Exec("curl", "-sS", "--unix-socket", "/run/piccolo/piccolo.sock", "http://p/metrics")
	lines := regexp.MustCompile(`(?m)^etcd_(debugging_mvcc_current_revision|server_proposals_applied_total|disk_backend_commit_duration_seconds_count) .*$`).FindAllString(metrics, -1)
	if len(lines) != 3 {
		c.t.Fatalf("the metrics do not report what the store wrote: %q", lines)
	}
	return strings.Join(lines, ", ")
}
