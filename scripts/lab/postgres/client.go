package postgres

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

const (
	schema = `create table commits (id bigint primary key, filler text);
create table totals (id int primary key, commits bigint);
insert into totals select generate_series(0, 9999), 0`
	transaction = `insert into commits values (%[1]d, repeat(md5('%[1]d'), 8));
update totals set commits = commits + 1 where id = %[1]d * 7919::bigint %% 10000`
	// pause separates two commits, or two attempts to connect.
	pause = 25 * time.Millisecond
)

// Server is one run of PostgreSQL.
type Server struct {
	Board   string
	Started time.Time
}

// Commit is a transaction that a server acknowledged.
type Commit struct {
	ID                 int64
	Server             Server
	Sent, Acknowledged time.Time
}

// Client commits on every board where a server accepts connections, including a board that is cut off from the cluster.
type Client struct {
	Database
	lastID atomic.Int64

	mu      sync.Mutex
	commits []Commit // in the order of their acknowledgment
}

// Run commits until ctx ends.
func (c *Client) Run(ctx context.Context) {
	var all sync.WaitGroup
	for _, h := range c.Lab.Hosts {
		all.Go(func() {
			for lab.Sleep(ctx, 2*pause) == nil {
				c.session(ctx, h)
			}
		})
	}
	all.Wait()
}

// session commits until the first error. The outcome of the failed transaction is unknown, so it is not recorded.
func (c *Client) session(ctx context.Context, h *lab.Host) {
	conn, err := dial(ctx, h)
	if err != nil {
		return
	}
	defer func() { _ = conn.Close() }()
	text, _ := conn.query(ctx, "select (extract(epoch from pg_postmaster_start_time()) * 1000000)::bigint")
	started, err := strconv.ParseInt(text, 10, 64)
	for ; err == nil; err = lab.Sleep(ctx, pause) {
		commit := Commit{ID: c.lastID.Add(1), Server: Server{h.Name, time.UnixMicro(started)}, Sent: time.Now()}
		if _, err := conn.query(ctx, fmt.Sprintf(transaction, commit.ID)); err != nil {
			return
		}
		c.mu.Lock()
		commit.Acknowledged = time.Now()
		c.commits = append(c.commits, commit)
		c.mu.Unlock()
	}
}

// Commits returns the commits so far, in the order of their acknowledgment. The caller must not modify them.
func (c *Client) Commits() []Commit {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clip(c.commits)
}

// Await waits until a transaction that is sent from now on is acknowledged.
func (c *Client) Await(ctx context.Context, limit time.Duration) (last Commit, err error) {
	now := time.Now()
	err = lab.Poll(ctx, limit, "PostgreSQL commits", func() error {
		if commits := c.Commits(); len(commits) > 0 {
			last = commits[len(commits)-1]
		}
		if last.Sent.Before(now) {
			return fmt.Errorf("the last commit was on %q at %s", last.Server.Board, last.Acknowledged.UTC().Format(time.TimeOnly))
		}
		return nil
	})
	return last, err
}

// Lost returns the commits that the database does not have.
func (d Database) Lost(ctx context.Context, commits []Commit) (lost []Commit, err error) {
	if len(commits) == 0 {
		return nil, nil
	}
	first := commits[0].ID
	for _, c := range commits {
		first = min(first, c.ID)
	}
	text, err := d.Query(ctx, fmt.Sprintf("select string_agg(id::text, ' ') from commits where id >= %d", first))
	if err != nil {
		return nil, err
	}
	stored := map[string]bool{}
	for id := range strings.FieldsSeq(text) {
		stored[id] = true
	}
	return slices.DeleteFunc(slices.Clone(commits), func(c Commit) bool { return stored[strconv.FormatInt(c.ID, 10)] }), nil
}

// Overlaps returns the commits that were sent to a server after its successor had accepted work, and were acknowledged
// nevertheless. A late acknowledgment of an earlier transaction is legitimate: the server may have been frozen.
func Overlaps(commits []Commit) (overlaps []Commit) {
	var current Server
	seen := map[Server]bool{}
	for _, c := range slices.SortedFunc(slices.Values(commits), func(a, b Commit) int { return a.Sent.Compare(b.Sent) }) {
		if !seen[c.Server] {
			seen[c.Server], current = true, c.Server
		}
		if c.Server != current {
			overlaps = append(overlaps, c)
		}
	}
	return overlaps
}

// LongestGap returns the longest time between two acknowledgments.
func LongestGap(commits []Commit) (gap time.Duration) {
	for i := 1; i < len(commits); i++ {
		gap = max(gap, commits[i].Acknowledged.Sub(commits[i-1].Acknowledged))
	}
	return gap
}
