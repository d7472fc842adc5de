package transfer

import (
	"context"
	"encoding/json"
	"io"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/topology"
)

// CaptureFormat is the format from which a node can run Capture, and applies the deletions in its archives.
const CaptureFormat = 6

// captureJob is the part of a job that describes a capture.
type captureJob struct {
	Places      []Place `json:"places,omitempty"`
	AlwaysPause bool    `json:"always_pause,omitempty"`
	// Known is set for an incremental capture. It has the bytes of each place's stamps, with which the input begins.
	Known []int64 `json:"known,omitempty"`
	// Scratch lists the directories that may hold the local copy. The node sets it.
	Scratch []string `json:"scratch,omitempty"`
	// Freezers has the control files of the cgroups to thaw.
	Freezers []string `json:"freezers,omitempty"`
}

// CaptureOptions configures Capture.
type CaptureOptions struct {
	// Places must be on one node. Archives has a writer for each.
	Places   []Place
	Archives []io.Writer
	// Known, if set, has capture.Volume.Known for each place, for capture.ReadStamps. The archives then omit content, as
	// package tarstream describes.
	Known []*io.SectionReader
	// Record is that of Options.
	Record bool
	// App is the app whose health checks are suspended during a pause, because they may depend on a paused service.
	App string
	// Stop, if set, stops services before the last step, even if no file changes. start lets them run again.
	Stop func() (start func(), err error)
}

// Captured describes the state in the archives of a capture.
type Captured struct {
	// Time is by the master's clock.
	Time time.Time `json:"-"`
	// Pause is how long containers were paused or stopped.
	Pause topology.Duration `json:"pause,omitempty"`
	// Inconsistent means that files changed even during the pause, so the places may never have had this state.
	Inconsistent bool `json:"inconsistent,omitempty"`
}

// Capture writes uncompressed tar archives with a state that all places had at one instant. The containers that can
// write to them keep running, and are paused only to copy the files that have changed meanwhile. After an error, an
// archive may look complete but lack files.
func Capture(ctx context.Context, h *feature.Host, node topology.Node, o CaptureOptions) (c Captured, err error) {
	if err := topology.Understood([]topology.Node{node}, CaptureFormat, "pausing a service"); err != nil {
		return c, err
	}
	j := job{
		Do:      doCapture,
		Options: Options{Record: o.Record},
		Capture: captureJob{Places: o.Places, AlwaysPause: o.Stop != nil},
	}
	for _, stamps := range o.Known {
		j.Capture.Known = append(j.Capture.Known, stamps.Size())
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	s, err := h.Open(ctx, node.ID, streamName, j)
	if err != nil {
		return c, err
	}
	var sending sync.WaitGroup
	defer sending.Wait()
	defer s.Close()
	sending.Go(func() { // the node may refuse the job before it has read them
		if err := sendStamps(s, o.Known); err != nil {
			cancel(err)
		}
	})
	p := &servicePause{host: h, CaptureOptions: o}
	defer p.end()

	err = readFrames(s, func(f frame) (err error) {
		switch {
		case f.kind == framePause:
			sending.Wait()
			if err = p.begin(ctx); err == nil {
				_, err = s.Write([]byte{framePause})
			}
		case f.kind == frameTaken:
			err = json.Unmarshal(f.data, &c)
			c.Time = h.Now()
			c.Pause = max(c.Pause, topology.Duration(p.end()))
		case f.place < len(o.Archives):
			_, err = o.Archives[f.place].Write(f.data)
		}
		return err
	})
	return c, causeIfFailed(ctx, err)
}

// sendStamps writes the input of an incremental capture. It returns only the errors of known. If a write fails, so does
// reading the capture's output.
func sendStamps(out io.Writer, known []*io.SectionReader) error {
	for _, stamps := range known {
		in := &source{Reader: stamps}
		if _, err := io.Copy(out, in); err != nil {
			return in.failed()
		}
	}
	return nil
}

// stampBytes returns the size of what sendStamps writes.
func (j captureJob) stampBytes() (total int64) {
	for _, size := range j.Known {
		total += size
	}
	return total
}

// servicePause is the master's part of a pause.
type servicePause struct {
	CaptureOptions
	host *feature.Host
	// undo has the steps that end it. stopped is when the services' stop was requested, if it was.
	undo    []func()
	stopped time.Time
}

func (p *servicePause) begin(ctx context.Context) error {
	p.undo = append(p.undo, suspendChecks(ctx, p.host, p.App))
	if p.Stop == nil {
		return nil
	}
	p.stopped = time.Now()
	start, err := p.Stop()
	if err == nil {
		p.undo = append(p.undo, start)
	}
	return err
}

// end returns how long the services were stopped. It may be called more than once.
func (p *servicePause) end() (stoppedFor time.Duration) {
	for _, undo := range slices.Backward(p.undo) {
		undo()
	}
	p.undo = nil
	if p.stopped.IsZero() {
		return 0
	}
	return time.Since(p.stopped)
}

const (
	// checksStream suspends the health checks of an app on a node for as long as it is open.
	checksStream = "suspend-checks"
	// suspendTimeout is how long a pause waits for the nodes to confirm that.
	suspendTimeout = 2 * time.Second
	// maxSuspension ends it even if the master hangs.
	maxSuspension = 30 * time.Minute
)

// suspendChecks suspends the health checks of an app on all its nodes that respond, until resume is called.
func suspendChecks(ctx context.Context, h *feature.Host, app string) (resume func()) {
	ctx, resume = context.WithCancel(ctx)
	var nodes []string
	for _, i := range h.Status().Placed(app) {
		if n, err := h.Cluster.Node(i.Node); err == nil && !n.Lost() && n.Format >= CaptureFormat {
			nodes = append(nodes, n.ID)
		}
	}
	var asking sync.WaitGroup
	for _, id := range slices.Compact(slices.Sorted(slices.Values(nodes))) {
		asking.Go(func() {
			ctx, cancel := context.WithCancel(ctx) // closes the stream
			defer time.AfterFunc(suspendTimeout, cancel).Stop()
			if s, err := h.Open(ctx, id, checksStream, app); err == nil {
				_, _ = s.Read(make([]byte, 1)) // a backup does not depend on the other nodes
			}
		})
	}
	asking.Wait()
	return resume
}

// serveChecks is the node's handler of checksStream.
func (n local) serveChecks(ctx context.Context, request json.RawMessage, s io.ReadWriter) error {
	var app string
	if err := json.Unmarshal(request, &app); err != nil || n.Runner == nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, maxSuspension)
	defer cancel()
	defer n.Runner.SuspendChecks(app)()
	if _, err := s.Write([]byte{framePause}); err != nil {
		return err
	}
	<-ctx.Done()
	return nil
}
