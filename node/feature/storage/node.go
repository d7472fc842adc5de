package storage

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/moby/sys/mountinfo"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/host/unit"
	"piccolo.io/piccolo/node/host/wake"
)

// watchInterval is the interval between readings of the error counters, for which the kernel has no event.
const watchInterval = time.Minute

// report is the node's part of its report. It is missing while nothing is wrong.
type report struct {
	// Faulty lists the disks with faults. They have only the fields that an alert needs, so that use changes nothing.
	Faulty []NodeDisk `json:"faulty,omitempty"`
	// Dropped is the mount point of the storage's disk if that has gone away under the running node.
	Dropped string `json:"dropped,omitempty"`
	Failure string `json:"failure,omitempty"`
}

// ServeNode adds the part of the feature that runs on every node.
func ServeNode(n *feature.Node) {
	changed := make(chan struct{}, 1)
	failures := &ioErrors{readLog: kernelErrors}
	n.Handle(name, func(ctx context.Context, request json.RawMessage, s io.ReadWriter) error {
		var step Step
		if err := json.Unmarshal(request, &step); err != nil {
			return err
		}
		if step.Do == doShow {
			state, disks := observe(ctx, n, failures)
			for i, d := range disks {
				disks[i] = d.measured(n.Paths)
			}
			return json.NewEncoder(s).Encode(NodeStorage{
				Disks:    disks,
				Location: state.current,
				Pending:  diskOf(state.next),
				Failure:  state.failure,
				OldFiles: state.old != "",
			})
		}
		out, err := privileged(ctx, n, step)
		wake.Up(changed)
		if err != nil {
			return err
		}
		return json.NewEncoder(s).Encode(out)
	})
	n.Go(func(ctx context.Context) error {
		for ctx.Err() == nil {
			s, disks := observe(ctx, n, failures)
			n.Report(name, reportOf(s, disks))
			if len(s.outdated()) > 0 {
				if _, err := privileged(ctx, n, Step{Do: doRemember}); err != nil && ctx.Err() == nil {
					n.Logger.Warn("cannot copy the node's identity; it may be unable to report a missing disk",
						"error", err)
				}
			}
			if s.tmpOnCard() {
				if _, err := privileged(ctx, n, Step{Do: doMoveTmp}); err != nil && ctx.Err() == nil {
					n.Logger.Warn("cannot move Podman's temporary files to the disk", "error", err)
				}
			}
			select {
			case <-ctx.Done():
			case <-changed:
			case <-time.After(watchInterval):
			}
		}
		return nil
	})
}

func observe(ctx context.Context, n *feature.Node, failures *ioErrors) (s state, _ []NodeDisk) {
	if n.Launch != nil {
		s = readState(stateDir)
	}
	mounts, _ := mountinfo.GetMounts(nil) // without them, the disks are listed as not mounted
	disks := listDisks("/sys", mounts, resolve(n.DataDir), resolve(n.PodmanRoot))
	if err := failures.fill(ctx, disks); err != nil {
		n.Logger.Debug("cannot read the kernel's log for I/O errors", "error", err)
	}
	return s, disks
}

// reportOf returns nil if nothing is wrong.
func reportOf(s state, disks []NodeDisk) *report {
	r := report{Faulty: faulty(disks), Failure: s.failure}
	if s.current != "" && (!s.attached() || !slices.ContainsFunc(disks, func(d NodeDisk) bool { return d.Storage })) {
		r.Dropped = diskOf(s.current)
	}
	if r.Faulty == nil && r.Dropped == "" && r.Failure == "" {
		return nil
	}
	return &r
}

// faulty returns the disks that need an alert.
func faulty(disks []NodeDisk) (out []NodeDisk) {
	for _, d := range disks {
		if d.faults() != nil {
			d.Size = 0
			d.Used = 0
			out = append(out, d)
		}
	}
	return out
}

// privileged runs a step outside the daemon's sandbox.
func privileged(ctx context.Context, n *feature.Node, step Step) (StorageMove, error) {
	var answer struct {
		StorageMove
		api.Problem
	}
	if n.Launch == nil {
		return answer.StorageMove, api.Conflictf("the node does not run under systemd").
			WithHint("move its directories by hand")
	}
	null, err := os.Open(os.DevNull)
	if err != nil {
		return answer.StorageMove, err
	}
	defer null.Close()
	r, w, err := os.Pipe()
	if err != nil {
		return answer.StorageMove, err
	}
	defer r.Close()
	defer context.AfterFunc(ctx, func() { _ = r.Close() })()
	step.DataDir = n.DataDir
	argv := []string{n.Program, "-o", "json", Command, step.String()}
	err = unit.Attach(ctx, "piccolo-storage-step", "Check or change Piccolo's storage", argv, null, w, w)
	if err = errors.Join(err, w.Close()); err == nil {
		err = json.NewDecoder(r).Decode(&answer)
	}
	switch {
	case err != nil:
		err = fmt.Errorf("run %s: %w", Command, err)
	case answer.Detail != "":
		err = &api.Error{Kind: answer.Kind, Message: answer.Detail, Hint: answer.Hint}
	}
	return answer.StorageMove, err
}
