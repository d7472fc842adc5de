package place

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
)

const (
	prefetchStream = "prefetch"
	// resultTime is how long the result of a background pull counts. pullPause precedes its second attempt.
	resultTime, pullPause = time.Minute, 2 * time.Second
)

func servePrefetch(n *feature.Node) {
	n.Handle(prefetchStream, func(ctx context.Context, request json.RawMessage, _ io.ReadWriter) error {
		var spec workload.ContainerSpec
		if err := json.Unmarshal(request, &spec); err != nil {
			return err
		}
		if err := n.Prefetch(ctx, spec); err != nil {
			return api.Conflictf("%w", err)
		}
		return nil
	})
}

// Prefetch brings a node the images of the apps' services that use the data with the given keys, while those services
// still run. That shortens the downtime, and keeps them from stopping for an image that cannot be had.
func (s *Service) Prefetch(ctx context.Context, node string, keys []string, apps ...workload.App) error {
	lock, err := s.acquireOrWait(ctx, holdRecord{Keys: keys, Standby: node})
	if err != nil {
		return err
	}
	defer lock.Release()
	for _, app := range apps {
		if err := s.pull(lock.Context(), node, keys, app); err != nil {
			return err
		}
	}
	return nil
}

// pull returns an error of KindConflict if the node has tried and failed.
func (s *Service) pull(ctx context.Context, node string, keys []string, app workload.App) error {
	n, err := s.h.Cluster.Node(node)
	if err != nil {
		return err
	}
	record, _, _ := s.h.Rollout(app.Name)
	data := app.Data()
	for _, service := range app.Services {
		mounts := func(d workload.Data) bool {
			return slices.Contains(keys, d.Key) && slices.Contains(d.Services, service.Name)
		}
		moves := slices.ContainsFunc(data, mounts) || mounts(AnonymousOf(app.Name, service.Name))
		if !moves || service.Replicas == 0 || record.Stops(service.Name) {
			continue
		}
		text := fmt.Sprintf("pulling the image of %s/%s on %s", app.Name, service.Name, n.Name)
		op.Report(ctx, op.Progress{Text: text})
		for _, service.Spec.Image = range service.Spec.Images() {
			if err := s.PullImage(ctx, node, service.Spec); err != nil {
				e := *api.Classify(err)
				e.Message = fmt.Sprintf("node %s cannot get the image of %s/%s, so the service was not stopped: %s",
					n.Name, app.Name, service.Name, e.Message)
				return &e
			}
		}
	}
	return nil
}

// PullImage makes a node pull the image of a spec, unless it has that.
func (s *Service) PullImage(ctx context.Context, node string, spec workload.ContainerSpec) error {
	imageOnly := workload.ContainerSpec{Image: spec.Image, Platform: spec.Platform, PullPolicy: spec.PullPolicy}
	stream, err := s.h.Open(ctx, node, prefetchStream, imageOnly)
	if err != nil {
		return err
	}
	defer stream.Close()
	_, err = io.Copy(io.Discard, stream)
	return err
}

// downloads holds the leader's background pulls, by node and keys.
type downloads struct {
	mu  sync.Mutex
	all map[string]*download
}

type download struct {
	node, app, rollout string
	keys               []string
	cancel             context.CancelFunc
	done               bool
	err                error
}

// rolloutOf identifies one attempt to roll out a revision.
func (s *Service) rolloutOf(app workload.App) string {
	record, _, _ := s.h.Rollout(app.Name)
	return fmt.Sprint(app.Revision, app.CreatedAt.UnixNano(), record.Turns)
}

// Prefetched is Prefetch for the leader's loops. It pulls in the background, reports whether that has succeeded, and
// wakes the loops when it ends. A failure also fails the app's update, if one is in progress.
func (s *Service) Prefetched(ctx context.Context, node string, keys []string, app workload.App) (bool, error) {
	if !slices.ContainsFunc(keys, func(key string) bool { return len(s.h.Users(key)) > 0 }) {
		return true, nil // nothing would stop
	}
	id := fmt.Sprint(node, keys)
	rollout := s.rolloutOf(app)
	s.downloads.mu.Lock()
	defer s.downloads.mu.Unlock()
	if d := s.downloads.all[id]; d != nil && d.rollout == rollout {
		return d.done && d.err == nil, d.err
	} else if d != nil {
		d.cancel()
	}
	d := &download{node: node, app: app.Name, rollout: rollout, keys: keys}
	ctx, d.cancel = context.WithCancel(ctx)
	s.downloads.all[id] = d
	go s.download(ctx, id, d, app) // ends with the term
	return false, nil
}

// download runs a background pull, and forgets it after resultTime.
func (s *Service) download(ctx context.Context, id string, d *download, app workload.App) {
	defer d.cancel()
	announce := func(change func()) {
		s.downloads.mu.Lock()
		change()
		s.downloads.mu.Unlock()
		s.h.Changed()
	}
	s.h.Changed() // the node's plan must list the images
	err := s.pull(ctx, d.node, d.keys, app)
	if err != nil && wake.Sleep(ctx, pullPause) {
		err = s.pull(ctx, d.node, d.keys, app)
	}
	if err == nil || api.Classify(err).Kind == api.KindConflict { // a broken connection says nothing about the image
		announce(func() {
			d.done = true
			d.err = err
		})
		wake.Sleep(ctx, resultTime)
	}
	announce(func() {
		if s.downloads.all[id] == d {
			delete(s.downloads.all, id)
		}
	})
}

// downloadHomes makes the nodes stand by while they pull, and passes on their failures.
func (s *Service) downloadHomes() map[string]workload.Home {
	s.downloads.mu.Lock()
	defer s.downloads.mu.Unlock()
	homes := map[string]workload.Home{}
	for _, d := range s.downloads.all {
		var home workload.Home
		current := func(app workload.App) bool { return app.Name == d.app && s.rolloutOf(app) == d.rollout }
		if !d.done {
			home.Standby = []string{d.node}
		} else if d.err != nil && slices.ContainsFunc(s.h.Apps(), current) {
			home.Failure = api.Classify(d.err).Message
		}
		for _, key := range d.keys {
			homes[key] = homes[key].Merge(home)
		}
	}
	return homes
}
