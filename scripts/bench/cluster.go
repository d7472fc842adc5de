package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

// cluster is a lab whose boards are nodes of one cluster; the first is the
// master.
type cluster struct {
	s      *session
	lab    *lab.Cluster
	is     shape
	size   int
	boards []*board
	cables *cables
	// admin is the administrator's token.
	admin    string
	lastJoin time.Time
}

// labOwner is whose labs those of this program are.
const labOwner = "bench"

func (c *cluster) master() *board    { return c.boards[0] }
func (c *cluster) masters() []*board { return c.boards[:c.is.masters] }
func (c *cluster) subs() []*board    { return c.boards[c.is.masters:] }

// sub is the one whose turn it is.
func (c *cluster) sub(turn int) *board { return c.subs()[turn%len(c.subs())] }

// start boots the boards and makes a cluster of them, with containers on
// each.
func (c *cluster) start(ctx context.Context) error {
	network := "bridge"
	if c.is.delayed() {
		network = "tap"
	}
	c.lab.Systemd, c.lab.Base, c.lab.DataMB = c.is.systemd, c.is.base, c.is.dataMB
	err := c.lab.Boot(ctx, c.size, network, 0)
	if err != nil {
		return err
	}
	if c.cables, err = openCables(filepath.Base(c.lab.SwitchNamespace())); err != nil {
		return err
	}
	for _, h := range c.lab.Hosts {
		h.Link = c.is.link
		b := &board{Host: h}
		if err := b.find(); err != nil {
			return err
		}
		if c.is.cards && len(c.boards) >= c.is.masters {
			if err := c.insertCard(ctx, b); err != nil {
				return err
			}
		}
		c.boards = append(c.boards, b)
	}
	if err := c.lab.Init(ctx); err != nil {
		return withConsole(c.master(), err)
	}
	admin, err := os.ReadFile(c.master().path("/var/lib/piccolo/admin.token"))
	if err != nil {
		return err
	}
	c.admin = strings.TrimSpace(string(admin))
	w, err := watch(ctx, c.master().api)
	if err != nil {
		return err
	}
	defer w.close()
	for _, b := range c.boards[1 : c.size-c.is.late] {
		if _, err := c.join(ctx, w, b); err != nil {
			return err
		}
	}
	if c.is.delayed() {
		if err := c.moveApart(ctx); err != nil {
			return err
		}
	}
	return c.containers(ctx)
}

// join types `piccolo join` on the board and returns the time from the start
// of that process until the master's watchers see the node Ready.
func (c *cluster) join(ctx context.Context, w *watcher, b *board) (time.Duration, error) {
	ready := w.expect(becomes(b.Name, topology.StatusReady))
	role := topology.RoleSub
	if slices.Contains(c.masters(), b) {
		role = topology.RoleMaster
	}
	if err := c.lab.Join(ctx, b.Host, role); err != nil {
		return 0, err
	}
	at, err := w.await(ctx, ready, b.Name+" joins")
	if err != nil {
		return 0, withConsole(b, err)
	}
	c.lastJoin = at
	began, err := b.started()
	return at.Sub(began), err
}

// containers starts two or three on each board, several boards at a time, or
// only loads their images.
func (c *cluster) containers(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(runtime.NumCPU())
	for i, b := range c.boards {
		g.Go(func() error {
			n := 2 + (i+1)%2
			if c.is.images {
				n = 0
			}
			return c.lab.Do(ctx, "containers", b.Name, strconv.Itoa(n))
		})
	}
	return g.Wait()
}

// healthy waits until every board's daemon runs, is reachable and Ready.
func (c *cluster) healthy(ctx context.Context) error {
	for _, b := range c.boards {
		if err := c.cable(ctx, b.Name, "up"); err != nil {
			return err
		}
		pid, err := b.Daemon()
		if err != nil {
			return err
		}
		if pid == 0 {
			if err := c.lab.StartDaemon(ctx, b.Host); err != nil {
				return err
			}
			continue
		}
		if err := b.signal(unix.SIGCONT); err != nil {
			return err
		}
	}
	return poll(ctx, "all nodes are Ready", 100*time.Millisecond, func() (bool, error) {
		nodes, err := c.master().api.Nodes(ctx)
		ready := 0
		for _, n := range nodes.Value {
			if n.Status == topology.StatusReady {
				ready++
			}
		}
		if err == nil && ready < c.size {
			err = fmt.Errorf("%d of %d are Ready", ready, c.size)
		}
		return err == nil, err
	})
}

// withConsole adds the last lines that a board wrote.
func withConsole(b *board, err error) error {
	return fmt.Errorf("%w; the end of its console:\n%s", err, b.LastWords(8))
}

func (c *cluster) down(ctx context.Context) (err error) {
	if c.cables != nil {
		err = c.cables.close()
	}
	return errors.Join(c.lab.Down(ctx), err)
}

// tls is an HTTP client as a user's on the boards' network has one: TLS with
// the cluster's authority pinned. It gives up after timeout.
func (c *cluster) tls(timeout time.Duration) (*http.Client, error) {
	token, err := auth.ParseAPIToken(c.admin)
	if err != nil {
		return nil, err
	}
	clock, err := pki.NewClock(pki.ClockOptions{})
	if err != nil {
		return nil, err
	}
	config, _, err := pki.EnrolTLS(token.Fingerprint, clock)
	if err != nil {
		return nil, err
	}
	t := &http.Transport{ForceAttemptHTTP2: true, MaxConnsPerHost: 32}
	t.DialTLSContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		raw, err := c.lab.Dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		conn := tls.Client(raw, config.Clone())
		if err := conn.HandshakeContext(ctx); err != nil {
			return nil, errors.Join(err, raw.Close())
		}
		return conn, nil
	}
	return &http.Client{Transport: t, Timeout: timeout}, nil
}
