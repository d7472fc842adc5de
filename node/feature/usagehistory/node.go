package usagehistory

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"time"

	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/node/master/usage"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// ServeNode adds the part of the feature that runs on every node. It reads only cgroup files, so Podman stays asleep.
func ServeNode(n *feature.Node) {
	n.Handle(countersCall, func(_ context.Context, _ json.RawMessage, s io.ReadWriter) error {
		counters := map[string]counter{}
		for _, c := range n.Containers() {
			if c.PID == 0 || c.Labels[workload.LabelCluster] != n.ClusterID {
				continue
			}
			if cpu, memory, ok := podman.CgroupCounters("/", c); ok {
				service := c.Labels[workload.LabelApp] + "/" + c.Labels[workload.LabelService]
				counters[c.ID[:min(12, len(c.ID))]] = counter{Service: service, CPU: cpu, Memory: memory}
			}
		}
		return json.NewEncoder(s).Encode(counters)
	})
}

// Keep makes a master share its history with the others, load it from a file at the start and save it there at the end.
func Keep(n *feature.Node, h *usage.History, path string) {
	n.Handle(historyCall, func(_ context.Context, _ json.RawMessage, s io.ReadWriter) error {
		return h.Write(s, time.Since(h.Began))
	})
	n.Go(func(ctx context.Context) error {
		if err := load(h, path, n.Clock.Now()); err != nil && !errors.Is(err, fs.ErrNotExist) {
			n.Logger.Warn("cannot load the usage history", "error", err)
		}
		<-ctx.Done()
		if err := save(h, path, n.Clock.Now()); err != nil && !errors.Is(err, fs.ErrNotExist) {
			n.Logger.Warn("cannot save the usage history", "error", err)
		}
		return nil
	})
}

func load(h *usage.History, path string, now time.Time) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		return err
	}
	const year = 365 * 24 * time.Hour
	return h.Merge(z, time.Since(h.Began)-min(max(0, now.Sub(z.ModTime)), year))
}

func save(h *usage.History, path string, now time.Time) error {
	var b bytes.Buffer
	z, _ := gzip.NewWriterLevel(&b, gzip.BestSpeed) // the level is valid
	z.ModTime = now
	if err := errors.Join(h.Write(z, time.Since(h.Began)), z.Close()); err != nil {
		return err
	}
	return disk.WriteFile(path, b.Bytes())
}
