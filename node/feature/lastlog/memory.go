package lastlog

import (
	"context"
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/renameio/v2"
	"golang.org/x/time/rate"

	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/node/host/unit"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology"
)

const (
	// A slot's first saveBurst crashes are saved at once. Then its latest crash is saved every saveEvery, and when the
	// daemon stops, so that a crash loop does not wear the card.
	saveBurst = 3
	saveEvery = time.Hour
	// terminated is the exit code after SIGTERM.
	terminated = 143
)

// memory manages the logs in memory.
type memory struct {
	*feature.Node
	files *files
	logs  *podman.LogDir
	// enabled is true if new containers get a log in memory.
	enabled atomic.Bool
	changed chan struct{}
	// limits belongs to run. It is keyed by file name.
	limits map[string]*rate.Limiter

	mu sync.Mutex
	// noted holds the start time of the last run whose crash was noted, by container ID.
	noted map[string]time.Time
	// crashes holds new output for files.unsaved, so that a restart does not wait for the card.
	crashes map[string]string
}

// memoryMarker exists in the run directory while new containers log to memory.
const memoryMarker = "logs-in-memory"

// InMemory reports whether the daemon with the given run directory keeps the logs of new containers in memory.
func InMemory(runDir string) bool {
	_, err := os.Stat(filepath.Join(runDir, memoryMarker))
	return err == nil
}

func serveMemory(n *feature.Node, f *files, onCard bool) *memory {
	m := &memory{
		Node: n, files: f, logs: podman.NewLogDir(unit.LogDir(n.RunDir)), changed: make(chan struct{}, 1),
		limits: map[string]*rate.Limiter{}, noted: map[string]time.Time{}, crashes: map[string]string{},
	}
	n.OnPlan(name, func(part json.RawMessage) {
		var storage string
		_ = json.Unmarshal(part, &storage) // without a setting, logs go to the journal
		m.enabled.Store(storage == topology.LogStorageMemory || storage == topology.LogStorageAuto && onCard)
		// An error only affects the advice of `piccolo check`.
		marker := filepath.Join(n.RunDir, memoryMarker)
		if m.enabled.Load() {
			_ = os.WriteFile(marker, nil, 0o600)
		} else {
			_ = os.Remove(marker)
		}
	})
	n.OnCreate(m.assign)
	n.OnStart(func(c podman.Container) {
		m.recordCrash(c) // a quick restart may never show in the list of containers
		if err := m.logs.Prepare(c); err != nil {
			n.Logger.Warn("cannot prepare the container's log in memory", "container", c.Name, "error", err)
		}
	})
	n.OnContainers(func() { wake.Up(m.changed) })
	n.Go(m.run)
	return m
}

func (m *memory) assign(s *podman.Spec) {
	if !m.enabled.Load() {
		return
	}
	if err := m.logs.Assign(s); err != nil {
		m.Event("LogInJournal", s.Labels[workload.LabelApp], s.Labels[workload.LabelService], workload.SeverityWarning,
			workload.Say("container ", s.Name, " logs to the journal instead of memory: ", err.Error()))
	}
}

func (m *memory) run(ctx context.Context) error {
	defer m.logs.Close()
	for again := (<-chan time.Time)(nil); ; {
		select {
		case <-m.changed:
			m.review(ctx)
		case <-again:
		case <-ctx.Done():
			m.save(true)
			return nil
		}
		again = nil
		if m.save(false) {
			again = time.After(saveEvery / 4)
		}
	}
}

// review notes the crashes of the listed containers, and forgets the removed ones.
func (m *memory) review(ctx context.Context) {
	list := m.Containers()
	for _, c := range list {
		m.recordCrash(c)
	}
	m.mu.Lock()
	maps.DeleteFunc(m.noted, func(id string, _ time.Time) bool {
		return !slices.ContainsFunc(list, func(c podman.Container) bool { return c.ID == id })
	})
	m.mu.Unlock()
	if err := m.logs.Sweep(ctx, list, m.Podman.Inspect); err != nil {
		m.Logger.Debug("cannot delete the logs of removed containers", "error", err)
	}
}

// recordCrash keeps the last output of a container if it has crashed and its log is in memory.
func (m *memory) recordCrash(c podman.Container) {
	if c.ExitCode == 0 || c.ExitCode == terminated || !m.logs.Has(c) {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.noted[c.ID].Equal(c.StartedAt) || m.files.discards(c) {
		return
	}
	m.noted[c.ID] = c.StartedAt
	if m.Stopping != nil && m.Stopping() { // the shutdown must not displace an earlier crash
		return
	}
	file, text, err := lastOutput(c, func(deliver func(podman.LogLine) error) error {
		return m.logs.Tail(c, maxLines, deliver)
	})
	if err != nil || text == "" {
		return
	}
	m.crashes[file] = text
	wake.Up(m.changed)
}

// save writes the output of the crashes that are due, or of all, and reports whether any are left.
func (m *memory) save(all bool) (left bool) {
	f := m.files
	f.mu.Lock()
	defer f.mu.Unlock()
	m.mu.Lock()
	maps.Copy(f.unsaved, m.crashes)
	clear(m.crashes)
	m.mu.Unlock()
	maps.DeleteFunc(m.limits, func(_ string, l *rate.Limiter) bool { return l.Tokens() >= saveBurst })
	for file, text := range f.unsaved {
		if m.limits[file] == nil {
			m.limits[file] = rate.NewLimiter(rate.Every(saveEvery), saveBurst)
		}
		if !all && !m.limits[file].Allow() {
			continue
		}
		delete(f.unsaved, file)
		if err := f.saveDurably(file, text); err != nil {
			m.Logger.Warn("cannot save the output of a crashed container", "error", err)
		}
	}
	return len(f.unsaved) > 0
}

// saveDurably replaces a file so that it survives a power cut. The caller holds mu.
func (f *files) saveDurably(file, text string) error {
	if err := f.makeRoom(file); err != nil {
		return err
	}
	path := filepath.Join(f.dir, file)
	if err := renameio.WriteFile(path, []byte(text), 0o600, renameio.WithTempDir(f.dir)); err != nil {
		return err
	}
	return disk.SyncDir(f.dir)
}
