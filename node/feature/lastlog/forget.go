package lastlog

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

const (
	// forgetName identifies the nodes' handler that deletes the output of the apps in its request.
	forgetName = "forget-previous-logs"
	// forgetAgain is the pause after a node did not answer.
	forgetAgain = 10 * time.Second
)

// forgetter is the leader's loop that deletes the output of removed apps, which a new app of the same
// name must not read.
type forgetter struct {
	h    *feature.Host
	term store.Term
	seen map[string]workload.App
	// owed has the removed apps that each node has yet to forget. A node without an entry must be asked what it has.
	owed map[string][]string
	// removals is the count of removed apps at the last step.
	removals uint64
}

func (f *forgetter) step(ctx context.Context, w records.Writer) (again time.Duration) {
	if f.seen == nil || f.term != w.Term {
		f.term = w.Term
		f.seen = map[string]workload.App{}
		f.owed = map[string][]string{}
	}
	nodes := f.h.Cluster.Nodes()
	maps.DeleteFunc(f.owed, func(id string, _ []string) bool {
		return !slices.ContainsFunc(nodes, func(n topology.Node) bool { return n.ID == id })
	})
	if removals := f.h.Status().Removals(); removals != f.removals {
		// An app may have come and gone between two steps. Only the nodes then know its name.
		f.removals = removals
		maps.DeleteFunc(f.owed, func(_ string, owed []string) bool { return len(owed) == 0 })
	}
	removed := f.removed()
	for _, n := range nodes {
		owed, asked := f.owed[n.ID]
		if owed = slices.Compact(slices.Sorted(slices.Values(append(owed, removed...)))); len(owed) > 0 {
			owed = owed[:min(len(owed), maxFiles)] // the node's answer names the rest
			f.owed[n.ID] = owed
		} else if asked {
			continue
		}
		unreachable := n.Lost() || n.Status == topology.StatusPending
		if unreachable {
			continue
		}
		a := feature.Ask[[]string](ctx, f.h, []topology.Node{n}, forgetName, owed)[0]
		if a.Err != nil {
			again = cmp.Or(again, forgetAgain)
			continue
		}
		f.owed[n.ID] = nil
		for _, name := range a.Value {
			if _, known := f.seen[name]; !known { // the next step finds out whether it exists
				f.seen[name] = workload.App{}
				again = time.Millisecond
			}
		}
	}
	return again
}

// removed returns the apps that were removed since the last call, even if they have been deployed again.
func (f *forgetter) removed() (names []string) {
	for name := range f.seen {
		if _, _, exists := f.h.Rollout(name); !exists {
			names = append(names, name)
			delete(f.seen, name)
		}
	}
	for _, app := range f.h.Apps() {
		record, _, _ := f.h.Rollout(app.Name)
		was := f.seen[app.Name]
		// Each of these shows that the app was removed and deployed again since it was last seen.
		revisionsRestarted := record.Revision < was.Revision
		revisionReplaced := app.Revision == was.Revision && !app.CreatedAt.Equal(was.CreatedAt)
		seenBeforeFirstRevision := 0 < was.Revision && was.Revision < record.FirstRevision
		if revisionsRestarted || revisionReplaced || seenBeforeFirstRevision {
			names = append(names, app.Name)
		}
		f.seen[app.Name] = workload.App{Revision: app.Revision, CreatedAt: app.CreatedAt}
	}
	return names
}

// forget deletes the output of the apps that a request lists, and discards that of their remaining containers.
// It answers with the apps that are left. The request does not list what to keep, because it may arrive after
// another deploy.
func (m *memory) forget(_ context.Context, request json.RawMessage, s io.ReadWriter) error {
	var removed []string
	if err := json.Unmarshal(request, &removed); err != nil {
		return err
	}
	f := m.files
	left := map[string]bool{}
	unwanted := func(file, _ string) bool {
		app, _, _ := strings.Cut(file, ",")
		app, _ = url.PathUnescape(app)
		if app != "" && !slices.Contains(removed, app) {
			left[app] = true
		}
		return !left[app]
	}
	var ids []string
	for _, c := range m.Containers() {
		if f.discards(c) || unwanted(prefix(c.Labels[workload.LabelApp], ""), "") {
			ids = append(ids, c.ID)
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	m.mu.Lock()
	f.discarded.Store(&ids)
	maps.DeleteFunc(m.crashes, unwanted)
	m.mu.Unlock()
	maps.DeleteFunc(f.unsaved, unwanted)
	var err error
	entries, _ := os.ReadDir(f.dir) // it may not exist yet
	for _, e := range entries {
		if unwanted(e.Name(), "") {
			err = errors.Join(err, os.Remove(filepath.Join(f.dir, e.Name())), disk.SyncDir(f.dir))
		}
	}
	if err != nil {
		return err
	}
	return json.NewEncoder(s).Encode(slices.Collect(maps.Keys(left)))
}
