package disk

import (
	"context"
	"encoding/json"
	"io"
	"os"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/volume/disk/server"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
	hostdisk "piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/node/host/machine"
)

const (
	// name identifies the feature in plans, reports and streams.
	name = "disks"
	// askTimeout limits a question to a node, and maxAnswer its answer in bytes.
	askTimeout = 5 * time.Second
	maxAnswer  = 64 << 10
)

// report is a node's part of its report. It is absent if the node has no disks.
type report struct {
	// Starting means that the node has disks, but the daemon has not learned their statuses yet.
	Starting bool           `json:"starting,omitempty"`
	Disks    []state.Status `json:"disks,omitempty"`
	// Contents repeats the plan's, by disk ID. Restored masters may have older contents, or none.
	Contents map[string]versionedContents `json:"contents,omitempty"`
	// Stored lists the IDs of all disks in the data directory, including those from before the node joined again.
	Stored []string `json:"stored,omitempty"`
}

// planned is one disk in a node's plan.
type planned struct {
	server.Disk
	Contents versionedContents `json:"contents"`
	// IdleBoot names a boot in which the node has stopped its containers for good, and must unmount the disk.
	IdleBoot string `json:"idle_boot,omitempty"`
}

// versionedContents is a disk's Contents at a Version of its record.
type versionedContents struct {
	App     string `json:"app"`
	Version uint64 `json:"version"`
	Contents
}

// reporter keeps a node's report up to date.
type reporter struct {
	node *feature.Node
	mu   sync.Mutex
	last report
}

func (r *reporter) update(change func(*report)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.last.Stored = storedDiskIDs(r.node.DataDir)
	change(&r.last)
	if len(r.last.Stored)+len(r.last.Disks) > 0 {
		r.node.Report(name, r.last)
	} else {
		r.node.Report(name, nil)
	}
}

// question asks a node for its room and, if ID is set, about that disk.
type question struct {
	ID string `json:"id,omitempty"`
}

type answer struct {
	// Unsupported is why the node cannot hold disks. Free is its free space in bytes.
	Unsupported string      `json:"unsupported,omitempty"`
	Free        int64       `json:"free"`
	Live        server.Live `json:"live"`
	// Allocated is the space that each disk takes, by ID. It is absent if the question has an ID.
	Allocated map[string]int64 `json:"allocated,omitempty"`
}

// ServeNode connects the node's plan and report to its disk service, and returns the service's client.
func ServeNode(n *feature.Node) *server.Client {
	reporter := &reporter{node: n}
	reporter.update(func(r *report) { r.Starting = len(r.Stored) > 0 })
	client := server.NewClient(server.Options{
		Node: n.ID, DataDir: n.DataDir, RunDir: n.RunDir, Program: n.Program, Logger: n.Logger,
		Changed: func(statuses []state.Status) {
			reporter.update(func(r *report) {
				auditUnblocked(n, *r, statuses)
				r.Starting = false
				r.Disks = statuses
			})
		},
	})
	n.Go(client.Run)

	var own []planned // the agent passes one plan at a time
	apply := func(plan json.RawMessage, contested bool) {
		var list []planned
		if err := json.Unmarshal(plan, &list); err != nil && plan != nil {
			n.Logger.Error("cannot read the plan's disks; leaving them as they are", "error", err)
			return
		}
		if contested {
			list = mergeContestedPlan(own, list)
		} else {
			own = list
		}
		var disks []server.Disk
		reporter.update(func(r *report) {
			contents := map[string]versionedContents{}
			for _, p := range list {
				p.Unmount = p.IdleBoot != "" && p.IdleBoot == machine.StartID()
				disks = append(disks, p.Disk)
				contents[p.Record.ID] = p.Contents
				// Restored masters may send older contents, and learn the newer ones from this report.
				if had := r.Contents[p.Record.ID]; p.Record.Asking != 0 && had.Version > p.Contents.Version {
					contents[p.Record.ID] = had
				}
			}
			r.Contents = contents
		})
		client.Apply(disks)
	}
	n.OnPlan(name, func(plan json.RawMessage) { apply(plan, false) })
	n.OnContestedPlan(name, func(plan json.RawMessage) { apply(plan, true) })

	n.Handle(name, func(ctx context.Context, request json.RawMessage, s io.ReadWriter) (err error) {
		var q question
		if err := json.Unmarshal(request, &q); err != nil {
			return api.Invalidf("invalid question about disks: %w", err)
		}
		a := answer{Unsupported: server.Unsupported()}
		if q.ID == "" {
			a.Allocated = allocated(n.DataDir)
		}
		if a.Free, _, err = hostdisk.Space(n.DataDir); err == nil && q.ID != "" {
			a.Live, err = client.Live(ctx, q.ID)
		}
		if err != nil {
			return err
		}
		return json.NewEncoder(s).Encode(a)
	})
	serveRepair(n, client)
	return client
}

// mergeContestedPlan returns the disks of a node that keeps its own plan. It answers the masters' questions and follows
// their records, which build on its answers. It neither adds, fills nor deletes a disk for them.
func mergeContestedPlan(own, contested []planned) []planned {
	list := slices.Clone(own)
	for _, p := range contested {
		asking := p.Record.Asking != 0
		i := slices.IndexFunc(own, func(o planned) bool { return o.Record.ID == p.Record.ID })
		if i < 0 {
			if asking {
				list = append(list, p)
			}
			continue
		}
		buildsOnOwn := !own[i].Remove && p.Record.Version >= own[i].Record.Version
		if !p.Remove && (asking || buildsOnOwn) {
			p.Dirs = own[i].Dirs
			list[i] = p
		}
	}
	return list
}

// auditUnblocked records each `piccolo volume unblock` when its effect shows, because that command bypasses the daemon.
func auditUnblocked(n *feature.Node, before report, statuses []state.Status) {
	for _, s := range statuses {
		wasAlone := func(old state.Status) bool { return old.ID == s.ID && old.Alone }
		if s.Alone && !slices.ContainsFunc(before.Disks, wasAlone) {
			app := before.Contents[s.ID].App
			go n.Audit(auth.AuditEntry{
				Principal: "root",
				Action:    "volumes:takeover",
				Operation: "unblock volume",
				Resource:  app,
				App:       app,
				Outcome:   auth.OutcomeOK,
			})
		}
	}
}

// storedDiskIDs returns the IDs of the disks that have a directory on this node.
func storedDiskIDs(dataDir string) (ids []string) {
	entries, _ := os.ReadDir(server.DiskDir(dataDir, "")) // the directory is usually missing
	for _, e := range entries {
		ids = append(ids, e.Name())
	}
	return ids
}

// ask sends a question to a node.
func (s *Service) ask(ctx context.Context, node string, q question) (a answer, err error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	stream, err := s.h.Open(ctx, node, name, q)
	if err != nil {
		return a, err
	}
	defer stream.Close()
	err = json.NewDecoder(io.LimitReader(stream, maxAnswer)).Decode(&a)
	return a, err
}
