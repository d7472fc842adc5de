package lastlog

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/node/agent"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/podman"
)

const (
	// A node keeps maxFiles files, each with at most maxLines lines of maxLine characters, and at most maxBytes in all.
	maxFiles, maxLines, maxLine, maxBytes = 100, 100, 2000, 32 << 10
	// readTimeout is short, because the container's replacement may be waiting.
	readTimeout = 3 * time.Second
)

// files is a directory with one file per slot, named APP,SERVICE,SLOT.
type files struct {
	mu  sync.Mutex
	dir string
	// unsaved holds the output of crashes that is not on disk yet, by file name.
	unsaved map[string]string
	// discarded lists the containers of removed apps, by ID.
	discarded atomic.Pointer[[]string]
}

func (f *files) discards(c podman.Container) bool {
	ids := f.discarded.Load()
	return ids != nil && slices.Contains(*ids, c.ID)
}

// ServeNode manages the logs in memory, saves the containers' last output, and serves it to the masters.
func ServeNode(n *feature.Node) {
	f := &files{dir: filepath.Join(n.DataDir, datadir.CacheDir, name), unsaved: map[string]string{}}
	n.Handle(forgetName, serveMemory(n, f, agent.OnCard()).forget)
	n.OnRemove(func(ctx context.Context, id string) {
		list := n.Containers()
		if i := slices.IndexFunc(list, func(c podman.Container) bool { return c.ID == id }); i >= 0 {
			if err := f.keep(ctx, n.Podman, list[i]); err != nil {
				n.Logger.Debug("cannot keep the container's last output", "container", list[i].Name, "error", err)
			}
		}
	})
	n.Handle(name, func(_ context.Context, request json.RawMessage, s io.ReadWriter) error {
		var q PreviousLogQuery
		if err := json.Unmarshal(request, &q); err != nil {
			return err
		}
		return json.NewEncoder(s).Encode(f.read(q))
	})
}

// keep saves the end of a container's log, unless it is empty.
func (f *files) keep(ctx context.Context, engine *podman.Engine, c podman.Container) error {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	file, text, err := lastOutput(c, func(deliver func(podman.LogLine) error) error {
		return engine.Logs(ctx, c.ID, podman.LogOptions{Tail: maxLines}, deliver)
	})
	if err != nil || text == "" {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.discards(c) {
		return nil
	}
	delete(f.unsaved, file)
	if err := f.makeRoom(file); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(f.dir, file), []byte(text), 0o600)
}

// lastOutput returns the name of a container's file, and its content for the lines that read delivers.
func lastOutput(
	c podman.Container, read func(deliver func(podman.LogLine) error) error,
) (file, text string, err error) {
	line := streamproto.LogLine{
		Container: c.Name,
		App:       c.Labels[workload.LabelApp],
		Service:   c.Labels[workload.LabelService],
	}
	line.Slot, _ = strconv.Atoi(c.Labels[workload.LabelSlot]) // 0 for a global service
	err = read(func(l podman.LogLine) error {
		line.Time = l.Time
		line.Stream = string(l.Stream)
		line.Text = fmt.Sprintf("%.*s", maxLine, l.Text)
		b, err := json.Marshal(line)
		for text += string(b) + "\n"; len(text) > maxBytes; {
			_, text, _ = strings.Cut(text, "\n")
		}
		return err
	})
	return prefix(line.App, line.Service) + strconv.Itoa(line.Slot), text, err
}

// prefix returns the start of the file names of a service, or of an app if service is empty.
func prefix(app, service string) string {
	return strings.TrimSuffix(url.PathEscape(app)+","+url.PathEscape(service), ",") + ","
}

// makeRoom is called before a file is written, so that the new file stays even if the clock is behind. The caller holds
// mu.
func (f *files) makeRoom(file string) error {
	if err := os.MkdirAll(f.dir, 0o700); err != nil {
		return err
	}
	entries, err := os.ReadDir(f.dir)
	if err != nil {
		return err
	}
	var others []fs.FileInfo
	for _, e := range entries {
		if info, err := e.Info(); err == nil && e.Name() != file {
			others = append(others, info)
		}
	}
	if len(others) >= maxFiles {
		oldest := slices.MinFunc(others, func(a, b fs.FileInfo) int { return a.ModTime().Compare(b.ModTime()) })
		return os.Remove(filepath.Join(f.dir, oldest.Name()))
	}
	return nil
}

// read returns the selected lines. It skips what a power cut has left unreadable.
func (f *files) read(q PreviousLogQuery) (lines []streamproto.LogLine) {
	f.mu.Lock()
	defer f.mu.Unlock()
	names := slices.Collect(maps.Keys(f.unsaved))
	entries, _ := os.ReadDir(f.dir)
	for _, e := range entries {
		names = append(names, e.Name())
	}
	slices.Sort(names)
	for _, file := range slices.Compact(names) {
		if !strings.HasPrefix(file, prefix(q.App, q.Service)) {
			continue
		}
		b, _ := os.ReadFile(filepath.Join(f.dir, file))
		for text := range strings.Lines(cmp.Or(f.unsaved[file], string(b))) {
			var l streamproto.LogLine
			if json.Unmarshal([]byte(text), &l) == nil {
				lines = append(lines, l)
			}
		}
	}
	return lines
}
