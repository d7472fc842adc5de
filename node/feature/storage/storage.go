package storage

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/reboot"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/sshhint"
	"piccolo.io/piccolo/topology"
)

// name identifies the nodes' handler and their part of the report.
const name = "storage"

var write = auth.NewAction("storage:write", auth.RoleAdmin)

// NodeStorage describes a node's disks and the place of its storage.
type NodeStorage struct {
	Disks []NodeDisk `json:"disks"`
	// Location is the directory to which the storage was moved, if it was.
	Location string `json:"location,omitempty"`
	// Pending is the mount point to which the storage moves at the next boot.
	Pending string `json:"pending,omitempty"`
	// Failure is the reason why the last move was abandoned.
	Failure string `json:"failure,omitempty"`
	// OldFiles is set until the files from before the move are deleted.
	OldFiles bool `json:"old_files,omitempty"`
}

// StorageRequest asks to move a node's storage.
type StorageRequest struct {
	Node string `json:"-" path:"name"`
	// Disk is a mount point on the node.
	Disk   string `json:"disk"`
	DryRun bool   `json:"dry_run,omitempty"`
}

// StorageMove is a move that has passed its checks.
type StorageMove struct {
	// Disk is the mount point without symbolic links, and Bytes the size of the storage.
	Disk  string `json:"disk"`
	Bytes int64  `json:"bytes"`
	// Reboot is the reboot during which the node copies its files. A dry run has none.
	Reboot *reboot.Reboot `json:"reboot,omitempty"`
}

// MissingDisk is the report of a node that cannot start without its disk.
type MissingDisk struct {
	Node string `json:"-" path:"id"`
	Disk string `json:"disk"`
}

// Get asks a node for its disks.
var Get = op.Op[string, NodeStorage]{
	ID:      "getNodeStorage",
	Route:   "GET /api/v1/nodes/{name}/storage",
	Summary: "list a node's disks",
	Needs:   auth.NodesRead,
}

// Move checks a disk, and starts the reboot during which the node moves its storage there.
var Move = op.Op[StorageRequest, StorageMove]{
	ID:      "moveNodeStorage",
	Route:   "POST /api/v1/nodes/{name}/storage/move",
	Summary: "move a node's storage to a mounted disk",
	Needs:   write, Flags: op.Long, Check: func(q StorageRequest) error { return CheckPath(q.Disk) },
	Audit: func(q StorageRequest) (string, string) {
		if q.DryRun {
			return "check disk " + q.Disk, q.Node
		}
		return "move storage to " + q.Disk, q.Node
	},
}

// Cancel makes a node forget a move that is pending or has failed.
var Cancel = op.Op[string, op.None]{
	ID:      "cancelNodeStorageMove",
	Route:   "DELETE /api/v1/nodes/{name}/storage/move",
	Summary: "forget a pending or failed move of a node's storage",
	Needs:   write, Audit: func(node string) (string, string) { return "cancel storage move", node },
}

// DeleteOld deletes the files that a move has left behind.
var DeleteOld = op.Op[string, op.None]{
	ID:      "deleteOldNodeStorage",
	Route:   "DELETE /api/v1/nodes/{name}/storage/old",
	Summary: "delete the files from before a move of a node's storage",
	Needs:   write, Flags: op.Long, Audit: func(node string) (string, string) { return "delete old storage", node },
}

// Missing is repeated by a node for as long as it waits for its disk. Masters keep it in memory.
var Missing = op.Op[MissingDisk, op.None]{
	ID:      "reportMissingDisk",
	Route:   "POST /api/v1/nodes/{id}/storage/missing",
	Summary: "report that the calling node waits for its disk",
	Needs:   auth.SelfWrite,
	On:      func(m MissingDisk) auth.Resource { return auth.OwnedBy(m.Node) },
	Audit:   op.Unaudited[MissingDisk],
}

type server struct {
	*feature.Host
	// waiting maps a node's ID to its last notice.
	waiting sync.Map
}

type notice struct {
	disk string
	at   time.Time
}

// Serve adds the feature to a node.
func Serve(h *feature.Host) {
	s := &server{Host: h}
	op.Handle(h.Router, Get, func(ctx context.Context, _ auth.Principal, node string) (out NodeStorage, err error) {
		err = s.ask(ctx, node, Step{Do: doShow}, &out)
		return out, err
	})
	op.Handle(h.Router, Move, s.move)
	op.HandleAction(h.Router, Cancel, func(ctx context.Context, _ auth.Principal, node string) error {
		return s.ask(ctx, node, Step{Do: doCancel}, new(StorageMove))
	})
	op.HandleAction(h.Router, DeleteOld, func(ctx context.Context, _ auth.Principal, node string) error {
		return s.ask(ctx, node, Step{Do: doDeleteOld}, new(StorageMove))
	})
	op.HandleAction(h.Router, Missing, func(_ context.Context, _ auth.Principal, m MissingDisk) error {
		if err := CheckPath(m.Disk); err != nil {
			return err
		}
		s.waiting.Store(m.Node, notice{disk: m.Disk, at: h.Now()})
		h.Changed()
		return nil
	})
	h.Alerts(s.alerts)
}

// ask runs a step on a node, and decodes its answer into out.
func (s *server) ask(ctx context.Context, node string, step Step, out any) error {
	n, err := s.Cluster.Node(node)
	if err != nil {
		return err
	}
	stream, err := s.Open(ctx, n.ID, name, step)
	if err != nil {
		return err
	}
	defer stream.Close()
	return json.NewDecoder(io.LimitReader(stream, 1<<20)).Decode(out)
}

func (s *server) move(ctx context.Context, p auth.Principal, q StorageRequest) (out StorageMove, err error) {
	step := Step{Do: doCheck, Disk: q.Disk}
	if q.DryRun {
		err = s.ask(ctx, q.Node, step, &out)
		return out, err
	}
	if last, _ := reboot.Get.Run(ctx, s.Router, p, op.None{}); last.InProgress() { // it may be making an earlier move
		return out, api.Conflictf("a reboot is in progress").
			WithHint("run `piccolo node reboot` to follow it, then try again")
	}
	step.Do = DoMove
	for _, app := range s.Apps() {
		for _, d := range app.Data() {
			if workload.PathWithin(d.Path, workload.AppsDir) || workload.PathWithin(d.Path, deploy.AppsDir) {
				step.Paths = append(step.Paths, d.Path)
			}
		}
	}
	if err := s.ask(ctx, q.Node, step, &out); err != nil {
		return out, err
	}
	r, err := reboot.Start.Run(ctx, s.Router, p, reboot.RebootRequest{Nodes: []string{q.Node}})
	if err != nil && s.ask(ctx, q.Node, Step{Do: doCancel}, new(StorageMove)) != nil {
		return out, stillPending(q.Node, err)
	}
	out.Reboot = &r
	return out, err
}

// stillPending adds to an error that the node may yet move its storage.
func stillPending(node string, err error) error {
	e := *api.Classify(err)
	return e.WithHint("the node may still be copying, or will copy at its next boot: "+
		"run `piccolo node storage %s`, and add --cancel to prevent that", node)
}

func (s *server) alerts() (out []workload.Alert) {
	nodes := s.Cluster.Nodes()
	s.waiting.Range(func(id, value any) bool {
		i := slices.IndexFunc(nodes, func(n topology.Node) bool { return n.ID == id })
		last := value.(notice)
		if i < 0 || !nodes[i].Lost() || last.at.Before(nodes[i].LostAt()) {
			s.waiting.CompareAndDelete(id, value)
			return true
		}
		out = append(out, workload.Alert{
			Kind: "StorageMissing", Node: nodes[i].ID, Severity: workload.SeverityError,
			Message: nodes[i].Name + " cannot start: " +
				"the disk at " + last.disk + ", which holds its storage, is missing",
			Hint: "connect the disk, and check its cable and power; the node then starts by itself",
		})
		return true
	})
	for _, n := range nodes {
		if r, ok := feature.Reported[report](s.Host, n.ID, name); ok && !n.Lost() {
			out = append(out, r.alerts(n)...)
		}
	}
	return out
}

func (r report) alerts(n topology.Node) (out []workload.Alert) {
	for _, d := range r.Faulty {
		hint := "run " + sshhint.Command(n.IP, "dmesg") + ", check the disk's cable and power, " +
			"and back up its volumes; a check with fsck resets the file system's count"
		if d.WornOut {
			hint = "move the storage to another disk with `piccolo node storage " + n.Name +
				" DIR`, or replace the board"
		}
		out = append(out, workload.Alert{
			ID: n.ID + "-" + d.Device, Kind: "DiskErrors", Node: n.ID, Severity: workload.SeverityWarning, Hint: hint,
			Message: "disk " + d.Device + " (" + cmp.Or(d.Mount, "not mounted") + ") has a problem: " +
				strings.Join(d.faults(), ", "),
		})
	}
	if r.Dropped != "" {
		out = append(out, workload.Alert{
			Kind:     "StorageMissing",
			Node:     n.ID,
			Severity: workload.SeverityError,
			Message:  "the disk at " + r.Dropped + ", which holds the node's storage, was disconnected",
			Hint:     "check the disk's cable and power, then reboot the node",
		})
	}
	if r.Failure != "" {
		out = append(out, workload.Alert{
			Kind:     "StorageMoveFailed",
			Node:     n.ID,
			Severity: workload.SeverityWarning,
			Message:  "the node's storage was not moved: " + r.Failure,
			Hint:     "fix the cause and move it again, or run `piccolo node storage " + n.Name + " --cancel`",
		})
	}
	return out
}
