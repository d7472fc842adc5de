package main

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"piccolo.io/piccolo/scripts/lab/postgres"
)

const (
	// pgbenchSeconds is the length of one throughput run, and commitRuns limits the samples of each row.
	pgbenchSeconds = "3"
	commitRuns     = 5
	// steadyCommits is the number of transactions whose writes and flushes are counted.
	steadyCommits = 500
)

// pgResult is what pgbench achieved on one kind of volume.
type pgResult struct {
	tps []float64
	// By board, written is the bytes for steadyCommits and a checkpoint, and flushes is its card's flushes for those commits.
	written, flushes map[string]float64
}

// measureCommits compares a protected volume with a plain one, on the lab's disk or on cards.
func measureCommits(ctx context.Context, _ *session, c *cluster) error {
	v := volumes{c}
	if err := postgres.LoadImage(ctx, c.lab, c.lab.Hosts[1:]); err != nil {
		return err
	}
	plain, replicated, err := v.baseline(ctx)
	if err != nil {
		return err
	}
	db := postgres.Database{Lab: c.lab, App: "commits"}
	if err := db.Deploy(ctx, onSubs, protectedVolume); err != nil {
		return err
	}
	holders, err := db.Protected(ctx, waitLimit)
	if err != nil {
		return err
	}
	mirrored, err := v.pgbench(ctx, db)
	if err != nil {
		return err
	}
	name, ofPlain, ofReplicated := "protected volume", none, none
	if c.is.cards {
		name, ofPlain, ofReplicated = "protected volume on cards", atLeast(80, "≥ 80 %"), atLeast(100, "≥ 100 %")
	}
	v.compare(name+": pgbench, against a plain volume", ofPlain, mirrored.tps, plain.tps)
	v.compare(name+": pgbench, against synchronous replication", ofReplicated, mirrored.tps, replicated)
	alone := v.sub(0).Name
	for i, role := range []string{"writer", "copy"} {
		v.add(name+": bytes written, "+role, "times", none, mirrored.written[holders[i]]/plain.written[alone],
			"a plain volume wrote %.1f MB", plain.written[alone]/1e6)
		if c.is.cards {
			v.add(name+": flushes, "+role, "a commit", none, mirrored.flushes[holders[i]]/steadyCommits,
				"a plain volume had %.2f", plain.flushes[alone]/steadyCommits)
		}
	}
	memory, err := v.diskServers("status", "RssAnon:")
	if err != nil {
		return err
	}
	v.add(name+": anonymous memory of the disk server", "MB", atMost(25, "≤ 25 MB"), slices.Max(memory)/1024, "after pgbench")
	if !c.is.cards {
		err = v.smallFiles(ctx, holders[0])
	}
	if err = errors.Join(err, v.remove(ctx, db)); err != nil {
		return err
	}
	return poll(ctx, "the volume is removed", 200*time.Millisecond, func() (bool, error) { // later groups count the disks
		err := v.shell(ctx, v.master().Name, "piccolo volume rm "+db.App+"/data --yes")
		return err == nil, err
	})
}

func median(samples []float64) float64 { return quantile(slices.Sorted(slices.Values(samples)), 0.5) }

// compare reports each rate as a share of the median of base.
func (v volumes) compare(name string, p promise, rates, base []float64) {
	f := newFigure(v.cluster, name, "%", p)
	for _, rate := range rates {
		f.value(100 * rate / median(base))
	}
	f.note("%.0f and %.0f transactions a second", median(rates), median(base))
	f.add(v.s)
}

// baseline runs pgbench on a plain volume, alone and then with a synchronous standby on the other sub.
func (v volumes) baseline(ctx context.Context) (plain pgResult, replicated []float64, err error) {
	db, primary, standby := postgres.Database{Lab: v.lab, App: "plain"}, v.sub(0), v.sub(1)
	if err := db.Deploy(ctx, "node.hostname=="+primary.Name, "{}"); err != nil {
		return plain, nil, err
	}
	if plain, err = v.pgbench(ctx, db); err != nil {
		return plain, nil, err
	}
	err = v.shell(ctx, standby.Name, `podman run -d --name standby --network host --user postgres -v standby:/var/lib/postgresql `+
		postgres.Image+` sh -ec 'export PGDATA=/var/lib/postgresql/standby
pg_basebackup -h `+primary.Address+` -D $PGDATA -R -c fast
exec postgres -p 5433 -c unix_socket_directories= -c shared_buffers=32MB'`)
	for _, sql := range []string{"alter system set synchronous_standby_names = 'walreceiver'", "select pg_reload_conf()"} {
		if err == nil {
			_, err = db.Query(ctx, sql)
		}
	}
	if err == nil {
		err = poll(ctx, "the standby is synchronous", 200*time.Millisecond, func() (bool, error) {
			n, err := db.Query(ctx, "select count(*) from pg_stat_replication where sync_state = 'sync'")
			return n == "1", err
		})
	}
	if err == nil {
		replicated, err = v.throughput(ctx, db)
	}
	return plain, replicated, errors.Join(err, v.shell(ctx, standby.Name, "podman rm -ft 0 standby"), v.remove(ctx, db))
}

// pgbench creates its tables, counts the writes at a steady rate, and then measures the throughput.
func (v volumes) pgbench(ctx context.Context, db postgres.Database) (r pgResult, err error) {
	r.written, r.flushes = map[string]float64{}, map[string]float64{}
	// countBytes syncs the subs. The pause lets the copy apply and sync its last frame, and write its backlog.
	countBytes := func(sign float64) error {
		if _, err := db.Exec(ctx, "sh", "-ec", "psql -c checkpoint; sync -f /data; sleep 5"); err != nil {
			return err
		}
		if v.is.cards {
			if err := v.awaitIdleCards(ctx); err != nil {
				return err
			}
		}
		for _, b := range v.subs() {
			written, err := b.written()
			if b.card != nil {
				err = v.shell(ctx, b.Name, "sync -f /card")
				written = b.card.written.Load()
			}
			if err != nil {
				return err
			}
			r.written[b.Name] += sign * float64(written)
		}
		return nil
	}
	countFlushes := func(sign float64) {
		for _, b := range v.subs() {
			if b.card != nil {
				r.flushes[b.Name] += sign * float64(b.card.flushes.Load())
			}
		}
	}
	// A timed checkpoint in one of the runs would add its own writes.
	_, err = db.Exec(ctx, "sh", "-ec", `psql -c "alter system set checkpoint_timeout = '1h'" -c 'select pg_reload_conf()'; pgbench -iq -s 4`)
	if err == nil {
		err = countBytes(-1)
	}
	if countFlushes(-1); err == nil {
		_, err = db.Exec(ctx, "pgbench", "-n", "--rate", "50", "--transactions", strconv.Itoa(steadyCommits), "--random-seed", "1")
	}
	if countFlushes(1); err == nil {
		err = countBytes(1)
	}
	if err == nil {
		r.tps, err = v.throughput(ctx, db)
	}
	return r, err
}

// executor runs one of PostgreSQL's tools beside a server.
type executor interface {
	Exec(ctx context.Context, command ...string) (string, error)
}

// throughput returns samples of the transactions per second of four clients.
func (v volumes) throughput(ctx context.Context, db executor) (samples []float64, err error) {
	for range min(v.s.opts.runs, commitRuns) {
		out, err := db.Exec(ctx, "pgbench", "-n", "--client", "4", "--time", pgbenchSeconds)
		if err != nil {
			return nil, err
		}
		m := regexp.MustCompile(`tps = ([0-9.]+)`).FindStringSubmatch(out)
		if m == nil {
			return nil, fmt.Errorf("pgbench printed no rate: %s", out)
		}
		tps, err := strconv.ParseFloat(m[1], 64)
		if err != nil {
			return nil, err
		}
		samples = append(samples, tps)
	}
	return samples, nil
}

// smallFiles times work that creates many files, on a plain volume and on the only disk that is mounted on board.
func (v volumes) smallFiles(ctx context.Context, board string) error {
	const script = `disk=$(findmnt -nlo target | grep '^/run/piccolo-volumes/')
mkdir "$disk/files"
podman run --rm --network none -v files:/plain -v "$disk/files:/protected" ` + postgres.Image + ` bash -ec '
for d in /plain/new /protected/new; do
  %s
done'
mv "$disk/files" "$disk/files$$"`
	return v.compareFiles(func(timed string) (string, error) {
		return v.lab.Run(ctx, nil, "exec", board, "--", "sh", "-ec", fmt.Sprintf(script, timed))
	})
}

// compareFiles reports the rows of smallFiles. both runs a script for a new directory $d on a plain and then on a
// protected volume, and returns both outputs.
func (v volumes) compareFiles(both func(timed string) (string, error)) error {
	const timed = `install -d -o postgres $d
sync -f $d
began=$(date +%%s%%N)
%s
echo $(($(date +%%s%%N) - began))
mv $d $d$began`
	for _, work := range []struct {
		name, script string
		promise      promise
		// grace is the part of the time that the promise does not count.
		grace time.Duration
	}{
		{"initdb", "setpriv --reuid postgres initdb -D $d >/dev/null", atMost(2, "≤ 2 times"), 0},
		{"1,000 small files", "for i in $(seq 1000); do echo $i >$d/$i; done; sync -f $d", atMost(3, "≤ 3 times, plus 1 s"), time.Second},
	} {
		f := newFigure(v.cluster, "protected volume: "+work.name+", against a plain volume", "times", work.promise)
		var plains []float64
		for range min(v.s.opts.runs, commitRuns) {
			out, err := both(fmt.Sprintf(timed, work.script))
			if err != nil {
				return err
			}
			var plain, protected time.Duration
			if _, err := fmt.Fscan(strings.NewReader(out), &plain, &protected); err != nil {
				return fmt.Errorf("%s printed %q: %w", work.name, out, err)
			}
			f.value(protected.Seconds() / plain.Seconds())
			plains = append(plains, plain.Seconds())
		}
		f.held(atMost(work.promise.limit+work.grace.Seconds()/median(plains), work.promise.text))
		f.note("a plain volume took %.2f s", median(plains))
		f.add(v.s)
	}
	return nil
}
