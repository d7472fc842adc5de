package api

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/sshhint"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// findings is what a node concludes from its own state and from the list of nodes.
type findings struct {
	// own describes this node's problems, each with its remedy.
	own []string
	// notices describes states that need no action, and general the weaknesses of the cluster.
	notices, general []string
	notReady         []topology.Node
	// pending names the nodes that wait for approval.
	pending []string
}

// advice returns Status.Advice, in this order: this node, NotReady nodes, apps, and nodes waiting for approval.
func (f statusFacts) advice() []string {
	out := slices.Concat(f.own, f.notices)
	for _, n := range f.notReady {
		out = append(out, notReady(n, f.now))
	}
	out = slices.Concat(out, unhealthyApps(f.instances, f.now), f.general)
	if len(f.pending) > 0 {
		line := fmt.Sprintf("%d node(s) waiting for approval: run `piccolo node approve NODE`.", len(f.pending))
		out = append(out, line)
	}
	return append(out, unreachable(f.apps)...)
}

// connectionAdvice explains why this node has no session with a master.
func connectionAdvice(self SelfStatus, nodes []topology.Node) []string {
	var out []string
	if self.ClockDoubt != "" && !self.Attached {
		out = append(out, "This node's clock may be wrong: "+self.ClockDoubt+". "+
			"A wrong clock makes certificates appear invalid, so the node cannot connect to a master. "+
			"Set it with `timedatectl set-ntp true`, or with `date -s` if there is no time server, "+
			"then run `systemctl restart piccolo`.")
	}
	switch {
	case self.ModeCode == workload.ReasonIdentityInUse:
		line := "Another machine is using this node's identity. " +
			"Turn off one of the two, and the other is accepted automatically."
		if self.Role != topology.RoleMaster { // a master may hold the only copy of the store
			line += " To keep both, run `systemctl stop piccolo && piccolo reset` on the copy, " +
				"then join it as a new node."
		}
		out = append(out, line)
	case self.Mode == "Removed":
		out = append(out, "This node was removed from the cluster. "+
			"To add it again as a new node, run `piccolo leave` here, then `piccolo join` with a token. "+
			"Until then its containers keep running, except exclusive ones, and their data is kept.")
	case self.ModeCode == workload.ReasonUnknownNode:
		out = append(out, "The masters have no record of this node: "+
			"they were restored from a backup taken before it joined. "+
			"To add it again as a new node, run `systemctl stop piccolo && piccolo reset` here, "+
			"then `piccolo join` with a token. Until then its containers keep running and their data is kept.")
	case self.Mode == "Offline" && storeAdvice(self, nodes) == "":
		out = append(out, "This node cannot reach a master. "+
			"Its containers keep running, but only a master can change its plan "+
			"(`piccolo app stop|start|restart` here affects only local instances). "+
			"Check this node's cable or Wi-Fi, then run `systemctl status piccolo` on the master.")
	}
	return out
}

func examine(
	self SelfStatus, config topology.Config, nodes []topology.Node, switchedOff []string, now time.Time,
) findings {
	f := findings{own: connectionAdvice(self, nodes)}
	switch line := storeAdvice(self, nodes); {
	case line == "":
	case self.Store.State == StoreServing:
		f.notices = append(f.notices, line)
	default:
		f.own = append(f.own, line)
	}
	lean.SortFunc(nodes, func(a, b topology.Node) int { return cmp.Compare(a.Name, b.Name) })
	// A disconnected sub has only outdated information about the other nodes.
	alone := self.Role != topology.RoleMaster && (self.Mode == "Offline" || self.Mode == "Removed")
	counted := slices.Clone(nodes) // a restarting master does not count as lost in this copy
	for i, n := range nodes {
		if n.Contested && n.ID == self.ID && self.Role != topology.RoleMaster { // on a master, an alert covers this
			f.own = append(f.own, fmt.Sprintf("The masters have lost this node's current plan. "+
				"The node keeps it until an administrator chooses a plan: run `piccolo node plan %s` on a master.",
				n.Name))
		}
		switch {
		case alone:
		case restartsAsMaster(n, nodes, now):
			f.notices = append(f.notices, "Node "+n.Name+" is restarting to become a master.")
			counted[i].Reasons = nil
			if n.Seat != topology.SeatVoter {
				counted[i].Seat = topology.SeatJoining
			}
		case n.Status == topology.StatusNotReady:
			f.notReady = append(f.notReady, n)
		case n.Status == topology.StatusPending:
			f.pending = append(f.pending, n.Name)
		}
	}
	repair := topology.Repair(topology.KnownFacts(config, nodes, now))
	survival := topology.Survival(counted, repair.Words)
	if name := silentMaster(self, nodes); name != "" {
		survival = "No heartbeat from master " + name + " since this node started. " +
			"The cluster's fault tolerance will be known shortly."
	}
	isMasterToReturn := func(n topology.Node) bool {
		return n.Role == topology.RoleMaster && slices.Contains(switchedOff, n.ID)
	}
	if slices.ContainsFunc(nodes, isMasterToReturn) { // the advice would be to replace it
		survival = ""
	}
	if survival != "" && storeAdvice(self, nodes) == "" && self.Mode != "Offline" && self.Mode != "Removed" {
		f.general = append(f.general, survival)
	}
	if line := versions(nodes); line != "" && !alone {
		f.general = append(f.general, line)
	}
	if line := cardWear(config, nodes); line != "" {
		f.general = append(f.general, line)
	}
	return f
}

// wornMBPerDay is the write rate above which cardWear gives advice.
const wornMBPerDay = 500

// cardWear suggests logs in memory if a node writes much to its SD card and the user has not chosen yet. It averages
// over at least a day, so that a few downloads do not count.
func cardWear(config topology.Config, nodes []topology.Node) string {
	const day = 24 * 60 * 60
	for _, n := range nodes {
		u := n.Usage
		if config.LogStorage != "" || u == nil || !u.OnCard || u.UptimeSeconds < day {
			continue
		}
		if perDay := float64(u.DeviceWritten) / 1e6 * day / float64(u.UptimeSeconds); perDay >= wornMBPerDay {
			return fmt.Sprintf("Node %s writes %.1f GB a day to its SD card. "+
				"To keep the logs of new containers in memory, run `piccolo topology show -o yaml > t.yaml`, "+
				"add `log_storage: auto` under `config`, and run `piccolo topology apply t.yaml`. "+
				"`log_storage: journal` hides this advice.", n.Name, perDay/1000)
		}
	}
	return ""
}

// versions returns advice on which nodes to upgrade, or "" if all run the same version. nodes must be sorted by name.
func versions(nodes []topology.Node) string {
	nodes = slices.DeleteFunc(slices.Clone(nodes), func(n topology.Node) bool {
		return n.Version == "" || n.Status == topology.StatusPending || n.Status == topology.StatusTerminating
	})
	format := 0
	differ := false
	for _, n := range nodes {
		format = max(format, n.Format)
		differ = differ || n.Version != nodes[0].Version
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
		names := strings.Join(older, ", ")
		return "An older piccolo version is running on " + names + ": upgrade it there."
	case differ:
		return "The nodes run different versions of piccolo (" + strings.Join(have, ", ") + "): " +
			"run `piccolo upgrade RELEASE` to bring them to the same version."
	}
	return ""
}

// silentMaster returns the name of a master that is not marked lost but has sent no heartbeat since this master
// started. It returns "" on a sub, which receives no heartbeats.
func silentMaster(self SelfStatus, nodes []topology.Node) string {
	if self.Role != topology.RoleMaster {
		return ""
	}
	for _, n := range nodes {
		member := n.Status != topology.StatusPending && n.Status != topology.StatusTerminating
		otherMaster := member && n.Role == topology.RoleMaster && n.ID != self.ID
		if otherMaster && n.Usage == nil && !n.Lost() {
			return n.Name
		}
	}
	return ""
}

// OneMaster reports whether the node with the ID self is the only master. Such a master can be slow, but cannot lose
// its quorum.
func OneMaster(self string, nodes []topology.Node) bool {
	isOtherMaster := func(n topology.Node) bool { return n.Role == topology.RoleMaster && n.ID != self }
	return len(nodes) > 0 && !slices.ContainsFunc(nodes, isOtherMaster)
}

// storeAdvice explains how to make a master's store available again.
func storeAdvice(self SelfStatus, nodes []topology.Node) string {
	s := self.Store
	host := self.Name
	for _, n := range nodes {
		if n.ID == self.ID {
			host = cmp.Or(n.IP, host)
		}
	}
	switch {
	case s == nil:
		return ""
	case s.State == StoreNoMajority && s.Partial:
		return s.Reason + ". Bring a lost master back: this master had not finished copying the data. " +
			"If the others are permanently lost, restore a backup."
	case s.State == StoreNoMajority && OneMaster(self.ID, nodes):
		return s.Reason + ". If this lasts, check this node's load and disk, and run " + daemonLog(host) + "."
	case s.State == StoreNoMajority:
		return s.Reason + ". Bring a lost master back; if it is permanently lost, run `piccolo recover` as root on " +
			self.Name + " (`ssh " + host + "`) to make it the master, using its copy of the data."
	case s.State == StoreAway:
		return "This master is not using its store: " + s.Reason + ". Its containers keep running."
	case s.Reason != "":
		return "Cluster history: " + s.Reason + "."
	}
	return ""
}

// restartTimeout is how long after its last heartbeat a promoted node is assumed to be restarting.
const restartTimeout = 40 * time.Second

// restartsAsMaster reports whether a node is down only for the restart that follows its promotion. Its store starts
// first, so it may already be a standby or a voter. Its API port is recorded when it first attaches as a master.
func restartsAsMaster(n topology.Node, nodes []topology.Node, now time.Time) bool {
	lastSeen := n.LostAt()
	if n.LastHeartbeat != nil { // always nil on a sub
		lastSeen = *n.LastHeartbeat
	}
	if n.Role != topology.RoleMaster || !n.Lost() || now.Sub(lastSeen) >= restartTimeout {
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
	neededAsVoter := n.Seat == topology.SeatStandby && voters < topology.Voters(masters)
	return n.APIPort == 0 || n.Seat == topology.SeatJoining || neededAsVoter
}

// notReady describes a NotReady node: for how long, why, and what to try.
func notReady(n topology.Node, now time.Time) string {
	since := ""
	if !n.StatusSince.IsZero() {
		since = " for " + topology.Roughly(now.Sub(n.StatusSince))
	}
	reasons := n.Reasons
	if n.Lost() { // the other reasons are out of date
		reasons = slices.DeleteFunc(slices.Clone(reasons), func(r topology.Reason) bool {
			return r != topology.ReasonUnreachable && r != topology.ReasonHeartbeatMissed
		})
	}
	remedies := []string{}
	for _, r := range reasons {
		if remedy := remedyOf(r, n); remedy != "" && !slices.Contains(remedies, remedy) {
			remedies = append(remedies, remedy)
		}
	}
	causes := strings.ReplaceAll(reasons.String(), ",", ", ")
	return fmt.Sprintf("%s is NotReady%s (%s): %s", n.Name, since, causes, strings.Join(remedies, "; "))
}

// maxUnhealthyApps limits how many apps the advice lists.
const maxUnhealthyApps = 5

// unhealthyApps returns a line for each app with unhealthy instances, giving the reason of the first such instance.
func unhealthyApps(instances []workload.InstanceStatus, now time.Time) []string {
	byApp := map[string][]workload.InstanceStatus{}
	for _, i := range workload.Unwell(instances, now) {
		byApp[i.App] = append(byApp[i.App], i)
	}
	var out []string
	for _, app := range slices.Sorted(maps.Keys(byApp)) {
		if len(out) == maxUnhealthyApps {
			summary := fmt.Sprintf("%d apps in total are unhealthy: run `piccolo app ls` to list them", len(byApp))
			return append(out, summary)
		}
		line := describeInstance(byApp[app][0], now) + " (`piccolo app show " + app + "`)"
		if n := len(byApp[app]); n > 1 {
			line = fmt.Sprintf("%d instances are unhealthy; %s", n, line)
		}
		out = append(out, line)
	}
	return out
}

// describeInstance describes an instance's state, its duration and its reason.
func describeInstance(i workload.InstanceStatus, now time.Time) string {
	name := i.SlotName()
	state := string(i.State)
	if i.Slot == i.Node { // global service
		name = i.App + "/" + i.Service + " on " + i.NodeName
	}
	if i.Node != "" {
		state += " for " + topology.Roughly(now.Sub(i.Since))
	}
	if i.Reason != "" {
		state += ": " + i.Reason
	}
	return name + " is " + state
}

// unreachable returns a line for each app in which a service cannot reach another service that it refers to.
func unreachable(apps []workload.AppStatus) []string {
	var out []string
	for _, a := range apps {
		if len(a.Unreachable) > 0 {
			out = append(out, fmt.Sprintf("In app %s, %s (`piccolo app show %s`)", a.Name, a.Unreachable[0], a.Name))
		}
	}
	return out
}

// daemonLog returns the command that shows the log of a node's daemon.
func daemonLog(host string) string {
	return sshhint.Command(host, "journalctl", "--namespace", "+piccolo", "-u", "piccolo")
}

// remedyOf returns the fix for a reason why a node is NotReady, as in the last column of docs/troubleshooting.md.
func remedyOf(r topology.Reason, n topology.Node) string {
	host := cmp.Or(n.IP, n.Name)
	switch r {
	case topology.ReasonUnreachable, topology.ReasonHeartbeatMissed:
		return workload.LostNodeAlert(n).Hint
	case topology.ReasonMemoryPressure, topology.ReasonCPUPressure:
		return "run `piccolo top` to find a service on " + n.Name + " that you can stop or move"
	case topology.ReasonDiskPressure:
		return "free up space: look for large volumes with `piccolo volume ls`, or run " +
			sshhint.Command(host, "podman", "image", "prune", "--all")
	case topology.ReasonPodmanDown:
		return "run " + sshhint.Command(host, "systemctl", "status", "podman.socket")
	case topology.ReasonReadinessFailed:
		return "run " + sshhint.Command(host, "piccolo", "check")
	case topology.ReasonClockSkew:
		return "run " + sshhint.Command(host, "timedatectl", "set-ntp", "true")
	case topology.ReasonCertificateExpired:
		return "run " + daemonLog(host) + " to see why it cannot reach a master"
	}
	return ""
}
