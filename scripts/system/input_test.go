//go:build lab

package system

import (
	"strings"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

// wrongJoins checks the exit code and the hint of each kind of refused join. None may leave anything behind.
func wrongJoins(c *cluster) {
	master, b := c.Board(1), c.Board(4)
	words := strings.Fields(c.piccolo(master, ok(), "token create").Out)
	token := words[len(words)-1]
	made := func(fingerprint string, role topology.Role) string {
		t, _, err := auth.NewJoinToken(auth.JoinOptions{Fingerprint: fingerprint, Role: role, Now: time.Now()})
		if err != nil {
			c.t.Fatal(err)
		}
		return t.Reveal()
	}
	fingerprint := strings.Split(token, ".")[1]
	for _, test := range []struct {
		master, token string
		want          expectation
	}{
		{"10.77.0.11", token[:len(token)-1], fails(2, "token is incomplete", "copy the whole token again")},
		{"10.77.0.11", made(fingerprint, ""), fails(6, "unknown join token")},
		{"10.77.0.11", made(fingerprint, topology.RoleMaster), fails(6)},
		{"10.77.0.11", made(strings.Repeat("0a", 16), ""), fails(6, "different cluster")},
		{"10.77.0.99", token, fails(5, "10.77.0.99:7443")},
		{"10.77.0.12", token, fails(5, "not a master", "specify the address of a master")},
		{"10.77.0.12:7444", token, fails(5, "connection refused", "a master is running there")},
		{"10.77.0.11:7946", token, fails(5, "not a piccolo node", "7443")}, // gossip
		{"10.77.0.11:2380", token, fails(5, "not a piccolo node", "7443")}, // etcd
		{"nosuch.invalid", token, fails(5, "nosuch.invalid")},
	} {
		c.expect(b, test.want, "piccolo", "join", test.master, "--foreground", "--token", test.token)
	}
	if left := b.Do("sh", "-c", "ls -A "+dataDir+" | grep -v -e lock -e lost+found").Out; left != "" {
		c.t.Errorf("refused joins left %s", left)
	}
	if list := c.piccolo(master, ok(), "node ls").Out; strings.Count(list, "\n") != 4 {
		c.t.Errorf("refused joins left nodes:\n%s", list)
	}
}

// strangeRequests sends what no client of piccolo sends, as an administrator:
// each is refused, and the API goes on.
func strangeRequests(c *cluster) {
	master := c.Board(1)
	send := func(stdin string, want expectation, args ...string) {
		c.t.Helper()
		curl := []string{"curl", "-sS", "--max-time", "20", "--unix-socket", "/run/piccolo/piccolo.sock", "-H", "Expect:", "-H", "Content-Type: application/json", "--data-binary", "@-", "-w", "\n%{http_code}\n"}
		c.expectWith(master, stdin, want, append(curl, args...)...)
	}
	const topologyURL, nodeURL = "http://p/api/v1/topology", "http://p/api/v1/nodes/board2"
	send(`{"name":`, ok(`\n400\n`, `application/problem|"kind"`), "-X", "PUT", topologyURL)
	send(`{"name":"x","colour":"red"}`, ok(`\n400\n`, `colour`), "-X", "PUT", topologyURL)
	send(`{"labels":{"a":1}}`, ok(`\n400\n`, `labels`), "-X", "PATCH", nodeURL)
	send(`{"status":"Dancing"}`, ok(`\n400\n`, `Dancing`), "-X", "PATCH", nodeURL)
	send(strings.Repeat("[", 100_000), ok(`\n400\n`), "-X", "PUT", topologyURL)
	send(strings.Repeat(`{"config":`, 20_000)+strings.Repeat("}", 20_000), ok(`\n400\n`), "-X", "PUT", topologyURL)
	send(strings.Repeat(" ", 12<<20), ok(`\n413\n`), "-X", "PUT", topologyURL)
	send("", ok(`\n405\n`), "-X", "TRACE", topologyURL)
	send("", ok(`\n404\n`), "http://p/api/v2/nodes")
	send("", ok(`\n404\n`), "-X", "DELETE", "http://p/api/v1/nodes/..%2f..%2fetc")
	send("", ok(`\n400\n`, "kind"), "-X", "GET", "http://p/api/v1/watch?kinds=colour")
	// Garbage where gRPC is spoken, with a certificate and without one.
	grpc := func(board *lab.Board, more ...string) {
		c.t.Helper()
		curl := []string{"curl", "-skS", "--max-time", "10", "--http2", "-o", "/dev/null", "-H", "Content-Type: application/grpc", "--data-binary", "@-", "-w", "%{http_code} %header{grpc-status}"}
		got := board.DoWith("\x00\xff\xff\xff\xffgarbage", append(append(curl, more...), "https://10.77.0.11:7443/piccolo.v1.NodeAgentService/Heartbeat")...)
		if strings.HasSuffix(got.Out, " 0") {
			c.t.Errorf("garbage sent to gRPC is answered with %q", got.Out)
		}
	}
	grpc(c.Switch())
	grpc(c.Board(2), "--cert", dataDir+"/node.crt", "--key", dataDir+"/node.key")
	c.expect(c.Switch(), ok(), "bash", "-c", "head -c 100000 /dev/urandom >/dev/tcp/10.77.0.11/7443 || true")
	// Slow clients: many connections that say nothing, or a line now and then.
	c.Switch().Exec("bash", "-c", `(for i in $(seq 60); do exec {fd}<>/dev/tcp/10.77.0.11/7443; done; exec timeout 20 tail -f /dev/null) </dev/null >/dev/null 2>&1 &`)
	c.expect(c.Switch(), ok(`^200$`), "curl", "-sk", "--max-time", "5", "-o", "/dev/null", "-w", "%{http_code}", "https://10.77.0.11:7443/healthz")
	c.piccolo(master, ok("3 Ready"), "status")
}

// fullDisk fills the data disks of a joining board and of a sub. TestFullDiskLosesNothing covers masters.
func fullDisk(c *cluster) {
	sub, stranger := c.Board(3), c.Board(4)
	line, err := c.joinLine()
	if err != nil {
		c.t.Fatal(err)
	}
	stranger.FillDisk()
	c.expect(stranger, fails(5, "data_disk"), append(line, "--foreground")...)
	stranger.FreeDisk()

	// A sub starts with a full disk, and says so.
	sub.FillDisk()
	sub.Kill(lab.Piccolo)
	c.gone(sub)
	run(sub)
	c.states(ready, "NotReady: DiskPressure", sub)
	c.online(sub)
	sub.FreeDisk()

	c.states(ready, isReady, c.Boards()[:3]...)
}

// damaged starts a sub on a data directory in which something is broken. What
// can be fetched again is; of the rest it says which file it is.
func damaged(c *cluster) {
	b := c.Board(3)
	b.Kill(lab.Piccolo)
	c.gone(b)
	b.Exec("sh", "-c", "cd "+dataDir+"; cp -a node.json /root/kept; truncate -s 50 node.json")
	c.expect(b, fails(1, "node.json", "damaged", "piccolo reset"), "timeout", "10", "piccolo", "run")
	b.Exec("mv", "/root/kept", dataDir+"/node.json")

	// What it keeps of the cluster comes back from the master, its certificate
	// too: it has its key.
	b.Exec("sh", "-c", "for f in "+dataDir+"/cache/* "+dataDir+"/node.crt; do head -c 50 /dev/urandom >$f; done")
	run(b)
	c.states(ready, isReady, b)
	c.online(b)
	c.Eventually(soon, "board3 has a plan again", func() error { return c.confirmed(b) })
	// Another user's files, and a directory that is not its own.
	b.Exec("sh", "-c", "mkdir -p /srv/other && echo x >/srv/other/diary")
	line, err := c.joinLine()
	if err != nil {
		c.t.Fatal(err)
	}
	c.expect(b, fails(1, "diary", "piccolo did not create"), append([]string{"piccolo", "--data-dir", "/srv/other", "--run-dir", "/run/other"}, append(line[1:], "--foreground")...)...)
	if got := b.Exec("ls", "-A", "/srv/other"); got != "diary\n" {
		c.t.Errorf("a refused join left in a directory that is not piccolo's: %s", got)
	}
}
