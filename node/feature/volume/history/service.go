package history

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/volume/disk"
	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/feature/volume/disk/mirror"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/topology/lean"
)

const (
	// listTimeout limits a query that needs no I/O. markTimeout limits syncing a disk, and waiting for its copies.
	listTimeout, markTimeout = 5 * time.Second, time.Minute
	// maxReply limits a node's reply, in bytes.
	maxReply = 1 << 20
)

// Service is the masters' side of the history.
type Service struct {
	// SnapshotTimeout is how long an update waits for its snapshot. Tests may change it before their first update.
	SnapshotTimeout time.Duration

	h       *feature.Host
	places  *place.Service
	disks   *disk.Service
	backups *volumebackup.Service
	updates *records.Set[updates]

	// readers counts the restores that are reading from a target.
	readers atomic.Int32

	mu sync.Mutex
	// trials holds, by disk ID, the updates whose services this leader has not seen serving since their snapshot.
	trials map[string]trial

	// failingMu is separate from mu, because homes takes it: the holder of mu asks for instances, which calls homes.
	failingMu sync.Mutex
	// failing holds, by disk ID, the updates whose snapshot this leader could not take yet.
	failing map[string]failingSnapshot
}

// New adds the history to a node's control plane.
func New(h *feature.Host, places *place.Service, disks *disk.Service, backups *volumebackup.Service) *Service {
	s := &Service{h: h, places: places, disks: disks, backups: backups, trials: map[string]trial{}}
	s.SnapshotTimeout = snapshotTimeout
	s.failing = map[string]failingSnapshot{}
	s.updates = feature.Open[updates](h, records.Kind{
		Prefix: "diskupdates", Tag: "disk-updates", Noun: "protected volume", List: "piccolo volume ls",
	})
	h.Homes(s.homes)
	h.Reconcile(s.prepareUpdates, master.AppsChanged, s.updates, disks, places)
	h.Reconcile(s.watchTrials, master.ReportsChanged|master.NodesChanged|master.PlansChanged, s.updates, disks, places)
	backups.Disks = diskBackups{s}
	return s
}

// ask sends a query about a disk to a node. Data that follows the reply is copied to w.
func (s *Service) ask(ctx context.Context, node, id string, q mirror.Query, w io.Writer) (r mirror.Reply, err error) {
	defer func() { err = volumebackup.Explain(err, "node %s", s.nameOf(node)) }()
	stream, err := s.h.Open(ctx, node, streamName, request{Query: q, Disk: id})
	if err != nil {
		return r, err
	}
	defer stream.Close()
	limited := &io.LimitedReader{R: stream, N: maxReply}
	in := bufio.NewReader(limited)
	line, err := in.ReadBytes('\n')
	if err == nil {
		err = json.Unmarshal(line, &r)
	}
	if err == nil && w != nil {
		limited.N = r.Length
		_, err = io.CopyN(w, in, r.Length)
	}
	return r, err
}

func (s *Service) nameOf(node string) string {
	n, _ := s.h.Cluster.Node(node) // zero if it was removed
	return cmp.Or(n.Name, node)
}

func (s *Service) reachable(node string) bool {
	n, err := s.h.Cluster.Node(node)
	return err == nil && !n.Lost()
}

// nodeHistory is the history on one node.
type nodeHistory struct {
	chain.History
	node string
	err  error
}

// interruption returns the error of a node that should respond again within seconds, or nil.
func interruption(parts []nodeHistory) error {
	for _, p := range parts {
		if errors.Is(p.err, op.ErrInterrupted) {
			return p.err
		}
	}
	return nil
}

// askAll sends a query to several nodes at once.
func (s *Service) askAll(
	ctx context.Context, nodes []string, id string, q mirror.Query, timeout time.Duration,
) []nodeHistory {
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, api.Unavailablef("timed out after %s", timeout))
	defer cancel()
	parts := make([]nodeHistory, len(nodes))
	var asking sync.WaitGroup
	for i, node := range nodes {
		unreachable := cmp.Or[error](s.places.Restarting(node), api.Unavailablef("node %s is lost", s.nameOf(node)))
		parts[i] = nodeHistory{node: node, err: unreachable}
		if s.reachable(node) {
			asking.Go(func() {
				r, err := s.ask(ctx, node, id, q, nil)
				parts[i].History = r.History
				parts[i].err = err
			})
		}
	}
	asking.Wait()
	return parts
}

// listHistories asks every node that may have a part of the disk's history what it has.
func (s *Service) listHistories(ctx context.Context, r disk.Record) []nodeHistory {
	return s.askAll(ctx, r.HistoryNodes(), r.ID, mirror.Query{Do: mirror.DoList}, listTimeout)
}

// loggingNodes returns the nodes whose logs should receive the disk's writes: the current copies, or else the writer.
func (s *Service) loggingNodes(r disk.Record) (nodes []string) {
	for _, c := range r.Copies {
		if c.Current && s.reachable(c.Node) {
			nodes = append(nodes, c.Node)
		}
	}
	if len(nodes) == 0 {
		return []string{r.Writer}
	}
	return nodes
}

// syncLogs syncs the disk, and returns the logs that have all its writes. It pins that state unless name is empty.
func (s *Service) syncLogs(ctx context.Context, r disk.Record, name string) ([]nodeHistory, error) {
	nodes := s.loggingNodes(r)
	timedOut := api.Unavailablef("cannot sync the disk within %s", markTimeout)
	limited, cancel := context.WithTimeoutCause(ctx, markTimeout, timedOut)
	defer cancel()
	mark, err := s.ask(limited, r.Writer, r.ID, mirror.Query{Do: mirror.DoMark}, nil)
	if err != nil {
		return nil, err
	}
	reach := mirror.Query{Do: mirror.DoReach, Mark: mark.Point.Stamp, Name: name}
	parts := s.askAll(ctx, nodes, r.ID, reach, markTimeout)
	err = parts[0].err
	parts = slices.DeleteFunc(parts, func(p nodeHistory) bool { return p.err != nil })
	if len(parts) == 0 {
		return nil, err
	}
	return parts, nil
}

// VolumeSnapshot is a named state of a protected volume.
type VolumeSnapshot struct {
	Name string    `json:"name"`
	Time time.Time `json:"time"`
	// Nodes lists the names of the nodes that store it.
	Nodes []string `json:"nodes"`
}

// TimeRange is a period to whose every second a protected volume can be restored.
type TimeRange struct {
	From time.Time `json:"from"`
	To   time.Time `json:"to"`
}

// VolumeHistory describes the earlier states of a protected volume.
type VolumeHistory struct {
	// Ranges and Snapshots are ordered by time.
	Ranges    []TimeRange      `json:"ranges"`
	Snapshots []VolumeSnapshot `json:"snapshots"`
	// Bytes is the largest size of the history on a node, and Limit the size above which old history is deleted.
	Bytes int64 `json:"bytes"`
	Limit int64 `json:"limit"`
	// Unreachable lists the names of the nodes that did not respond, and may have more.
	Unreachable []string `json:"unreachable,omitempty"`
}

// Describe asks the nodes of a disk for its history.
func (s *Service) Describe(ctx context.Context, r disk.Record) VolumeHistory {
	return s.describe(r, s.listHistories(ctx, r))
}

// describe combines the nodes' histories. It lists each snapshot once, and joins the ranges that overlap.
func (s *Service) describe(r disk.Record, parts []nodeHistory) VolumeHistory {
	h := VolumeHistory{Ranges: []TimeRange{}, Snapshots: []VolumeSnapshot{}, Limit: r.History}
	var ranges []TimeRange
	for _, p := range parts {
		h.Bytes = max(h.Bytes, p.Bytes)
		if p.err != nil {
			h.Unreachable = append(h.Unreachable, s.nameOf(p.node))
		}
		for _, c := range p.Chains {
			ranges = append(ranges, s.rangesOf(r, p, c)...)
		}
		for _, pin := range p.Pins {
			i := slices.IndexFunc(h.Snapshots, func(o VolumeSnapshot) bool { return o.Name == pin.Name })
			if i < 0 {
				i = len(h.Snapshots)
				h.Snapshots = append(h.Snapshots, VolumeSnapshot{Name: pin.Name, Time: timeOf(pin.Created)})
			}
			h.Snapshots[i].Nodes = append(h.Snapshots[i].Nodes, s.nameOf(p.node))
		}
	}

	lean.SortFunc(h.Snapshots, func(a, b VolumeSnapshot) int { return a.Time.Compare(b.Time) })
	lean.SortFunc(ranges, func(a, b TimeRange) int { return a.From.Compare(b.From) })
	for _, next := range ranges {
		if last := len(h.Ranges) - 1; last < 0 || next.From.After(h.Ranges[last].To) {
			h.Ranges = append(h.Ranges, next)
		} else if next.To.After(h.Ranges[last].To) {
			h.Ranges[last].To = next.To
		}
	}
	return h
}

// rangesOf returns the periods that a chain covers. An idle disk's history reaches the present without any frame.
func (s *Service) rangesOf(r disk.Record, p nodeHistory, c chain.Chain) (ranges []TimeRange) {
	from := c.Start.Time
	to := max(c.Start.Time, c.End.Time, c.Until)
	if c.Until == 0 && slices.Contains(s.loggingNodes(r), p.node) {
		to = max(to, s.h.Now().UnixMilli())
	}
	add := func(until int64) {
		if from <= until {
			ranges = append(ranges, TimeRange{timeOf(from), timeOf(until)})
		}
	}
	for _, g := range p.Gaps {
		if c.Contains(g.Position) {
			add(min(g.From, to))
			from = max(from, g.To)
		}
	}
	add(to)
	return ranges
}

func timeOf(milliseconds int64) time.Time { return time.UnixMilli(milliseconds).UTC() }

// Snapshot syncs a disk and names its state.
func (s *Service) Snapshot(ctx context.Context, r disk.Record, name string) (VolumeSnapshot, error) {
	parts := s.listHistories(ctx, r)
	if slices.ContainsFunc(s.describe(r, parts).Snapshots, func(o VolumeSnapshot) bool { return o.Name == name }) {
		return VolumeSnapshot{}, api.Conflictf("snapshot %s already exists", name).
			WithHint("choose another name, or remove that snapshot first")
	}
	for _, p := range parts {
		if len(p.Pins) > 0 && len(p.Chains) > 1 && p.Bytes > r.History+r.History/8 {
			return VolumeSnapshot{}, api.Conflictf("snapshots fill its history on node %s", s.nameOf(p.node)).
				WithHint("remove some snapshots, or raise `history` in the Compose file")
		}
	}
	parts, err := s.syncLogs(ctx, r, name)
	for _, made := range s.describe(r, parts).Snapshots {
		if made.Name == name {
			return made, nil
		}
	}
	return VolumeSnapshot{}, cmp.Or(err, errors.New("the snapshot was removed meanwhile"))
}

// RemoveSnapshot removes a snapshot from the nodes that respond. Its state stays in the history until that is full.
func (s *Service) RemoveSnapshot(ctx context.Context, r disk.Record, name string) error {
	parts := s.listHistories(ctx, r)
	h := s.describe(r, parts)
	if !slices.ContainsFunc(h.Snapshots, func(o VolumeSnapshot) bool { return o.Name == name }) {
		return cmp.Or[error](interruption(parts), h.notFound("snapshot "+name+" not found"))
	}
	var failures []error
	for _, p := range s.askAll(ctx, r.HistoryNodes(), r.ID, mirror.Query{Do: mirror.DoUnpin, Name: name}, markTimeout) {
		if !slices.Contains(h.Unreachable, s.nameOf(p.node)) {
			failures = append(failures, p.err)
		}
	}
	return volumebackup.Join(failures)
}

// notFound returns the error for something that the history does not have.
func (h VolumeHistory) notFound(text string) *api.Error {
	if len(h.Unreachable) > 0 {
		text += "; no response from " + strings.Join(h.Unreachable, ", ")
	}
	return api.NotFoundf("%s", text).WithHint("run `piccolo volume show` to see the history")
}

// timeNotFound returns the error for a time that no range contains.
func (h VolumeHistory) timeNotFound(at time.Time) error {
	show := func(t time.Time) string { return t.In(at.Location()).Format(time.RFC3339) }
	text := "outside its history, which covers " + h.Covers(at.Location(), time.RFC3339)
	ranges := h.inSeconds()
	for i := 1; i < len(ranges); i++ {
		before := ranges[i-1].To
		after := ranges[i].From
		if at.After(before) && at.Before(after) {
			text = "in a gap of its history; the nearest times that can be restored are " +
				show(before) + " and " + show(after)
		}
	}
	return h.notFound(show(at) + " is " + text).
		WithHint("choose another time, or restore a backup with `piccolo volume restore VOLUME --from TARGET`")
}

// inSeconds returns the ranges rounded inward to seconds, so that the printed times can be restored.
func (h VolumeHistory) inSeconds() (ranges []TimeRange) {
	for _, r := range h.Ranges {
		if from := r.From.Add(time.Second - 1).Truncate(time.Second); !from.After(r.To) {
			ranges = append(ranges, TimeRange{from, r.To.Truncate(time.Second)})
		}
	}
	return ranges
}

// Covers describes the ranges in a time zone.
func (h VolumeHistory) Covers(zone *time.Location, layout string) string {
	var texts []string
	for _, r := range h.inSeconds() {
		texts = append(texts, r.From.In(zone).Format(layout)+" to "+r.To.In(zone).Format(layout))
	}
	return cmp.Or(strings.Join(texts, ", "), "nothing yet")
}
