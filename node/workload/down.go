package workload

import (
	"slices"
	"strings"
)

// DaemonStopped is the reason of a Lost instance whose node stopped only its daemon. Its
// service does not count as down.
const DaemonStopped = "its node's daemon is stopped; the container keeps running"

// HomeVolumes returns the named volumes that tie a container to its node, by their names in the Compose file.
func (s ContainerSpec) HomeVolumes(volumes map[string]Volume) []string {
	var out []string
	for _, m := range s.Mounts {
		if m.Type == MountVolume && m.Source != "" && !volumes[m.Source].Floating && !slices.Contains(out, m.Source) {
			out = append(out, m.Source)
		}
	}
	return out
}

// Outages returns one sentence for each service that is down. Those that cannot move come first,
// because they are the likely cause of the others.
func Outages(apps ...AppStatus) (all []string) {
	for _, t := range outages(apps...) {
		all = append(all, t.Plain)
	}
	return all
}

func outages(apps ...AppStatus) []Text {
	var stuck, others []Text
	for _, a := range apps {
		for _, s := range a.Services {
			if why := s.Why(); why.Code == ReasonCannotMove {
				stuck = append(stuck, why)
			} else if s.Down != "" {
				others = append(others, why)
			}
		}
	}
	return append(stuck, others...)
}

// Word returns the state to display: "Down" for a Degraded app whose services are all down, "Failing" for a Running app
// that is Failing, otherwise State.
func (s AppStatus) Word() string {
	if s.Down && s.State == AppDegraded {
		return "Down"
	}
	if s.Failing && s.State == AppRunning {
		return "Failing"
	}
	return string(s.State)
}

// whyDown returns the text that follows "APP/SERVICE is down" for a service without a ready instance. It is empty if
// the service is not known to be down, or is only starting during a rollout. The text is shown to viewers and sent in
// notifications, so it never includes container or health check output.
func (a App) whyDown(s Service, instances []InstanceStatus, rollingOut bool) Text {
	var absent, unplaced, placed *InstanceStatus
	troubled := false
	for n := range instances {
		i := &instances[n]
		switch {
		case i.Service != s.Name:
			continue
		case i.Why().Code == ReasonDaemonStopped:
			return Text{}
		case i.State == StateLost, i.Why().Code == ReasonMaintenance:
			absent = i
		case i.Node == "":
			unplaced = i
		case placed == nil || i.Failures > placed.Failures:
			placed = i
		}
		troubled = troubled || !i.onTheWay() || i.Failures > 0
	}
	// A deploy assigns the new revision to a node in maintenance, which stops the old one and starts nothing until it
	// is resumed.
	sameNode := placed != nil && absent != nil && placed.Node == absent.Node
	if sameNode && (placed.State == StatePending || placed.State == StateStopping) {
		placed = nil
	}
	switch {
	case rollingOut && !troubled:
		return Text{}
	case unplaced != nil && unplaced.ReasonCode == ReasonCannotMove: // only the scheduler knows where each volume is
		return ReasonCannotMove.Say(": ", unplaced.Why())
	case placed != nil && absent != nil:
		return Say(": ", absent.NodeName, " is ", absent.absence(), ", and ", placed.progress())
	case placed != nil:
		return Say(": ", placed.progress())
	case absent != nil:
		return a.whyStuck(s, *absent, unplaced)
	case unplaced != nil:
		return Say(": no node can run it: ", unplaced.Why())
	}
	return Text{}
}

// whyStuck explains why an instance on a node that is lost or in maintenance has no replacement.
func (a App) whyStuck(s Service, i InstanceStatus, unplaced *InstanceStatus) Text {
	board := i.NodeName + ", which is " + i.absence()
	if targets := s.AnonymousData(i); len(targets) > 0 {
		return ReasonCannotMove.Say(cannotMove + "its anonymous volume at " + targets[0] + " is on " + board)
	}
	volumes := s.Spec.HomeVolumes(a.Volumes)
	plain := func(volume string) bool { return !a.Protections[volume].Mirrored() }
	allMirrored := len(volumes) > 0 && !slices.ContainsFunc(volumes, plain)
	volumes = append(volumes, a.projectData(s)...)
	switch {
	case allMirrored:
		return Say(": it is on " + board + ", and no copy of its data has taken over")
	case len(volumes) == 1:
		return ReasonCannotMove.Say(cannotMove + "its volume " + volumes[0] + " is on " + board)
	case len(volumes) > 1:
		return ReasonCannotMove.Say(cannotMove + "its volumes " + strings.Join(volumes, ", ") + " are on " + board)
	case s.Placement.Node != "":
		return ReasonCannotMove.Say(cannotMove + "it is pinned to " + board)
	case unplaced != nil:
		return ReasonCannotMove.Say(cannotMove, unplaced.Why())
	}
	for _, path := range s.Spec.WrittenPaths() {
		if !s.Placement.Floating && s.Mode != ModeGlobal && !a.Protections[path].Mirrored() {
			return Say(": it writes to " + path + " on " + board)
		}
	}
	return Say(": it is on " + board)
}

// projectData returns the names of the writable project directories that keep a service on its node.
func (a App) projectData(s Service) (names []string) {
	if s.Placement.Floating || s.Mode == ModeGlobal {
		return nil
	}
	for _, d := range a.Data() {
		if IsOwnPath(a.Name, d.Path) && slices.Contains(d.Services, s.Name) && !d.Protection.Mirrored() {
			names = append(names, d.Name)
		}
	}
	return names
}

func (i InstanceStatus) absence() string {
	if i.State == StateLost {
		return "lost"
	}
	return "in maintenance"
}

// progress describes the state of an instance that is on a node but not ready.
func (i InstanceStatus) progress() Text {
	on := " on " + i.NodeName
	failed := i.State == StateFailed || i.State == StateBackOff || i.Failures > 0
	switch {
	case failed && i.ReasonCode == ReasonOutOfMemory:
		return Say("it runs out of memory" + on)
	case i.State == StateFailed:
		return Say("it has failed" + on)
	case i.State == StateUnhealthy && i.ReasonCode == ReasonImpaired:
		return Say("it is not working", on, ": ", i.Why().WithoutOutput())
	case i.State == StateUnhealthy:
		return Say("its health check is failing" + on)
	case i.State == StateStopped:
		return Say("it is stopped" + on)
	case i.State == StateBackOff, i.Failures > 0:
		return Say("it keeps failing" + on)
	case i.State == StatePending && i.Reason != "":
		why := i.Why().WithoutOutput()
		why.Plain = WithoutCheckOutput(why.Plain)
		return Say("it is pending", on, ": ", why)
	}
	return Say("it is starting" + on)
}
