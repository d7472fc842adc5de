//go:build lab && long

package system

import (
	"cmp"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/eclipse/paho.mqtt.golang/packets"

	"piccolo.io/piccolo/scripts/lab"
)

const carApp = `
name: car
x-piccolo:
  mqtt: {service: broker, port: 1883, secret: mqtt-login}
  signals:
    gear: {topic: car/gear, default: drive}
    speed: {topic: car/state, field: wheels.speed, default: 0}
    door: {topic: car/door, default: false, expires: 5s}
services:
  broker:
    image: localhost/real:1
    user: mosquitto
    command:
      - sh
      - -ec
      - |
        mosquitto_passwd -b -c /tmp/users car hunter2
        printf 'listener 1883\npassword_file /tmp/users\n' >/tmp/conf
        exec mosquitto -c /tmp/conf
    ports: [{target: 1883, published: 1883, mode: host}]
    x-piccolo: {pin: board2}
  display:
    image: localhost/web:1
    healthcheck: {disable: true}
    ports: [{target: 8080, published: 8080, mode: host}]
    x-piccolo:
      pin: board2
      rules:
        - {when: 'signals.gear == "park" && signals.speed < 5 || signals.door', do: enable}
        - {when: 'signals.gear == "reverse"', do: alert, message: is reversing}
`

// car is carApp on board2, a sub.
type car struct {
	*cluster
	board  *lab.Board
	broker net.Conn
}

// TestScenario switches a container by messages through Debian's Mosquitto. With -v it logs how long that takes.
func TestScenario(t *testing.T) {
	archive, err := exec.Command("../lab/images", "real").Output()
	if err != nil {
		t.Fatalf("scripts/lab/images real: %v", err)
	}
	c := &car{cluster: start(t, lab.Up(t, 2, lab.Options{}), 2)}
	master := c.Board(1)
	c.board = c.Board(2)
	c.joined(c.board)
	c.board.Load()
	if out, err := exec.Command("cp", strings.TrimSpace(string(archive)), onBoard(c.board, "/root/real.tar")).CombinedOutput(); err != nil {
		t.Fatalf("copy the image: %v: %s", err, out)
	}
	c.board.Exec("podman", "load", "-i", "/root/real.tar")
	c.expectWith(master, "car:hunter2\n", ok(), "piccolo", "secret", "create", "mqtt-login", "-")
	c.deploy(carApp, ok())
	c.shows(master, "app show car", "Idle")
	c.connect()
	c.toggle("with a master", 5)

	c.send("car/gear", "reverse", true) // the leader subscribes too, from another node
	c.shows(master, "status", "is reversing")

	c.send("car/state", `{"wheels": {"speed": "fast"}}`, false)
	c.shows(master, "rule show car/display/enable", `ignored: 1 .*speed must be a number`)
	c.send("car/door", strings.Repeat("x", 4<<20), true)
	c.shows(master, "rule show car/display/enable", `ignored: 2 .*larger than 64 KiB`)
	c.toggle("after invalid messages", 1)

	c.send("car/door", "ON", false)
	c.awaitDisplay(true)
	c.awaitDisplay(false) // the signal expires
	c.flood()

	master.PowerCut()
	c.offline(c.board)
	c.toggle("without a master", 5)

	c.board.Exec("sh", "-c", "podman kill $(podman ps -q --filter name=car-broker)")
	c.connect()
	c.toggle("after a restart of the broker", 1)

	// The restarted daemon needs its copy of the login, and must leave the display running.
	c.send("car/door", "off", true)
	c.send("car/gear", "park", true)
	c.awaitDisplay(true)
	before := c.running(c.board)
	c.board.Kill(lab.Piccolo)
	c.gone(c.board)
	run(c.board)
	c.offline(c.board)
	c.same(before, c.running(c.board))
	c.send("car/gear", "drive", true)
	c.awaitDisplay(false)
	c.toggle("after a restart of the daemon, without a master", 1)
}

// connect logs in to the broker and publishes the initial state.
func (c *car) connect() {
	c.t.Helper()
	c.Eventually(ready, "the broker accepts a connection", func() error {
		conn, err := c.Dial(c.t.Context(), "tcp", c.board.Address()+":1883")
		if err != nil {
			return err
		}
		c.t.Cleanup(func() { conn.Close() })
		hello := packets.NewControlPacket(packets.Connect).(*packets.ConnectPacket)
		hello.ProtocolName, hello.ProtocolVersion, hello.CleanSession = "MQTT", 4, true
		hello.UsernameFlag, hello.Username, hello.PasswordFlag, hello.Password = true, "car", true, []byte("hunter2")
		if err := cmp.Or(conn.SetReadDeadline(time.Now().Add(soon)), hello.Write(conn)); err != nil {
			return err
		}
		c.broker = conn
		_, err = packets.ReadPacket(conn)
		return err
	})
	c.send("car/gear", "drive", true)
	c.send("car/door", "off", true)
	c.send("car/state", `{"wheels": {"speed": 0}}`, true)
}

func (c *car) send(topic, payload string, retain bool) {
	p := packets.NewControlPacket(packets.Publish).(*packets.PublishPacket)
	p.TopicName, p.Payload, p.Retain = topic, []byte(payload), retain
	if err := cmp.Or(c.broker.SetWriteDeadline(time.Now().Add(ready)), p.Write(c.broker)); err != nil {
		c.t.Errorf("publish to %s: %v", topic, err)
	}
}

// awaitDisplay waits until the display answers HTTP requests, or until its container has stopped.
func (c *car) awaitDisplay(on bool) {
	c.t.Helper()
	if !on {
		c.runs(c.board, 1)
		return
	}
	web, tick := c.Web(100*time.Millisecond), time.Tick(10*time.Millisecond)
	defer web.CloseIdleConnections()
	for deadline := time.Now().Add(ready); time.Now().Before(deadline); <-tick {
		if resp, err := web.Get("http://" + c.board.Address() + ":8080/healthz"); err == nil {
			resp.Body.Close()
			return
		}
	}
	c.t.Fatalf("the display does not answer:\n%s", tail(c.board.Console(), 30))
}

// toggle turns the display on and off, and logs the times from the message to its first answer.
func (c *car) toggle(situation string, times int) {
	c.t.Helper()
	var took []time.Duration
	for range times {
		began := time.Now()
		c.send("car/gear", "park", true)
		c.awaitDisplay(true)
		took = append(took, time.Since(began).Round(time.Millisecond))
		c.send("car/gear", "drive", true)
		c.awaitDisplay(false)
	}
	slices.Sort(took)
	c.t.Logf("%s: the display answered after %v (load %v)", situation, took, lab.LoadAverage())
}

// flood toggles the display while a signal of its rule changes 1,000 times a second.
func (c *car) flood() {
	before, began := usageOfDaemon(c.t, c.board), time.Now()
	var sender sync.WaitGroup
	defer sender.Wait()
	sender.Go(func() {
		tick := time.Tick(time.Millisecond)
		for n := range 15_000 {
			if time.Since(began) < time.Duration(n)*time.Millisecond {
				<-tick
			}
			c.send("car/state", fmt.Sprintf(`{"wheels": {"speed": 0.%d}}`, n), false)
		}
	})
	c.toggle("at 1,000 messages a second", 2)
	sender.Wait()
	c.t.Logf("15,000 messages: %s", usageOfDaemon(c.t, c.board).since(before))
	c.send("car/door", "on", false) // the subscriber has kept up
	c.awaitDisplay(true)
	c.awaitDisplay(false)
}

// daemonUsage is a sample of a daemon's resource usage.
type daemonUsage struct {
	at           time.Time
	cpu          time.Duration
	memory, disk int64 // bytes of anonymous memory, and bytes written to the board's disk
}

func usageOfDaemon(t testing.TB, b *lab.Board) daemonUsage {
	t.Helper()
	pid, err := lab.Daemon(b.InitPID())
	if err != nil {
		t.Fatal(err)
	}
	field := func(file string, i int) int64 {
		text, _ := os.ReadFile(file) // a thread may have ended
		n, _ := strconv.ParseInt(append(strings.Fields(string(text)), "0", "0", "0")[i], 10, 64)
		return n
	}
	statm := fmt.Sprintf("/proc/%d/statm", pid)
	u := daemonUsage{at: time.Now(), memory: (field(statm, 1) - field(statm, 2)) * int64(os.Getpagesize()), disk: b.Disk().Written}
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid)) // the pattern is valid
	for _, file := range threads {
		u.cpu += time.Duration(field(file, 0))
	}
	return u
}

func (u daemonUsage) since(before daemonUsage) string {
	took := u.at.Sub(before.at)
	return fmt.Sprintf("in %.0f s, the daemon used %.3f%% of a core, its memory went from %d to %d KiB, and the board wrote %d KiB",
		took.Seconds(), 100*float64(u.cpu-before.cpu)/float64(took), before.memory>>10, u.memory>>10, (u.disk-before.disk)>>10)
}

// TestWaitingRules compares two subs that run the same containers, one of them with 100 rules that never act. With -v it
// logs their usage.
func TestWaitingRules(t *testing.T) {
	c := start(t, lab.Up(t, 3, lab.Options{}), 3)
	subs := c.Boards()[1:]
	for _, b := range subs {
		c.joined(b)
		b.Load()
	}
	var rules []string
	for i := range 25 {
		rules = append(rules, fmt.Sprintf(`{name: at%d, at: "%d 4 29 2 *", do: exec, command: [/app]}`, i, i),
			fmt.Sprintf(`{name: when%d, when: signals.n > %d && time.hour >= 0, do: exec, command: [/app]}`, i, i))
	}
	for _, app := range []string{"one", "two"} {
		c.deploy(fmt.Sprintf(`
x-piccolo: {timezone: Europe/Berlin, signals: {n: {default: 0}}}
services:
  plain: {image: localhost/web:1, healthcheck: {disable: true}, x-piccolo: {pin: board2}}
  ruled: {image: localhost/web:1, healthcheck: {disable: true}, x-piccolo: {pin: board3, rules: [%s]}}
`, strings.Join(rules, ", ")), ok(), "-p", app)
	}
	c.shows(c.Board(1), "rule ls two", "when24")
	observe := func(d time.Duration) (before, after []daemonUsage) {
		for _, b := range subs {
			b.Sync()
			before = append(before, usageOfDaemon(t, b))
		}
		if err := lab.Sleep(t.Context(), d); err != nil {
			t.Fatal(err)
		}
		for _, b := range subs {
			after = append(after, usageOfDaemon(t, b))
		}
		return before, after
	}
	observe(time.Minute) // the deploys' events are written in batches
	before, after := observe(3 * time.Minute)
	t.Logf("without rules: %s", after[0].since(before[0]))
	t.Logf("with 100 rules: %s", after[1].since(before[1]))
	if plain, ruled := after[0].disk-before[0].disk, after[1].disk-before[1].disk; ruled > plain+64<<10 {
		t.Errorf("the board with rules wrote %d bytes, and the other %d", ruled, plain)
	}
}
