package inventory

import (
	"slices"
	"time"

	"piccolo.io/piccolo/node/workload"
)

// Source is the role of a version.
type Source string

// The sources. DESIGN.md explains them.
const (
	Live   Source = "live"
	Spare  Source = "spare"
	Old    Source = "old"
	Copy   Source = "copy"
	Backup Source = "backup"
	Empty  Source = "empty"
)

// Version is one place that has files of a piece.
type Version struct {
	Source Source `json:"source"`
	// Node is the ID of the node, if the version is on one. Place is the name of that node or of the backup target.
	Node  string `json:"node,omitempty"`
	Place string `json:"place,omitempty"`
	// Written is the time of the last write, and Bytes the size. They are absent if they are unknown.
	Written time.Time `json:"written,omitzero"`
	Bytes   *int64    `json:"bytes,omitempty"`
	// Unsaved means that an old version may have writes that no other version has.
	Unsaved bool `json:"unsaved,omitempty"`

	// Lost and Removed describe the node.
	Lost    bool `json:"-"`
	Removed bool `json:"-"`
	// Blank means that the node was asked, and has no files.
	Blank bool `json:"-"`
	// Cloned means that the files are on an earlier clone of the node's card. Written is then Clone.After.
	Cloned bool `json:"-"`
	// otherCard means that the version counts as removed, because such a clone has replaced its card.
	otherCard bool
	// users lists the planned instances that mount the version.
	users []*workload.Instance
	// returned means that the node is probably the removed one that had the live version.
	returned bool
	// unconfirmed means that the node is only about to create the files.
	unconfirmed bool
}

// available reports whether a service could continue with the version's files now.
func (v Version) available() bool { return !v.Lost && !v.Removed && !v.Blank }

func (v Version) usedBy(app, service string) bool {
	return slices.ContainsFunc(v.users, func(i *workload.Instance) bool { return i.App == app && i.Service == service })
}

// Kind says how many current versions a piece has.
type Kind int

const (
	// Single data has one current version.
	Single Kind = iota
	// PerInstance data has one for each instance of its services.
	PerInstance
	// Foreign data is managed by the user or a driver, or no app mounts it.
	Foreign
	// Floating data is expendable: its services may start without it.
	Floating
)

// KindOf returns the kind of an app's data.
func KindOf(app *workload.App, d workload.Data) Kind {
	volume := app.Volumes[d.Source()]
	replicated := false
	floats := d.Path != "" && d.Protection.Copies == nil
	for _, name := range d.Services {
		s := app.Service(name)
		if s == nil {
			return Foreign
		}
		replicated = replicated || hasSeveralInstances(s)
		floats = floats && s.Placement.Floating
	}
	hasOwnDriver := volume.OfHost() && volume.Bound() == ""
	switch {
	case len(d.Services) == 0:
		return Foreign
	case floats || volume.Floating:
		return Floating
	case d.External || d.Remote || hasOwnDriver:
		return Foreign
	case replicated:
		return PerInstance
	}
	return Single
}

func hasSeveralInstances(s *workload.Service) bool {
	return s.Replicas > 1 || s.Mode == workload.ModeGlobal || s.ScaledByRules()
}

// isDisposable reports whether every service that mounts some data has declared that path disposable.
func isDisposable(app *workload.App, d workload.Data) bool {
	for _, name := range d.Services {
		s := app.Service(name)
		if s == nil {
			return false
		}
		needs := func(m workload.Mount) bool { return m.Source == d.Source() && !slices.Contains(s.Disposable, m.Target) }
		if slices.ContainsFunc(s.Spec.Mounts, needs) {
			return false
		}
	}
	return len(d.Services) > 0
}

// Piece is some data with all its versions.
type Piece struct {
	workload.Data
	Kind Kind
	// Disposable means that the user does not care about the writes in its old versions.
	Disposable bool
	// Target is the path in the container of an anonymous volume.
	Target string
	// Located means that a Location names the live version.
	Located  bool
	Versions []Version
}

// Ref returns the piece's name on the command line.
func (p Piece) Ref() string { return p.App + "/" + p.Name }

// On returns the version on a node, if there is one.
func (p Piece) On(node string) (Version, bool) {
	for _, v := range p.Versions {
		if v.Node == node {
			return v, true
		}
	}
	return Version{}, false
}

// Where returns the versions that match.
func (p Piece) Where(match func(Version) bool) (found []Version) {
	for _, v := range p.Versions {
		if match(v) {
			found = append(found, v)
		}
	}
	return found
}

// Current returns the live versions on members.
func (p Piece) Current() []Version {
	return p.Where(func(v Version) bool { return v.Source == Live && !v.Removed })
}

// Nodes returns the IDs of the nodes of the versions.
func Nodes(versions []Version) (ids []string) {
	for _, v := range versions {
		ids = append(ids, v.Node)
	}
	return ids
}

// Spreads reports whether the instances of a replicated service may each start on files of their own. A Location does
// not apply meanwhile, because it would put them all on one node and the same files.
func (p Piece) Spreads() bool { return p.Kind == PerInstance && p.Disposable }
