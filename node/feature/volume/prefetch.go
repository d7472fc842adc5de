package volume

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/workload"
)

const prefetchStream = "prefetch"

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

// prefetch brings the services' images to the destination while the services still run. That shortens the downtime, and
// keeps them off a node that cannot start them.
func (m *move) prefetch(ctx context.Context) error {
	lock, err := m.places.LockFor(ctx, m.to.ID, m.keys()...)
	if err != nil {
		return err
	}
	defer lock.Release()
	for _, app := range m.Apps() {
		record, _, _ := m.Rollout(app.Name)
		for _, s := range app.Services {
			mounts := func(v place.Volume) bool { return v.App == app.Name && slices.Contains(v.Services, s.Name) }
			if !slices.ContainsFunc(m.volumes, mounts) || s.Replicas == 0 || record.Stops(s.Name) {
				continue
			}
			op.Report(ctx, op.Progress{Text: fmt.Sprintf("pulling the image of %s/%s on %s", app.Name, s.Name, m.to.Name)})
			if err := m.pull(lock.Context(), s.Spec); err != nil {
				e := *api.Classify(err)
				e.Message = fmt.Sprintf("node %s cannot get the image of %s/%s, so nothing was moved: %s", m.to.Name, app.Name, s.Name, e.Message)
				return &e
			}
		}
	}
	return nil
}

func (m *move) pull(ctx context.Context, spec workload.ContainerSpec) error {
	s, err := m.Open(ctx, m.to.ID, prefetchStream, workload.ContainerSpec{Image: spec.Image, Platform: spec.Platform, PullPolicy: spec.PullPolicy})
	if err != nil {
		return err
	}
	defer s.Close()
	_, err = io.Copy(io.Discard, s)
	return err
}
