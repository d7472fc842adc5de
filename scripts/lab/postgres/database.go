package postgres

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

const (
	// Image has PostgreSQL and its tools.
	Image = "localhost/real:1"
	// startTimeout limits the wait for a server that is starting or recovering.
	startTimeout = 2 * time.Minute
)

// app takes the names of the app and its service, its image, its placement constraints and the definition of its volume.
// Frequent checkpoints keep recovery short, and let faults hit them.
const app = `
name: %s
services:
  %s:
    image: %s
    network_mode: host
    stop_signal: SIGINT
    volumes: [data:/data]
    deploy: {placement: {constraints: [%s]}}
    command:
      - sh
      - -ec
      - |
        chown postgres:postgres /data
        chmod 700 /data
        as="setpriv --reuid postgres --regid postgres --init-groups"
        if [ ! -s /data/PG_VERSION ]; then
          $$as initdb -D /data --data-checksums --auth=trust --no-sync
          echo 'host replication all 10.77.0.0/24 trust' >>/data/pg_hba.conf
          printf '%%s\n' 'checkpoint_timeout = 30s' 'max_wal_size = 128MB' >>/data/postgresql.conf
          sync -f /data
        fi
        exec $$as postgres -D /data -c listen_addresses='*' -c unix_socket_directories= -c shared_buffers=32MB
volumes:
  data: %s
`

// Database is an app with one PostgreSQL server on the host network. A cluster can run one at a time.
type Database struct {
	Lab *lab.Cluster
	App string
	// From replaces Image, for a copy of it in a registry.
	From string
	// Service replaces the service's name, db.
	Service string
}

// LoadImage loads Image on the hosts.
func LoadImage(ctx context.Context, c *lab.Cluster, hosts []*lab.Host) error {
	build := exec.CommandContext(ctx, filepath.Join(filepath.Dir(c.Path), "images"), "real")
	build.Stderr = os.Stderr
	path, err := build.Output()
	if err != nil {
		return fmt.Errorf("build %s: %w", Image, err)
	}
	for _, h := range hosts {
		archive, err := os.Open(strings.TrimSpace(string(path)))
		if err != nil {
			return err
		}
		_, err = c.Run(ctx, archive, "exec", h.Name, "--", "sh", "-c", "podman load --quiet && sync -f /var/lib/containers")
		_ = archive.Close()
		if err != nil {
			return err
		}
	}
	return nil
}

// Deploy starts the server and creates the tables. The constraints and the volume's definition are YAML.
func (d Database) Deploy(ctx context.Context, constraints, volume string) error {
	if err := d.Apply(ctx, constraints, volume); err != nil {
		return err
	}
	_, err := d.Query(ctx, schema)
	return err
}

// Apply deploys the app without creating the tables.
func (d Database) Apply(ctx context.Context, constraints, volume string) error {
	file := strings.NewReader(fmt.Sprintf(app, d.App, cmp.Or(d.Service, "db"), cmp.Or(d.From, Image), constraints, volume))
	_, err := d.Lab.Run(ctx, file, "exec", d.Lab.Hosts[0].Name, "--", "piccolo", "deploy", "-f", "-")
	return err
}

// Host waits until the server accepts connections, and returns its board.
func (d Database) Host(ctx context.Context) (host *lab.Host, err error) {
	err = lab.Poll(ctx, startTimeout, "PostgreSQL accepts connections", func() (err error) {
		for _, host = range d.Lab.Hosts {
			var c *conn
			if c, err = dial(ctx, host); err == nil {
				return c.Close()
			}
		}
		_ = lab.Sleep(ctx, 100*time.Millisecond)
		return err
	})
	return host, err
}

// Query runs statements in one transaction, and returns the single column of the last row.
func (d Database) Query(ctx context.Context, sql string) (string, error) {
	h, err := d.Host(ctx)
	if err != nil {
		return "", err
	}
	c, err := dial(ctx, h)
	if err != nil {
		return "", err
	}
	defer func() { _ = c.Close() }()
	return c.query(ctx, sql)
}

// Exec runs one of PostgreSQL's tools in the server's container.
func (d Database) Exec(ctx context.Context, command ...string) (string, error) {
	h, err := d.Host(ctx)
	if err != nil {
		return "", err
	}
	const script = `exec podman exec -e PGHOST=127.0.0.1 -e PGUSER=postgres "$(podman ps -q --filter "label=io.piccolo.app=$0")" "$@" 2>&1`
	out, err := d.Lab.Run(ctx, nil, append([]string{"exec", h.Name, "--", "sh", "-c", script, d.App}, command...)...)
	if err != nil {
		return "", fmt.Errorf("%w: %.2000s", err, out)
	}
	return out, nil
}

// Check verifies every table and index with pg_amcheck, and that no transaction was applied in part.
func (d Database) Check(ctx context.Context) error {
	if _, err := d.Exec(ctx, "pg_amcheck", "--install-missing", "--heapallindexed", "--parent-check", "postgres"); err != nil {
		return err
	}
	off, err := d.Query(ctx, "select (select sum(commits) from totals) - (select count(*) from commits)")
	if err == nil && off != "0" {
		err = fmt.Errorf("the totals differ from the number of commits by %s", off)
	}
	return err
}
