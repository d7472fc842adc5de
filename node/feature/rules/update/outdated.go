package update

import (
	"context"
	"slices"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
)

// ImageState compares the image of a service with the one that its tag refers to.
type ImageState string

const (
	// StateCurrent means that the registry has no newer image for the cluster's architectures.
	StateCurrent ImageState = "current"
	// StateOutdated means that the registry has a newer image.
	StateOutdated ImageState = "outdated"
	// StateRolledBack means that the service was rolled back from the registry's image.
	StateRolledBack ImageState = "rolled-back"
	// StateIncompatible means that no node can run the registry's image.
	StateIncompatible ImageState = "incompatible"
	// StateUnknown means that the request to the registry has failed.
	StateUnknown ImageState = "unknown"
	// StateUnresolved means that the deploy recorded no digest, so there is nothing to compare.
	StateUnresolved ImageState = "unresolved"
	// StatePinned means that the user has chosen a digest.
	StatePinned ImageState = "pinned"
	// StateLocal means that the image was built, pushed to the cluster or loaded on the nodes.
	StateLocal ImageState = "local"
)

// ServiceImage is the result of checking one service for a newer image.
type ServiceImage struct {
	App     string `json:"app"`
	Service string `json:"service"`
	// Image is the image's name and tag.
	Image string     `json:"image"`
	State ImageState `json:"state"`
	// Registry is the registry that was asked.
	Registry string `json:"registry,omitempty"`
	// Digest identifies the service's image, and Latest the one that the tag refers to now.
	Digest string `json:"digest,omitempty"`
	Latest string `json:"latest,omitempty"`
	// Reason is set if the service needs attention, but is not simply outdated.
	Reason string `json:"reason,omitempty"`
}

// Check asks the registries whether the tags of the services refer to newer images, and lists all services by app. It
// changes nothing. A registry that fails affects only the state of its own services.
var Check = op.Op[op.None, []ServiceImage]{
	ID:      "checkUpdates",
	Route:   "GET /api/v1/updates",
	Summary: "check all services for newer images",
	Needs:   auth.AppsRead,
	On:      op.Filtered[op.None],
	Flags:   op.Long,
}

func (u *updater) check(ctx context.Context, p auth.Principal, _ op.None) ([]ServiceImage, error) {
	select {
	case u.checking <- struct{}{}:
		defer func() { <-u.checking }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}

	list := []ServiceImage{}
	apps := map[string]workload.App{}
	refs := map[string]imageref.Ref{}
	for _, app := range u.h.Apps() {
		if !p.Sees(app.Name) {
			continue
		}
		pinned, err := u.h.Revisions().PinnedServices(ctx, app)
		if err != nil {
			return nil, err
		}
		apps[app.Name] = app
		for _, s := range app.Services {
			ref, state := u.classify(s, pinned)
			if state == StateUnknown {
				refs[ref.Tagged()] = ref
			}
			list = append(list, u.describe(app.Name, s.Name, ref, state))
		}
	}

	answers := u.lookupAll(ctx, refs)
	for i, row := range list {
		if row.State == StateUnknown {
			list[i] = u.compare(apps[row.App], row, answers[row.Image])
		}
	}
	return list, ctx.Err()
}

// classify returns a service's image, and its state as far as it is known without a request: StateUnknown means that
// the registry decides. pinned names the app's services whose digests the user has chosen.
func (u *updater) classify(s workload.Service, pinned []string) (imageref.Ref, ImageState) {
	ref, fromRegistry := u.followed(s)
	switch {
	case slices.Contains(pinned, s.Name):
		return ref, StatePinned
	case !fromRegistry:
		return ref, StateLocal
	case ref.Digest == "":
		return ref, StateUnresolved
	}
	return ref, StateUnknown
}

// describe returns the row for a result of classify.
func (u *updater) describe(app, service string, ref imageref.Ref, state ImageState) ServiceImage {
	row := ServiceImage{App: app, Service: service, Image: ref.Tagged(), State: state, Digest: ref.Digest}
	switch state {
	case StateUnknown:
		row.Registry = ref.Host()
	case StateUnresolved:
		row.Reason = "the deploy could not resolve the tag; update the service to get the registry's image"
	case StateLocal:
		newest, found := u.h.Images().FindImage(ref.Tagged())
		pushed := found && newest.Registry == ""
		if pushed && newest.Digest != ref.Digest {
			row.Latest = newest.Digest
			row.Reason = "a newer image was pushed to the cluster; deploy the app to use it"
		}
	}
	return row
}

// compare completes a row with the registry's answer.
func (u *updater) compare(app workload.App, row ServiceImage, got answer) ServiceImage {
	if got.err != nil {
		row.Reason = got.err.Error()
		return row
	}
	row.Latest = got.image.Digest
	seen := sighting{Image: got.image}
	if stored, ok := u.latest(row.Image); ok && u.h.Images().SameImage(stored.Image, got.image) {
		seen.Rejected = stored.Rejected
	}
	trial := *app.Service(row.Service)
	unfit := u.h.Images().Repin(&trial, got.image)

	switch v := u.judge(app, row.Service, seen); {
	case v.current:
		row.State = StateCurrent
	case unfit != nil:
		row.State = StateIncompatible
		row.Reason = unfit.Error()
	case v.rejected:
		row.State = StateRolledBack
		row.Reason = "the newer image was rolled back; update the service to try it again"
	default:
		row.State = StateOutdated
	}
	return row
}
