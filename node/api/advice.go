package api

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// advice says in words what is not in order and what to do about it: first this
// node, then each node that is NotReady, then the apps, then who waits for an
// approval.
func advice(self SelfStatus, config topology.Config, nodes []topology.Node, instances []workload.InstanceStatus, now time.Time) []string {
	var out []string
	if self.ClockDoubt != "" && !self.Attached {
		out = append(out, "This node's clock may be wrong: "+self.ClockDoubt+". Then certificates of others look invalid, and it reaches no master. `timedatectl set-ntp true` sets it, or `date -s` where there is no time server; then `systemctl restart piccolo`.")
	}
	switch {
	case strings.Contains(self.ModeReason, topology.ErrIdentityInUse.Error()):
		line := "Another machine uses this node's identity: switch off the one that is not to go on. The other is taken then by itself."
		if self.Role != topology.RoleMaster { // its store may be the only one
			line += " To keep both: `systemctl stop piccolo && piccolo reset` on the one that is the copy, then join it as a new node."
		}
		out = append(out, line)
	case self.Mode == "Removed":
		out = append(out, "The cluster has removed this node: `piccolo leave` here, then `piccolo join` with a token brings it back as a new one. Until then its containers run on as they do without a master, but for exclusive ones; their data stay.")
	case strings.Contains(self.ModeReason, topology.ErrUnknownNode.Error()):
		out = append(out, "The masters do not know this node: they were restored from a backup that is older than it. `systemctl stop piccolo && piccolo reset` here, then `piccolo join` with a token brings it back as a new one. Until then its containers run on, and their data stay.")
	case self.Mode == "Offline" && storeAdvice(self) == "":
		out = append(out, "This node reaches no master: its containers go on running, and only masters change what it is to run (`piccolo app stop|start|restart` here act on its own). "+
			"Check this node's cable or Wi-Fi, then `systemctl status piccolo` on the master.")
	}
	if line := storeAdvice(self); line != "" {
		out = append(out, line)
	}
	slices.SortFunc(nodes, func(a, b topology.Node) int { return cmp.Compare(a.Name, b.Name) })
	// What a sub alone knows of the others, and the others of it, is over.
	alone := self.Role != topology.RoleMaster && (self.Mode == "Offline" || self.Mode == "Removed")
	pending := 0
	counted := slices.Clone(nodes) // in which a master that restarts is not lost
	for i, n := range nodes {
		if n.Contested && n.ID == self.ID && self.Role != topology.RoleMaster { // a master has an alert for it
			out = append(out, fmt.Sprintf("This node keeps its plan, which the masters have lost, until an administrator chooses: `piccolo node plan %s` on a master.", n.Name))
		}
		switch {
		case alone:
		case restartsAsMaster(n, nodes, now):
			out = append(out, n.Name+" restarts to become a master.")
			counted[i].Reasons = nil
			if n.Seat != topology.SeatVoter {
				counted[i].Seat = topology.SeatJoining
			}
		case n.Status == topology.StatusNotReady:
			out = append(out, notReady(n, now))
		case n.Status == topology.StatusPending:
			pending++
		}
	}
	out = append(out, unwell(instances, now)...)
	repair := topology.Repair(topology.KnownFacts(config, nodes, now))
	survival := topology.Survival(counted, repair.Words)
	if name := unheard(self, nodes); name != "" {
		survival = "Master " + name + " has not been heard yet since this node started: how many losses the cluster survives is known in a moment."
	}
	if survival != "" && storeAdvice(self) == "" && self.Mode != "Offline" && self.Mode != "Removed" {
		out = append(out, survival)
	}
	if line := versions(nodes); line != "" && !alone {
		out = append(out, line)
	}
	if pending > 0 {
		out = append(out, fmt.Sprintf("%d node(s) wait for approval: `piccolo node approve NODE`.", pending))
	}
	return out
}

// versions says which nodes to upgrade, empty where all have the same piccolo. nodes are
// sorted by name.
func versions(nodes []topology.Node) string {
	nodes = slices.DeleteFunc(slices.Clone(nodes), func(n topology.Node) bool {
		return n.Version == "" || n.Status == topology.StatusPending || n.Status == topology.StatusTerminating
	})
	format, differ := 0, false
	for _, n := range nodes {
		format, differ = max(format, n.Format), differ || n.Version != nodes[0].Version
	}
	var older, have []string
	for _, n := range nodes {
		if n.Format < format {
			older = append(older, n.Name)
		}
		have = append(have, n.Name+" "+n.Version)
	}
	switch {
	case len(older) > 0:
		return "An older piccolo is on " + strings.Join(older, ", ") + ": upgrade it there. Until then the services of an app reach each other on one board only; the app's next deploy after that changes it."
	case differ:
		return "The nodes have different versions of piccolo (" + strings.Join(have, ", ") + "): `piccolo upgrade RELEASE` brings all to one."
	}
	return ""
}

// unheard is a master that this one knows only from what is stored, since live
// figures are not, and which is not known to be lost either. A sub hears no heartbeats and goes by what it is
// told.
func unheard(self SelfStatus, nodes []topology.Node) string {
	if self.Role != topology.RoleMaster {
		return ""
	}
	for _, n := range nodes {
		if n.Role == topology.RoleMaster && n.ID != self.ID && n.Usage == nil && !n.Lost() && n.Status != topology.StatusPending && n.Status != topology.StatusTerminating {
			return n.Name
		}
	}
	return ""
}

// storeAdvice says how a master gets its store back.
func storeAdvice(self SelfStatus) string {
	s := self.Store
	switch {
	case s == nil:
		return ""
	case s.State == StoreNoMajority && s.Partial:
		return s.Reason + ". Bring a lost master back: this one had not got all data from them yet. If they are lost for good, restore a backup."
	case s.State == StoreNoMajority:
		return s.Reason + ". Bring a lost master back; if it is lost for good, `piccolo recover` here makes this node the master with all that it knows."
	case s.State == StoreAway:
		return "This master does not use its store: " + s.Reason + ". Its containers go on running."
	case s.Reason != "":
		return "The cluster's history: " + s.Reason + "."
	}
	return ""
}

// restartPatience is how long after its last heartbeat a promoted node is taken to be restarting.
const restartPatience = 40 * time.Second

// restartsAsMaster reports whether a node is away only for the restart that follows its promotion.
// Its store starts before the rest of it, so it may be a standby or a voter already. Its API port is
// recorded when it first attaches as a master.
func restartsAsMaster(n topology.Node, nodes []topology.Node, now time.Time) bool {
	heard := n.LostAt()
	if n.LastHeartbeat != nil { // a sub knows no heartbeats
		heard = *n.LastHeartbeat
	}
	if n.Role != topology.RoleMaster || !n.Lost() || now.Sub(heard) >= restartPatience {
		return false
	}
	masters, voters := 0, 0
	for _, o := range nodes {
		if o.Role == topology.RoleMaster && o.Seat != topology.SeatNone {
			masters++
		}
		if o.Seat == topology.SeatVoter {
			voters++
		}
	}
	return n.APIPort == 0 || n.Seat == topology.SeatJoining || n.Seat == topology.SeatStandby && voters < topology.Voters(masters)
}

// notReady is one line for one node: for how long, why, and what to try.
func notReady(n topology.Node, now time.Time) string {
	since := ""
	if !n.StatusSince.IsZero() {
		since = " for " + topology.Roughly(now.Sub(n.StatusSince))
	}
	reasons := n.Reasons
	if n.Lost() { // the others are what it said before
		reasons = slices.DeleteFunc(slices.Clone(reasons), func(r topology.Reason) bool {
			return r != topology.ReasonUnreachable && r != topology.ReasonHeartbeatMissed
		})
	}
	remedies := []string{}
	for _, r := range reasons {
		if remedy := remedyOf(r); remedy != "" && !slices.Contains(remedies, remedy) {
			remedies = append(remedies, remedy)
		}
	}
	return fmt.Sprintf("%s is NotReady%s (%s): %s", n.Name, since, strings.ReplaceAll(reasons.String(), ",", ", "), strings.ReplaceAll(strings.Join(remedies, "; "), "NODE", n.Name))
}

// maxUnwellApps bounds the lines of the status about apps.
const maxUnwellApps = 5

// unwell is one line for each app with instances in trouble, with the reason of the first one.
func unwell(instances []workload.InstanceStatus, now time.Time) []string {
	byApp := map[string][]workload.InstanceStatus{}
	for _, i := range workload.Unwell(instances, now) {
		byApp[i.App] = append(byApp[i.App], i)
	}
	var out []string
	for _, app := range slices.Sorted(maps.Keys(byApp)) {
		if len(out) == maxUnwellApps {
			return append(out, fmt.Sprintf("%d apps in all are not well: `piccolo app ls` shows them", len(byApp)))
		}
		line := trouble(byApp[app][0], now)
		if n := len(byApp[app]); n > 1 {
			line = fmt.Sprintf("%d instances are not well; %s", n, line)
		}
		out = append(out, line)
	}
	return out
}

// trouble says in which state an instance is, since when, and why.
func trouble(i workload.InstanceStatus, now time.Time) string {
	name, state := i.SlotName(), string(i.State)
	if i.Slot == i.Node { // of a service with one on each node
		name = i.App + "/" + i.Service + " on " + i.NodeName
	}
	if i.Node != "" {
		state += " for " + topology.Roughly(now.Sub(i.Since))
	}
	if i.Reason != "" {
		state += ": " + i.Reason
	}
	return fmt.Sprintf("%s is %s (`piccolo app show %s`)", name, state, i.App)
}

// unreachable names the apps with services that do not reach others which they name.
func unreachable(apps []workload.AppStatus) []string {
	var out []string
	for _, a := range apps {
		if len(a.Unreachable) > 0 {
			out = append(out, fmt.Sprintf("In app %s %s (`piccolo app show %s`)", a.Name, a.Unreachable[0], a.Name))
		}
	}
	return out
}

// remedyOf is the last column of docs/troubleshooting.md. NODE stands for the
// node's name.
func remedyOf(r topology.Reason) string {
	switch r {
	case topology.ReasonUnreachable, topology.ReasonHeartbeatMissed:
		return "check its power, cable and Wi-Fi; `systemctl status piccolo` on NODE"
	case topology.ReasonMemoryPressure:
		return "stop what is not needed on NODE; `piccolo check` there shows the limit"
	case topology.ReasonDiskPressure:
		return "free space on NODE, for example with `podman image prune --all`"
	case topology.ReasonCPUPressure:
		return "find the cause with `top` on NODE; move work away"
	case topology.ReasonPodmanDown:
		return "`systemctl status podman.socket` on NODE"
	case topology.ReasonReadinessFailed:
		return "`piccolo check` on NODE"
	case topology.ReasonClockSkew:
		return "`timedatectl set-ntp true` on NODE"
	case topology.ReasonCertificateExpired:
		return "see what keeps NODE from reaching a master in its log: `journalctl --namespace +piccolo -u piccolo` there"
	}
	return ""
}
