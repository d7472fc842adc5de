package loss

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

// ServiceRisk is the worst fate of a service, and the node whose loss causes it.
type ServiceRisk struct {
	ServiceFate
	Without string
}

// DataRisk is the worst fate of some data, and the node whose loss causes it.
type DataRisk struct {
	DataFate
	Without string
}

// rank orders the fates of services, and those of data, from the best to the worst.
func (f Fate) rank() int {
	bestFirst := []Fate{Answers, Moves, Impaired, Down, Stays, Follows, Safe, Behind, FromBackup, Empty, Lost}
	return slices.Index(bestFirst, f)
}

// ServiceRisks returns the worst that the loss of one node does to each service, by APP/SERVICE.
func (f Forecast) ServiceRisks() map[string]ServiceRisk {
	worst := map[string]ServiceRisk{}
	for _, l := range f.Nodes {
		for _, s := range l.Services {
			known := worst[s.Ref()]
			moreSpecific := s.Fate == known.Fate && known.Cause == NoQuorum && s.Cause != NoQuorum
			if s.Fate.rank() > known.Fate.rank() || moreSpecific {
				worst[s.Ref()] = ServiceRisk{ServiceFate: s, Without: l.Name}
			}
		}
	}
	return worst
}

// DataRisks returns the worst that the loss of one node does to each piece of data, by APP/NAME.
func (f Forecast) DataRisks() map[string]DataRisk {
	worst := map[string]DataRisk{}
	for _, l := range f.Nodes {
		for _, d := range l.Data {
			if d.Fate.rank() > worst[d.Ref()].Fate.rank() {
				worst[d.Ref()] = DataRisk{DataFate: d, Without: l.Name}
			}
		}
	}
	return worst
}

// Warnings describes what is less safe after a change than before it, and the new copies that cannot fail over. It says
// nothing about other new services and data, or about weaknesses that were there before.
func Warnings(before, after Forecast) (warnings []string) {
	// advised holds the remedies that a warning has named, since a service and its data often share their weakness.
	advised := map[Remedy]bool{}
	warn := func(effect, node string, w Weakness) {
		advised[w.Remedy] = true
		warnings = append(warnings, fmt.Sprintf("if %s is lost, %s (%s): %s", node, effect, w.Reason, w.Remedy.Text))
	}
	oldData := before.DataRisks()
	newData := after.DataRisks()
	for _, ref := range slices.Sorted(maps.Keys(newData)) {
		now := newData[ref]
		was, existed := oldData[ref]
		worse := existed && now.Fate.rank() > was.Fate.rank()
		switch {
		case now.Fate == Safe && was.Fate != Safe:
			warn("the copies of "+ref+" need a person", now.Without, now.Weakness)
		case worse && now.Fate == FromBackup:
			warn(ref+" must now be restored from a backup", now.Without, now.Weakness)
		case worse && now.Fate == Lost && was.Fate != Empty:
			warn(ref+" is now lost with it", now.Without, now.Weakness)
		case worse && now.Fate == Empty:
			warnings = append(warnings, fmt.Sprintf("if %s is lost, %s now starts empty", now.Without, ref))
		case was.Backup != "" && now.Backup == "":
			warnings = append(warnings, fmt.Sprintf("if %s is lost, %s now has no backup", now.Without, ref))
		case was.Fate == now.Fate && now.MaxLoss > was.MaxLoss:
			const format = "if %s is lost, %s may now lose the writes of the last %s"
			warnings = append(warnings, fmt.Sprintf(format, now.Without, ref, time.Duration(now.MaxLoss)))
		}
	}
	oldServices := before.ServiceRisks()
	newServices := after.ServiceRisks()
	for _, ref := range slices.Sorted(maps.Keys(newServices)) {
		now := newServices[ref]
		if oldServices[ref].Survives() && !now.Survives() && !advised[now.Remedy] {
			warn(ref+" now stops working", now.Without, now.Weakness)
		}
	}
	return warnings
}
