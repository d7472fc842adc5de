package volume

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
)

// fullDisks adds the largest volume to the hint of a node's alert about disk space. Measuring reads all directories, so
// the leader does it only when such an alert is raised or changes its severity.
type fullDisks struct {
	*server
	mu sync.Mutex
	// largest describes the largest volume for each active alert, or has "" if none matters. The map is never modified.
	largest map[spaceAlert]string
}

type spaceAlert struct {
	id       string
	severity workload.Severity
	raised   int64
}

func spaceAlertOf(a workload.Alert) spaceAlert {
	return spaceAlert{id: a.ID, severity: a.Severity, raised: a.RaisedAt.Unix()}
}

func (s *server) adviseOnFullDisks() {
	f := &fullDisks{server: s}
	s.Hooks.NodeHint = f.hint
	s.Reconcile(f.update, master.ReportsChanged)
}

func (f *fullDisks) lookUp(a workload.Alert) (text string, measured bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	text, measured = f.largest[spaceAlertOf(a)]
	return text, measured
}

func (f *fullDisks) hint(a *workload.Alert) {
	if text, _ := f.lookUp(*a); text != "" {
		advice := workload.AboutOthers(text + "; delete files in it, move it with `piccolo volume move`, or ")
		hint := workload.Say(advice, a.Hint)
		a.Hint = hint.Plain
		a.HintMarks = hint.Marks
	}
}

func (f *fullDisks) update(ctx context.Context, _ records.Writer) time.Duration {
	largest := map[spaceAlert]string{}
	changed := false
	for _, n := range f.Cluster.Nodes() {
		measure := sync.OnceValue(func() string { return f.largestOn(ctx, n.ID) }) // both checks may be about one disk
		for _, a := range f.ReportOf(n.ID).Alerts {
			aboutSpace := a.Kind == "Readiness/podman_disk" || a.Kind == "Readiness/data_disk"
			if !aboutSpace || n.Lost() {
				continue
			}
			text, measured := f.lookUp(a)
			if !measured {
				text = measure()
				changed = changed || text != ""
			}
			largest[spaceAlertOf(a)] = text
		}
	}
	f.mu.Lock()
	f.largest = largest
	f.mu.Unlock()
	if changed {
		f.Changed()
	}
	return 0
}

// A volume is worth naming from largeVolume bytes, on a disk with less than lowSpace free. No check warns above that.
const (
	largeVolume = 256 << 20
	lowSpace    = 2 << 30
)

// largestOn describes the largest plain volume on the nearly full disks of a node, or returns "".
func (f *fullDisks) largestOn(ctx context.Context, node string) (text string) {
	ctx, cancel := context.WithTimeout(ctx, measureTime)
	defer cancel()
	most := int64(largeVolume)
	plainCopies := slices.DeleteFunc(f.copies(), func(c VolumeCopy) bool { return c.Node != node || c.Disk != nil })
	for _, c := range plainCopies {
		u, err := transfer.On(f.Host, node).Stat(ctx, c.place)
		if err != nil || u.Free >= lowSpace || u.Needs().Bytes < most {
			continue
		}
		most = u.Needs().Bytes
		text = fmt.Sprintf("the largest volume is %s, with %s", c.Ref(), op.Bytes(most))
	}
	return text
}
