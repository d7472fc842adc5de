package disk

import (
	"fmt"

	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/node/workload"
)

// damageAlerts returns the alerts about cards that have returned wrong bytes.
func (s *Service) damageAlerts() (list []workload.Alert) {
	for _, r := range s.All() {
		for _, id := range r.HistoryNodes() {
			list = append(list, damageOf(r, id, s.nameOf(id), s.Status(id, r.ID))...)
		}
	}
	return list
}

// damageOf returns the alerts for the status of one node.
func damageOf(r Record, id, name string, status state.Status) (list []workload.Alert) {
	add := func(severity workload.Severity, suffix, message, hint string) {
		list = append(list, alert("VolumeDamaged", severity, r.App, r.ID+"-"+id+suffix, message, hint))
	}
	card := fmt.Sprintf("the SD card or disk of %s has returned wrong data for volume %s", name, r.label())
	switch status.Damage {
	case state.Repaired:
		add(workload.SeverityWarning, "-card", card+"; the current data is intact",
			fmt.Sprintf("replace that card; `piccolo volume show %s` lists the history that is left", r.label()))
	case state.Repairing:
		add(workload.SeverityError, "-card", card+", which is not repaired yet",
			"keep the volume's other nodes running, then replace that card")
	case state.Lost:
		hint := fmt.Sprintf("check the app's data, restore it with `piccolo volume restore %s` if necessary, "+
			"and replace that card", r.label())
		add(workload.SeverityError, "-card", card+", and no node had the right data", hint)
	}
	if status.Differed != "" {
		hint := fmt.Sprintf("check the app's data; "+
			"snapshot %[2]s has the copy's version until you run `piccolo volume snapshot %[1]s %[2]s --rm`",
			r.label(), status.Differed)
		message := fmt.Sprintf("the copy of volume %s on %s differed from its writer, and either card may be failing",
			r.label(), name)
		add(workload.SeverityError, "", message, hint)
	}
	return list
}
