package volume

import (
	"context"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature/volume/disk"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/inventory"
)

// choices returns what the services of a volume can continue with, best first, if they lack their data.
func (s *server) choices(ctx context.Context, v place.Volume) []inventory.Choice {
	if r, onDisk := s.disks.Of(v.Key); onDisk {
		if s.disks.Info(r).State != disk.StateBlocked {
			return nil
		}
		return s.surveyDisk(ctx, v.Data, r).Alternatives()
	}
	if !inventory.Lacking(s.places.Inventory().Piece(v.Data)) {
		return nil
	}
	return s.places.Survey(ctx, v).Alternatives()
}

// surveyDisk returns the versions that could replace the writer of a disk: the usable copies and the backup.
func (s *server) surveyDisk(ctx context.Context, d workload.Data, r disk.Record) inventory.Piece {
	p := inventory.Piece{Data: d}
	for _, name := range s.disks.Heirs(r) {
		n, err := s.Cluster.Node(name)
		if err != nil {
			continue
		}
		t, _ := s.disks.TakeOver(ctx, r, n, true) // after an error, the time is unknown
		p.Versions = append(p.Versions, inventory.Version{Source: inventory.Copy, Node: n.ID, Place: name, Written: t.Written})
	}
	if backup, ok := s.places.Backup(d); ok {
		p.Versions = append(p.Versions, backup)
	}
	return p
}

// checkNewest returns an error if choosing a version would pass over one that may be newer.
func checkNewest(p inventory.Piece, chosen inventory.Version) error {
	newer := p.PassedOver(chosen)
	if len(newer) == 0 {
		return nil
	}
	var names []string
	for _, v := range newer {
		names = append(names, v.Describe())
	}
	others := names[0]
	if last := len(names) - 1; last > 0 {
		others = strings.Join(names[:last], ", ") + " and " + names[last]
	}
	command := p.Command(newer[0])
	if newer[0].Source == inventory.Live && len(p.Current()) == 1 {
		command = "piccolo volume move " + p.Ref() + " NODE"
	}
	hint := "run `" + command + "` instead, or add --ignore-newer"
	olderByTheClocks := !newer[0].Written.IsZero() && newer[0].Written.Before(chosen.Written)
	switch {
	case chosen.Blank || chosen.Source == inventory.Empty:
		return api.Conflictf("%s would start empty, without %s", p.Ref(), others).WithHint("%s", hint)
	case olderByTheClocks:
		return api.Conflictf("%s may have writes that %s lacks", others, chosen.Describe()).
			WithHint("add --ignore-newer if those times are right: the files are kept")
	}
	return api.Conflictf("%s may be newer than %s", others, chosen.Describe()).WithHint("%s", hint)
}

// checkNewestOn is checkNewest for the files that a node has of some plain volumes, which may be none.
func (s *server) checkNewestOn(ctx context.Context, node string, volumes []place.Volume) error {
	for _, v := range volumes {
		if standsForAnonymous(v) {
			continue
		}
		p := s.places.Survey(ctx, v, node)
		chosen, found := p.On(node)
		if !found {
			chosen = inventory.Version{Source: inventory.Empty}
		}
		if isInUse := chosen.Source == inventory.Live && len(p.Current()) == 1; isInUse {
			continue
		}
		if err := checkNewest(p, chosen); err != nil {
			return err
		}
	}
	for _, v := range s.anonymousOf(volumes) {
		if v.Node.ID != node && s.anonymous.HoldsData(v) {
			p := inventory.Piece{Data: workload.Data{App: v.App, Name: strings.TrimPrefix(v.Ref(), v.App+"/")}}
			p.Versions = []inventory.Version{{Source: inventory.Live, Node: v.Node.ID, Place: v.Node.Name, Lost: v.Node.Lost()}}
			if err := checkNewest(p, inventory.Version{Source: inventory.Empty}); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkNoUnsavedOn returns an error if a copy to a node would replace writes that exist only there.
func (s *server) checkNoUnsavedOn(ctx context.Context, node string, volumes []place.Volume) error {
	list := s.places.Inventory()
	for _, v := range volumes {
		there, _ := list.Piece(v.Data).On(node)
		if standsForAnonymous(v) || !there.Unsaved {
			continue
		}
		if there, _ = s.places.Survey(ctx, v).On(node); !there.Blank {
			return api.Conflictf("%s: the move would replace %s, whose writes may exist nowhere else",
				v.Ref(), there.Describe()).
				WithHint("run `piccolo volume export %s FILE --node %s` first, or add --ignore-newer", v.Ref(), there.Place)
		}
	}
	return nil
}
