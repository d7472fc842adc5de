package resttest

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Apps are the cluster's apps, of which "shop" is there from the beginning, and
// its secrets and configs.
type Apps struct {
	mu      sync.Mutex
	record  workload.AppRecord
	history []workload.App // the newest first
	files   map[workload.FileKind][]workload.File
}

// App is one that can be deployed, as JSON.
const App = `{"name":"shop","services":[{"name":"web","mode":"replicated","replicas":2,"spec":{"image":"localhost/web:2","restart":{"policy":"always"},"stop_grace":"10s"},
"update":{"parallelism":1,"monitor":"5s","failure_action":"rollback"},"rollback":{"parallelism":1,"monitor":"5s","failure_action":"pause"},"move_after":"2s"}]}`

func newApps() *Apps {
	app := workload.App{Name: "shop", Revision: 1, CreatedAt: At(), By: "admin", Reason: "deploy", Services: []workload.Service{{
		Name: "web", Mode: workload.ModeReplicated, Replicas: 1, Spec: workload.ContainerSpec{Image: "localhost/web:1", Restart: workload.Restart{Policy: workload.RestartAlways}},
	}}}
	return &Apps{record: workload.AppRecord{Name: "shop", Revision: 1}, history: []workload.App{app}, files: map[workload.FileKind][]workload.File{}}
}

func (a *Apps) known(name string) error {
	if name != a.record.Name {
		return fmt.Errorf("app %q: %w", name, store.ErrNotFound)
	}
	return nil
}

// App returns what is wanted of it.
func (a *Apps) App(name string) (workload.AppRecord, workload.App, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.record, a.history[0], a.known(name)
}

// Revisions are all that there ever were.
func (a *Apps) Revisions(name string) []workload.App {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.known(name) != nil {
		return nil
	}
	return slices.Clone(a.history)
}

// PutApp adds a revision of the one app.
func (a *Apps) PutApp(_ context.Context, app workload.App, by, reason string) (workload.App, bool, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.record.Revision++
	app.Revision, app.CreatedAt, app.By, app.Reason = a.record.Revision, At(), by, reason
	a.history = slices.Insert(a.history, 0, app)
	return app, true, nil
}

// Adapt leaves the app as it is.
func (a *Apps) Adapt(app workload.App) (workload.App, []string) { return app, nil }

// ReviseApp adds one that edit makes of the newest.
func (a *Apps) ReviseApp(ctx context.Context, name, by, reason string, edit func(*workload.App) error) (workload.App, bool, error) {
	_, app, err := a.App(name)
	if err != nil {
		return app, false, err
	}
	app = app.Clone()
	if err := edit(&app); err != nil {
		return app, false, err
	}
	return a.PutApp(ctx, app, by, reason)
}

// EditApp changes the record.
func (a *Apps) EditApp(_ context.Context, name string, edit func(*workload.AppRecord, workload.Rollout) error) (workload.AppRecord, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if err := a.known(name); err != nil {
		return a.record, err
	}
	return a.record, edit(&a.record, workload.Rollout{})
}

// RemoveApp only checks the name.
func (a *Apps) RemoveApp(_ context.Context, name string) error { return a.known(name) }

// StartWithout only checks the name.
func (a *Apps) StartWithout(_ context.Context, name string) (bool, error) {
	return false, a.known(name)
}

// Apps describes the one app.
func (a *Apps) Apps() []workload.AppStatus {
	a.mu.Lock()
	defer a.mu.Unlock()
	rollout := workload.Rollout{App: "shop", Revision: a.record.Revision, State: workload.RolloutDone, Good: a.record.Revision, Since: At()}
	return []workload.AppStatus{workload.Describe(a.record, a.history[0], rollout, instances())}
}

// Volumes are one of the app that is there, and one of an app that was.
func (a *Apps) Volumes() []workload.KeptVolume {
	return []workload.KeptVolume{
		{Name: "piccolo-old-data", Node: "n-1", NodeName: "board"},
		{Name: "piccolo-shop-data", App: "shop", Volume: "data", Node: "n-1", NodeName: "board", UsedBy: []string{"shop-web-1-0123abcd"}},
	}
}

// Instances of the one app.
func (s *State) Instances(string) []workload.InstanceStatus { return instances() }

func instances() []workload.InstanceStatus {
	return []workload.InstanceStatus{{ID: "shop-web-1-0123abcd", App: "shop", Service: "web", Slot: "1", Revision: 1, Image: "localhost/web:1",
		State: workload.StateRunning, Since: At(), Container: "c1", Node: "n-1", NodeName: "board"}}
}

// Running returns the newest revision.
func (a *Apps) Running(name string) (workload.App, error) {
	_, app, err := a.App(name)
	return app, err
}

// Pinned returns the app unchanged.
func (a *Apps) Pinned(app workload.App) workload.App { return app }

// AsWritten returns the app unchanged.
func (a *Apps) AsWritten(app workload.App) workload.App { return app }

// TryApp would start one instance.
func (a *Apps) TryApp(app workload.App, _ []string) (placement.Schedule, []string, error) {
	return placement.Schedule{Moves: []placement.Move{{App: app.Name, Instance: app.Name + "-web-1-0123abcd", To: "n-1", ToName: "board", Why: "it is new"}}}, nil, nil
}

// Files of a kind.
func (a *Apps) Files(kind workload.FileKind) []workload.File {
	a.mu.Lock()
	defer a.mu.Unlock()
	return append([]workload.File{}, a.files[kind]...)
}

// File by its name.
func (a *Apps) File(kind workload.FileKind, name string) (workload.File, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, f := range a.files[kind] {
		if f.Name == name {
			return f, nil
		}
	}
	return workload.File{}, fmt.Errorf("%s %q: %w", kind, name, store.ErrNotFound)
}

// PutFile adds one.
func (a *Apps) PutFile(_ context.Context, kind workload.FileKind, name string, content []byte, by string) (workload.File, bool, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	f := workload.File{Name: name, Version: "v1", Bytes: len(content), CreatedAt: At(), By: by, UsedBy: []string{"shop"}, Content: content}
	a.files[kind] = append(a.files[kind], f)
	return f, true, nil
}

// BringFile adds one, too.
func (a *Apps) BringFile(ctx context.Context, kind workload.FileKind, _, name string, content []byte, by string, _ bool) (workload.File, bool, error) {
	return a.PutFile(ctx, kind, name, content, by)
}

// RemoveFile refuses: each is used.
func (a *Apps) RemoveFile(_ context.Context, kind workload.FileKind, name string) error {
	if _, err := a.File(kind, name); err != nil {
		return err
	}
	return fmt.Errorf("remove %s %s: %w: used by shop", kind, name, topology.ErrTransition)
}

// FileFor gives what there is.
func (a *Apps) FileFor(_ context.Context, _, _ string, kind workload.FileKind, name string) (workload.File, error) {
	return a.File(kind, name)
}

// Addresses of the cluster: one.
func (a *Apps) Addresses() []workload.ClusterAddress {
	return []workload.ClusterAddress{{Address: address(), CreatedAt: At(), By: "admin", Holder: "board", Nodes: []string{"board"}}}
}

func address() netip.Addr { return netip.MustParseAddr("10.0.0.50") }

// AddressAllowed says who can ask for one.
func (a *Apps) AddressAllowed(netip.Addr) ([]topology.Node, error) {
	return []topology.Node{{ID: "board", Name: "board"}}, nil
}

// PutAddress does nothing.
func (a *Apps) PutAddress(context.Context, netip.Addr, string, string) error { return nil }

// RemoveAddress knows the one.
func (a *Apps) RemoveAddress(_ context.Context, x netip.Addr) error {
	if x != address() {
		return fmt.Errorf("address %s: %w", x, store.ErrNotFound)
	}
	return nil
}
