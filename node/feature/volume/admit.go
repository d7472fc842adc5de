package volume

import (
	"context"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/inventory"
	"piccolo.io/piccolo/node/workload/placement"
)

// checkKeepsData refuses a revision that would part a service from its data.
func (s *server) checkKeepsData(app workload.App) error {
	edit := inventory.Edit{After: app, Forbids: placement.Forbids}
	apps := s.Apps()
	if at := slices.IndexFunc(apps, func(a workload.App) bool { return a.Name == app.Name }); at >= 0 {
		edit.Before = apps[at]
	}
	list := s.places.Inventory()
	plainLocation := list.Location
	list.Location = func(key string) (inventory.Location, bool) {
		if writer := s.places.Writer(key); writer != "" {
			return inventory.Location{Node: writer, OnDisk: true}, true
		}
		return plainLocation(key)
	}

	ctx, cancel := context.WithTimeout(context.Background(), listTime)
	defer cancel()
	for _, p := range list.Check(edit) {
		if !s.isHarmless(ctx, edit, p) {
			return api.Conflictf("%s", p.Problem).WithHint("%s", s.withAnonymousName(p))
		}
	}
	return nil
}

// isHarmless reports whether the node of a parting confirms that the service loses no files.
func (s *server) isHarmless(ctx context.Context, edit inventory.Edit, p inventory.Parting) bool {
	if p.Replacement != nil && s.reachable(p.ReplacementNode) {
		found, err := transfer.On(s.Host, p.ReplacementNode).HasFiles(ctx, transfer.PlaceOf(edit.After, *p.Replacement))
		if err == nil && found {
			return true
		}
	}
	if p.EvenIfBlank || p.Version.Lost {
		return false
	}
	if _, onDisk := s.disks.Of(p.Piece.Key); onDisk || p.Piece.Target != "" {
		return false
	}
	owner := edit.After
	if slices.ContainsFunc(edit.Before.Data(), func(d workload.Data) bool { return d.Key == p.Piece.Key }) {
		owner = edit.Before
	}
	found, err := transfer.On(s.Host, p.Version.Node).HasFiles(ctx, transfer.PlaceOf(owner, p.Piece.Data))
	return err == nil && !found
}

// withAnonymousName returns the hint of a parting, with the name that an anonymous volume has on the command line.
func (s *server) withAnonymousName(p inventory.Parting) string {
	for _, v := range s.anonymous.All() {
		isPiece := v.App == p.Piece.App && v.Service == p.Piece.Name && v.Target == p.Piece.Target
		if isPiece && len(v.UsedBy) > 0 {
			return strings.ReplaceAll(p.Hint, inventory.AnyVolume, v.Ref())
		}
	}
	return p.Hint
}
