package volume

import (
	"fmt"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/feature/volume/anonymous"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/inventory"
)

// unsavedAlerts returns an alert for each version that no service uses, and that may have writes that no other has.
// A lost node gets none, because the user can do nothing about its files.
func (s *server) unsavedAlerts() (list []workload.Alert) {
	add := func(ref, node, what, export, use, remove string) {
		list = append(list, unsavedAlert(ref, node, what, export, use, remove))
	}

	versions := s.places.Inventory()
	for _, v := range s.places.All() {
		p := versions.Piece(v.Data)
		waits := inventory.Choose(p).Waits() // the service's reason names the versions
		if !v.TiedToNode() || p.Kind != inventory.Single || waits {
			continue
		}
		for _, old := range p.Where(func(v inventory.Version) bool { return v.Unsaved && !v.Lost }) {
			ref := v.Ref()
			add(ref, old.Place, "files", "export "+ref+" FILE --node "+old.Place,
				"move "+ref+" "+old.Place+" --no-copy", "rm "+ref+" --old --node "+old.Place)
		}
	}
	for _, r := range s.disks.All() {
		for _, old := range s.disks.Unsaved(r) {
			var refs []string
			for _, v := range r.Unexported(old.Snapshot) {
				refs = append(refs, r.App+"/"+v.Name)
			}
			if len(refs) == 0 { // the others have left the disk
				continue
			}
			ref := refs[0]
			a := unsavedAlert(strings.Join(refs, ", "), old.Node.Name, "a snapshot",
				"export "+ref+" FILE --snapshot "+old.Snapshot,
				"restore "+ref+" --snapshot "+old.Snapshot, "snapshot "+ref+" "+old.Snapshot+" --rm")
			a.ID = r.App + "/" + r.Volumes[0].Name + "@" + old.Node.Name // the same after each export
			list = append(list, a)
		}
	}
	for _, v := range s.anonymous.All() {
		if s.isUnsaved(v) && !v.Node.Lost() {
			add(v.Ref(), v.Node.Name, "files", "export "+v.Ref()+" FILE", "restore "+v.Ref(), "rm "+v.Ref()+" --old")
		}
	}
	return list
}

// unsavedAlert returns the alert for what a node has of some volumes. The last arguments are volume commands.
func unsavedAlert(refs, node, what, export, use, remove string) workload.Alert {
	app, _, _ := strings.Cut(refs, "/")
	return workload.Alert{
		ID: refs + "@" + node, Kind: "VolumeUnsaved", App: app, Severity: workload.SeverityWarning,
		Message: fmt.Sprintf("%s: %s may have writes that exist nowhere else, in %s that no service uses",
			refs, node, what),
		Hint: fmt.Sprintf("save them with `piccolo volume %s`, use them with `piccolo volume %s`, "+
			"or delete them with `piccolo volume %s`", export, use, remove),
	}
}

// isUnsaved reports whether an anonymous volume is an old copy of data that its service now runs without.
func (s *server) isUnsaved(v anonymous.Volume) bool {
	if !v.Old() || v.Next || !v.Written || v.Saved {
		return false
	}
	app, _ := s.Cluster.App(v.App) // zero if it was removed
	service := app.Service(v.Service)
	if service == nil || !service.KeepsAnonymous(v.Target) {
		return false
	}
	_, replaced := service.Spec.MountAt(v.Target)
	hasSlot := slices.ContainsFunc(s.Status().Placed(v.App), func(i workload.InstanceStatus) bool {
		return workload.SlotName(i.App, i.Service, i.Slot) == v.Slot
	})
	return hasSlot && !replaced
}
