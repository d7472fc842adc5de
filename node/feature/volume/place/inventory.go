package place

import (
	"maps"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/inventory"
	"piccolo.io/piccolo/topology"
)

// Inventory is the versions of all data at one moment. It is not safe for concurrent use.
type Inventory struct {
	*inventory.Cluster
	// apps is sorted by name.
	apps []workload.App
}

// Inventory collects the facts about plain files. It does not block.
func (s *Service) Inventory() Inventory {
	c := &inventory.Cluster{Removed: s.h.MissingData(), Location: s.plainLocation}
	paths := s.h.Status().Paths()
	for _, n := range s.h.Cluster.Nodes() {
		if n.Status == topology.StatusTerminating {
			continue
		}
		report := s.h.ReportOf(n.ID)
		c.Nodes = append(c.Nodes, inventory.Node{
			Node:     &n,
			Lost:     n.Lost(),
			Volumes:  report.Volumes,
			Shares:   report.Shares,
			Statuses: slices.Values(report.Instances),
			Paths:    paths[n.ID].Paths,
			Planned:  s.h.PlanOf(n.ID).Instances,
		})
	}
	return Inventory{Cluster: c, apps: s.h.Apps()}
}

func (s *Service) plainLocation(key string) (inventory.Location, bool) {
	l, located := s.Location(key)
	return inventory.Location{Node: l.Node, Old: l.Old, Saved: l.Saved, Clone: l.Clone}, located
}

// Piece returns some data with its versions on nodes.
func (i Inventory) Piece(d workload.Data) inventory.Piece {
	app := &workload.App{}
	byName := func(a workload.App, name string) int { return strings.Compare(a.Name, name) }
	if at, found := slices.BinarySearchFunc(i.apps, d.App, byName); found {
		app = &i.apps[at]
	}
	return i.Cluster.Piece(app, d)
}

// OnRemovedNode reports whether the current files of a volume were on a removed node, and the user has neither restored
// them nor given them up.
func (s *Service) OnRemovedNode(v Volume) bool {
	return v.TiedToNode() && inventory.Choose(s.Inventory().Piece(v.Data)).Action == inventory.AskRemoved
}

// addWaits makes the services wait whose Location is a removed node, and gives the scheduler the hints for what else
// is missing. Each service shows the backups of its whole app, because `app start --empty` gives up all of them. It
// also removes the homes of the volumes to which no Location applies.
func (s *Service) addWaits(homes map[string]workload.Home) {
	list := s.Inventory()
	var missing []inventory.Piece
	restores := map[string][]string{}
	spreads := map[string]bool{} // by key, for all the apps that share it
	for _, v := range s.All() {
		if !v.TiedToNode() {
			delete(homes, v.Key)
			continue
		}
		p := list.Piece(v.Data)
		inOtherApps, seen := spreads[v.Key]
		spreads[v.Key] = p.Spreads() && (inOtherApps || !seen)
		if inventory.Choose(p).Action != inventory.AskRemoved {
			continue
		}
		missing = append(missing, p)
		if backup, ok := s.Backup(v.Data); ok {
			restores[v.App] = append(restores[v.App], "restore "+backup.Describe()+" with `"+p.Command(backup)+"`")
		}
	}
	maps.DeleteFunc(homes, func(key string, _ workload.Home) bool { return spreads[key] })
	for _, p := range missing {
		home := homes[p.Key]
		home.Restore = strings.Join(restores[p.App], " and ")
		if p.Located {
			home.Wait = p.WhyWait(inventory.Choose(p), home.Restore)
		}
		homes[p.Key] = home
	}
}
