package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

// tutorialApp is the tutorial's Compose file. It takes a name, placement constraints and the volume's x-piccolo value.
const tutorialApp = `
name: %s
services:
  db:
    image: postgres:17
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/db-password
    secrets: [db-password]
    volumes: [pgdata:/var/lib/postgresql/data]
    healthcheck:
      test: [CMD, pg_isready, -h, 127.0.0.1]
      start_period: 5m
    deploy: {placement: {constraints: [%s]}}
secrets:
  db-password: {external: true}
volumes:
  pgdata: {x-piccolo: %s}
`

// measure follows the tutorial, except for its alerts, and measures on the way. It goes on after a step on which no
// other depends.
func (p *spares) measure(ctx context.Context) error {
	for _, step := range []struct {
		name     string
		do       func(context.Context) error
		tutorial bool
	}{
		{"install", p.install, true},
		{"idle cost", p.idle, false},
		{"detection", p.detect, false},
		{"deploy PostgreSQL", p.deploy, true},
		{"back up and restore", p.restore, true},
		{"failover", p.failover, false},
		{"commits", p.commits, false},
		{"remove the app and its volume", p.remove, true},
	} {
		p.s.say("%s", step.name)
		began := time.Now()
		switch err := step.do(ctx); {
		case ctx.Err() != nil:
			return ctx.Err()
		case err != nil && step.tutorial:
			return fmt.Errorf("%s and the later steps: %w", step.name, err)
		case err != nil:
			p.fail(fmt.Errorf("%s: %w", step.name, err))
		case step.tutorial:
			volumes{&p.cluster}.add("tutorial: "+step.name, "s", none, time.Since(began).Seconds(), "")
		}
	}
	return nil
}

func (p *spares) install(ctx context.Context) error {
	args := []string{"install", "--masters", "3", "--cluster", testName, "--release", p.release}
	for i, b := range p.boards {
		args = append(args, b.Name+"="+p.logins[i])
	}
	cmd := p.command(ctx, args...)
	cmd.Stderr = p.s.talk
	if summary, err := cmd.Output(); err != nil { // after a success, it would ask the user to keep the recovery key
		return fmt.Errorf("piccolo install: %s (%w)\n%s", submatch(`Error: (.*)`, string(summary)), err, summary)
	}
	for i := range p.boards {
		version, err := p.on(ctx, i, "podman")
		if err != nil {
			return err
		}
		p.s.report.Boards[i] += ", " + version
	}
	return p.connect(ctx)
}

// connect creates a client for each board, from the login that the installer has saved.
func (p *spares) connect(ctx context.Context) error {
	saved, err := os.ReadFile(filepath.Join(p.home, "piccolo", "config.yaml"))
	if err != nil {
		return err
	}
	secret := submatch(`token: (\S+)`, string(saved))
	token, err := auth.ParseAPIToken(secret)
	if err != nil {
		return err
	}
	clock, err := pki.NewClock(pki.ClockOptions{})
	if err != nil {
		return err
	}
	config, _, err := pki.EnrolTLS(token.Fingerprint, clock)
	if err != nil {
		return err
	}
	for _, b := range p.boards {
		shown, err := p.piccolo(ctx, "", "node", "show", b.Name, "-o", "json")
		if err != nil {
			return err
		}
		b.Address = "https://" + net.JoinHostPort(submatch(`"ip": *"([^"]+)"`, shown), "7443")
		if b.api, err = client.NewHTTP(client.HTTPOptions{Server: b.Address, TLS: config.Clone(), Token: auth.Secret(secret)}); err != nil {
			return err
		}
	}
	return p.settled(ctx)
}

// submatch returns the first group of the pattern's first match, or "".
func submatch(pattern, text string) string {
	if m := regexp.MustCompile(pattern).FindStringSubmatch(text); m != nil {
		return m[1]
	}
	return ""
}

// settled waits until every board reports three Ready masters that vote.
func (p *spares) settled(ctx context.Context) error {
	return patiently(ctx, "three masters are Ready", func() error {
		for _, b := range p.boards {
			nodes, err := b.api.Nodes(ctx)
			if err != nil {
				return err
			}
			for _, n := range nodes.Value {
				if n.Status != topology.StatusReady || n.Seat != topology.SeatVoter {
					return fmt.Errorf("%s is %s, %s", n.Name, n.Status, n.Seat)
				}
			}
		}
		return nil
	})
}

// patiently waits for a state that is not timed. It asks rarely, to spare the boards.
func patiently(ctx context.Context, what string, problem func() error) error {
	return lab.Poll(ctx, bootLimit, what, func() error {
		err := problem()
		if err != nil {
			_ = lab.Sleep(ctx, time.Second)
		}
		return err
	})
}

func (p *spares) idle(ctx context.Context) error {
	o := p.s.opts
	ctx, cancel := context.WithTimeout(ctx, o.settle+o.window+bootLimit)
	defer cancel()
	p.s.say("  for %s", o.settle+o.window)
	before, after := make([]reading, p.size), make([]reading, p.size)
	var all errgroup.Group
	for i := range p.boards {
		all.Go(func() error {
			out, err := output(p.script(ctx, i, "idle", fmt.Sprint(o.settle.Seconds()), fmt.Sprint(o.window.Seconds())))
			lines := strings.Split(out, "\n")
			if err != nil || len(lines) < 2 {
				return fmt.Errorf("%s printed %q: %w", p.boards[i].Name, out, err)
			}
			return errors.Join(before[i].parse(lines[len(lines)-2]), after[i].parse(lines[len(lines)-1]))
		})
	}
	if err := all.Wait(); err != nil {
		return err
	}
	u, err := usage(ctx, p.boards, before, after)
	if err != nil {
		return err
	}
	if after[0].written == 0 { // a file system without a block device of its own
		u.flash = nil
	}
	p.s.idleFigures(&p.cluster, p.masterName(), [3]promise{atMost(60, "≤ 60 MB"), atMost(0.5, "≤ 0.5 %"), atMost(20, "≤ 20 MB/day")}, u, "without apps")
	return nil
}

// parse reads a line from the function reading in boards.sh.
func (r *reading) parse(line string) error {
	var uptime float64
	if _, err := fmt.Sscan(line, &uptime, &r.pid, &r.rss, &r.anonymous, &r.received, &r.sent, &r.written); err != nil {
		return fmt.Errorf("read %.80q: %w", line, err)
	}
	s, err := parseStat(line)
	r.at, r.cpu = time.UnixMilli(int64(uptime*1000)), s.cpu
	r.rss, r.anonymous, r.written = r.rss/1024, r.anonymous/1024, r.written*512
	return err
}

// inject starts a fault on board i, and returns when the board announced it.
func (p *spares) inject(ctx context.Context, i int, fault string) (began time.Time, err error) {
	ctx, cancel := context.WithTimeout(ctx, waitLimit)
	defer cancel()
	var stderr strings.Builder
	cmd := p.script(ctx, i, fault, strconv.Itoa(int(waitLimit.Seconds())), p.sshPorts[i])
	cmd.Stderr = &stderr
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return began, err
	}
	for lines := bufio.NewScanner(out); lines.Scan(); {
		began = time.Now()
	}
	if err := cmd.Wait(); err != nil {
		return began, fmt.Errorf("%s on %s: %w: %s", fault, p.boards[i].Name, err, stderr.String())
	}
	return began, nil
}

// lose injects a fault on board i, and adds to f the time until another board reports the awaited event. then, if
// not nil, runs before the fault is undone.
func (p *spares) lose(ctx context.Context, i int, fault string, f *figure, awaited func(event) bool, then func(other *board, began time.Time) error) (err error) {
	other := p.boards[(i+1)%p.size]
	w, err := watch(ctx, other.api)
	if err != nil {
		return err
	}
	defer w.close()
	if err := lab.Sleep(ctx, recoveryTime); err != nil {
		return err
	}
	defer func() {
		_, undo := p.on(ctx, i, "reconnect")
		err = errors.Join(err, undo, p.settled(ctx))
	}()
	expected := w.expect(awaited)
	began, err := p.inject(ctx, i, fault)
	if err != nil {
		return err
	}
	seen, err := w.await(ctx, expected, f.Name)
	if err != nil {
		return err
	}
	f.sample(seen.Sub(began))
	if then == nil {
		return nil
	}
	return then(other, began)
}

// detect loses masters that do not lead, so that the times include no election.
func (p *spares) detect(ctx context.Context) error {
	for fault, f := range []*figure{
		newFigure(&p.cluster, "kill -9 → NotReady", "s", faultNamed("kill -9").promise),
		newFigure(&p.cluster, "network cut → NotReady", "s", faultNamed("unplug").promise),
	} {
		var err error
		for run := 0; run < p.s.opts.runs && err == nil; run++ {
			var leader *board
			if leader, _, err = p.leader(ctx); err == nil {
				i := (slices.Index(p.boards, leader) + 1 + run%2) % p.size
				err = p.lose(ctx, i, []string{"kill_daemon", "cut_off"}[fault], f, becomes(p.boards[i].Name, topology.StatusNotReady), nil)
			}
		}
		if f.add(p.s); err != nil {
			return err
		}
	}
	return nil
}

// service runs commands in the database's container of an app, through the given arguments of piccolo.
type service struct {
	p    *spares
	app  string
	args []string
}

func (p *spares) database(app string, args ...string) service { return service{p, app, args} }

// Exec runs one of PostgreSQL's tools.
func (s service) Exec(ctx context.Context, command ...string) (string, error) {
	return s.p.piccolo(ctx, "", slices.Concat([]string{"exec"}, s.args, []string{"-u", "postgres", s.app + "/db", "--"}, command)...)
}

// hasRow checks for the row that deploy has written.
func (s service) hasRow(ctx context.Context) error {
	out, err := s.Exec(ctx, "psql", "-c", "TABLE notes")
	if err == nil && !strings.Contains(out, "buy milk") {
		err = fmt.Errorf("the row is missing: %q", out)
	}
	return err
}

func (p *spares) apply(ctx context.Context, app, constraints, protection string) error {
	_, err := p.piccolo(ctx, fmt.Sprintf(tutorialApp, app, constraints, protection), "deploy", "-f", "-")
	return err
}

// writer waits until the volume is protected, and returns the index of the board that runs the database.
func (p *spares) writer(ctx context.Context) (i int, err error) {
	err = patiently(ctx, "the volume is protected", func() error {
		out, err := p.piccolo(ctx, "", "volume", "show", testName+"/pgdata")
		i = slices.IndexFunc(p.boards, func(b *board) bool { return b.Name == submatch(`Writer +(\S+)`, out) })
		if state := submatch(`State +(.*)`, out); err == nil && (i < 0 || !strings.HasPrefix(state, "protected")) {
			err = fmt.Errorf("it is %s", state)
		}
		return err
	})
	return i, err
}

func (p *spares) deploy(ctx context.Context) error {
	_, err := p.piccolo(ctx, rand.Text(), "secret", "create", "db-password")
	if err == nil {
		err = p.apply(ctx, testName, "", "{copies: 1}")
	}
	if err == nil {
		_, err = p.database(testName).Exec(ctx, "psql", "-c", "CREATE TABLE notes AS SELECT 'buy milk' AS note")
	}
	if err == nil {
		_, err = p.writer(ctx)
	}
	return err
}

// restore backs the volume up, drops the table, and restores it. It then turns backups off, since they would slow the
// later steps.
func (p *spares) restore(ctx context.Context) error {
	db := p.database(testName)
	_, err := p.piccolo(ctx, "", "backup", "target", "add", "shelf", "/srv/"+testName+"/backups", "--node", "pi3")
	if err == nil {
		err = p.apply(ctx, testName, "", "{copies: 1, backup: shelf}")
	}
	if err == nil {
		_, err = p.piccolo(ctx, "", "backup", "now")
	}
	if err != nil {
		return err
	}
	// The time has whole seconds, and the boards' clocks may differ from this machine's.
	before, err := db.Exec(ctx, "sh", "-ec", `sleep 2; date -u +%FT%TZ; sleep 2; psql -qc "DROP TABLE notes"`)
	if err == nil {
		key := filepath.Join(p.home, "piccolo", "recovery-"+testName+".key")
		_, err = p.piccolo(ctx, "", "volume", "restore", testName+"/pgdata", "--from", "shelf", "--at", before, "--key", key, "--yes")
	}
	if err == nil {
		err = patiently(ctx, "the row is restored", func() error { return db.hasRow(ctx) })
	}
	if err != nil {
		return err
	}
	return p.apply(ctx, testName, "", "{copies: 1}")
}

// failover cuts the database's board off, in place of the tutorial's power cut.
func (p *spares) failover(ctx context.Context) error {
	runs := newFigure(&p.cluster, "protected volume: network cut → PostgreSQL starts elsewhere", "s", atMost(3, "≤ 3 s"))
	answers := newFigure(&p.cluster, "protected volume: network cut → the row is read again", "s", none)
	defer answers.add(p.s)
	defer runs.add(p.s)
	for range p.s.opts.runs {
		i, err := p.writer(ctx)
		if err != nil {
			return err
		}
		moved := func(e event) bool {
			c := e.container
			return c != nil && c.Labels[workload.LabelApp] == testName && c.State == "running" && c.NodeName != p.boards[i].Name
		}
		err = p.lose(ctx, i, "cut_off", runs, moved, func(other *board, began time.Time) error {
			err := poll(ctx, "the database answers", 100*time.Millisecond, func() (bool, error) {
				err := p.database(testName, "--server", other.Address).hasRow(ctx)
				return err == nil, err
			})
			if err == nil {
				answers.sample(time.Since(began))
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// commits compares the protected volume with a plain one on the same board.
func (p *spares) commits(ctx context.Context) error {
	const plain = testName + "-plain"
	v := volumes{&p.cluster}
	i, err := p.writer(ctx)
	if err == nil {
		err = p.apply(ctx, plain, "node.hostname=="+p.boards[i].Name, "{}")
	}
	var rates [2][]float64
	for i, app := range []string{plain, testName} {
		if err == nil {
			_, err = p.database(app).Exec(ctx, "sh", "-ec", "pgbench -iq -s 4; psql -c checkpoint")
		}
		if err == nil {
			rates[i], err = v.throughput(ctx, p.database(app))
		}
	}
	if err != nil {
		return err
	}
	v.compare("protected volume: pgbench, against a plain volume", atLeast(80, "≥ 80 %"), rates[1], rates[0])
	return v.compareFiles(func(timed string) (times string, err error) {
		for _, app := range []string{plain, testName} {
			out, err := p.piccolo(ctx, "", "exec", app+"/db", "--", "bash", "-ec", "d=/var/lib/postgresql/data/files\n"+timed)
			if err != nil {
				return "", err
			}
			times += out + "\n"
		}
		return times, nil
	})
}

func (p *spares) remove(ctx context.Context) error {
	if _, err := p.piccolo(ctx, "", "app", "rm", testName, "--yes"); err != nil {
		return err
	}
	return patiently(ctx, "the volume is removed", func() error {
		_, err := p.piccolo(ctx, "", "volume", "rm", testName+"/pgdata", "--yes")
		return err
	})
}
