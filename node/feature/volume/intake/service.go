package intake

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"slices"

	"piccolo.io/piccolo/node/agent/runner"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/volume/anonymous"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const (
	// format is the first in which a node can continue staged files, and a master keeps an early location.
	format = 6
	// maxHead limits the JSON at the start of an upload.
	maxHead = 64 << 10
)

// SharingCheck returns an error if a service on a node mounts a host path in a place, other than for its own volumes.
type SharingCheck func(node string, p transfer.Place, own ...place.Volume) error

type service struct {
	h              *feature.Host
	places         *place.Service
	anonymous      *anonymous.Service
	checkNotShared SharingCheck
}

// Serve adds the operations to a node's API.
func Serve(h *feature.Host, places *place.Service, anonymous *anonymous.Service, checkNotShared SharingCheck) {
	s := &service{h: h, places: places, anonymous: anonymous, checkNotShared: checkNotShared}
	op.Handle(h.Router, Survey, s.survey)
	op.HandleAction(h.Router, Pull, s.pull)
	op.HandleAction(h.Router, Stage, s.stage)
	op.HandleAction(h.Router, Commit, s.commit)
	op.HandleAction(h.Router, Discard, s.discard)
}

// admit returns an error if the app exists, or a node of the parts is unknown or too old.
func (s *service) admit(ctx context.Context, app string, parts ...IntakePart) error {
	if err := s.h.Fresh(ctx); err != nil {
		return err
	}
	if _, err := s.h.Cluster.App(app); err == nil {
		return api.Conflictf("app %s already exists in the cluster", app)
	}
	nodes := slices.Clone(s.h.Masters())
	for _, p := range parts {
		n, err := s.h.Cluster.Node(p.Node)
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(nodes, func(o topology.Node) bool { return o.ID == n.ID }) {
			nodes = append(nodes, n)
		}
	}
	return topology.Understood(nodes, format, "a move from Docker")
}

func (s *service) survey(ctx context.Context, _ auth.Principal, r IntakeRequest) (out IntakeSurvey, _ error) {
	if err := s.admit(ctx, r.App, r.Parts...); err != nil {
		return out, err
	}
	for _, p := range r.Parts {
		holds, err := s.holds(ctx, r.App, p)
		if err != nil {
			return out, err
		}
		var usage transfer.Usage
		if isReplaceable(holds) {
			if usage, err = transfer.On(s.h, p.Node).Stat(ctx, p.place(r.App)); err != nil {
				return out, err
			}
		}
		out.Places = append(out.Places, IntakePlace{Holds: holds, Free: usage.Free, FreeFiles: usage.FreeFiles})
	}
	var err error
	out.Images, err = s.surveyImages(ctx, r.Images)
	return out, err
}

func isReplaceable(holds string) bool { return holds == Nothing || holds == Leftover }

// holds returns IntakePlace.Holds of a part.
func (s *service) holds(ctx context.Context, app string, p IntakePart) (string, error) {
	sameData := func(v place.Volume) bool { return v.Key == p.Key }
	if slices.ContainsFunc(s.places.All(), sameData) {
		return Shared, nil
	}
	if p.Path != "" && s.checkNotShared(p.Node, p.place(app)) != nil {
		samePath := func(v place.Volume) bool { return v.Place.Path == p.Path }
		if slices.ContainsFunc(s.places.All(), samePath) {
			return Shared, nil
		}
		return Foreign, nil // the other app may have only a part of it
	}
	hasFiles, err := transfer.On(s.h, p.Node).HasFiles(ctx, p.place(app))
	if err != nil || !hasFiles {
		return Nothing, err
	}
	location, _ := s.places.Location(p.Key) // zero if Piccolo has put no files anywhere
	isHostPath := p.Path != "" && !workload.IsOwnPath(app, p.Path)
	if isHostPath && location.Node != p.Node {
		return Foreign, nil
	}
	return Leftover, nil
}

// checkReplaceable returns an error if the place of a part has files that are not the app's.
func (s *service) checkReplaceable(ctx context.Context, app string, p IntakePart) error {
	holds, err := s.holds(ctx, app, p)
	if err != nil || isReplaceable(holds) {
		return err
	}
	n, _ := s.h.Cluster.Node(p.Node) // admit has found it
	return api.Conflictf("%s on node %s has files that do not belong to app %s", p.place(app), n.Name, app)
}

func (s *service) stage(ctx context.Context, _ auth.Principal, r IntakeUpload) error {
	var p IntakePart
	head := json.NewDecoder(io.LimitReader(r.From, maxHead))
	if err := head.Decode(&p); err != nil || p.Staging == "" {
		return api.Invalidf("the upload must begin with a part in JSON that has a staging name")
	}
	if err := cmp.Or(checkAppName(r.App), p.check()); err != nil {
		return err
	}
	if err := s.admit(ctx, r.App, p); err != nil {
		return err
	}
	if !r.Continue {
		if err := s.checkReplaceable(ctx, r.App, p); err != nil {
			return err
		}
	}
	o := p.options()
	o.Continue = r.Continue
	staged := transfer.On(s.h, p.Node).Staging(p.place(r.App), p.Staging, o)
	return staged.Extract(ctx, io.MultiReader(head.Buffered(), r.From))
}

func (s *service) commit(ctx context.Context, _ auth.Principal, r IntakeRequest) error {
	if err := s.admit(ctx, r.App, r.Parts...); err != nil {
		return err
	}
	var keys []string
	for _, p := range r.Parts {
		keys = append(keys, p.data(r.App).Key)
	}
	lock, err := s.places.Lock(ctx, keys...)
	if err != nil {
		return err
	}
	defer lock.Release()
	ctx = lock.Context()
	for _, p := range r.Parts {
		if p.Staging == "" {
			continue
		}
		if err := s.checkReplaceable(ctx, r.App, p); err != nil {
			return err
		}
	}

	for _, p := range r.Parts {
		if err := s.commitPart(ctx, lock, r.App, p); err != nil {
			return err
		}
	}
	return s.admit(ctx, r.App) // another deploy may have started the services meanwhile
}

// commitPart locates a part as soon as its files are in place. A host path without a location would count as foreign
// in the next attempt.
func (s *service) commitPart(ctx context.Context, lock *place.Hold, app string, p IntakePart) error {
	node := transfer.On(s.h, p.Node)
	if p.Staging != "" {
		if _, err := node.Staging(p.place(app), p.Staging, p.options()).Commit(ctx); err != nil {
			return err
		}
	}
	if p.anonymous() {
		hasFiles, err := node.HasFiles(ctx, p.place(app))
		if err != nil {
			return err
		} else if !hasFiles { // it must not tie its service to the node
			return node.Remove(ctx, p.place(app))
		}
		if err := s.passAnonymous(ctx, app, p); err != nil {
			return err
		}
	}
	return lock.SetEarly(p.Node, p.data(app))
}

// passAnonymous gives a committed volume to the first container of its service.
func (s *service) passAnonymous(ctx context.Context, app string, p IntakePart) error {
	n, err := s.h.Cluster.Node(p.Node)
	if err != nil {
		return err
	}
	v := anonymous.Volume{App: app, Service: p.Service, Node: n}
	v.AnonymousVolume = runner.AnonymousVolume{
		Name:    p.Volume,
		Slot:    workload.SlotName(app, p.Service, "1"),
		Target:  p.Target,
		Left:    s.h.Now(),
		Written: true,
	}
	_, err = s.anonymous.Pass(ctx, []anonymous.Volume{v}, n)
	return err
}

func (s *service) discard(ctx context.Context, _ auth.Principal, r IntakeRequest) error {
	if err := s.admit(ctx, r.App); err != nil {
		return err
	}
	var failures []error
	for _, p := range r.Parts {
		if p.Staging != "" {
			failures = append(failures, s.discardPart(ctx, r.App, p))
		}
	}
	return errors.Join(failures...)
}

func (s *service) discardPart(ctx context.Context, app string, p IntakePart) error {
	node := transfer.On(s.h, p.Node)
	node.Staging(p.place(app), p.Staging, p.options()).Discard(ctx)
	if p.anonymous() {
		if err := s.withdrawAnonymous(ctx, app, p); err != nil {
			return err
		}
	}

	// The first upload has created the volume. A container could not distinguish it from one that has lost its files.
	holds, err := s.holds(ctx, app, p)
	if err != nil || holds != Nothing || p.Volume == "" {
		return err
	}
	exists, err := node.Exists(ctx, p.place(app))
	if err != nil || !exists {
		return err
	}
	if kept, err := node.OldCopies(ctx, p.place(app)); err != nil || len(kept) > 0 {
		return err
	}
	if err := node.Remove(ctx, p.place(app)); err != nil || p.anonymous() {
		return err
	}
	return s.places.Forget(ctx, p.Key, p.Node)
}

// withdrawAnonymous keeps a later app of the same name from getting a committed anonymous volume.
func (s *service) withdrawAnonymous(ctx context.Context, app string, p IntakePart) error {
	for _, v := range s.anonymous.All() {
		if v.Name == p.Volume && v.Next {
			if err := s.anonymous.Remove(ctx, v); err != nil {
				return err
			}
		}
	}
	key := p.data(app).Key
	if location, _ := s.places.Location(key); !location.Early {
		return nil
	}
	return s.places.Forget(ctx, key, p.Node)
}
