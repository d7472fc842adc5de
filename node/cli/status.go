package cli

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/topology"
)

func (a *app) statusCommand() command {
	return command{
		path: "status", usage: "show the status of the cluster and this node",
		help:     "Works on every node, even without a master. Cached information is marked as such.",
		examples: []string{"piccolo status", "piccolo status -o json"},
		flags:    []ucli.Flag{staleFlag()},
		run:      showPage(a, cached(a, (*client.HTTP).Status), a.statusPage),
	}
}

// minFlashUptime is the uptime required before a node reports its writes.
const minFlashUptime = 10 * time.Minute

func (a *app) statusPage(w io.Writer, st api.Status) {
	now := st.Self.Now
	if now.IsZero() {
		now = a.now()
	}
	line := func(name, format string, args ...any) {
		fmt.Fprintf(w, "%-14s %s\n", name, fmt.Sprintf(format, args...))
	}
	line("Cluster", "%s (%s)", a.paint(bold, sanitize(st.Cluster.Name)), orDash(string(st.Cluster.Type)))
	nodes := a.nodeCounts(st.Nodes)
	if st.Degraded > 0 {
		nodes += a.paint(yellow, fmt.Sprintf(" (%d degraded: piccolo node ls)", st.Degraded))
	}
	line("Nodes", "%s", nodes)
	line("Containers", "%d, %d running", st.Containers, st.Running)
	if st.Forecast != "" {
		line("Forecast", "%s (piccolo forecast)", sanitize(st.Forecast))
	} else if len(st.Unprotected) > 0 {
		line("Data", "no copy and no backup: %s (piccolo volume ls)", sanitize(strings.Join(st.Unprotected, ", ")))
	}
	if len(st.Unsaved) > 0 {
		line("Data", "in no backup: %s", sanitize(strings.Join(st.Unsaved, ", ")))
	}
	if len(st.OldCopies) > 0 {
		line("Old copies", "left by services that moved or were removed: %s (piccolo volume restore, or volume rm --old)", sanitize(strings.Join(st.OldCopies, ", ")))
	}
	a.selfLines(line, st.Self, now)
	overview := st.Summary()
	a.problemLines(w, overview.Problems, now)
	if len(overview.Advice) > 0 {
		fmt.Fprintf(w, "\nAdvice:\n")
		for _, s := range overview.Advice {
			fmt.Fprintf(w, "  %s\n", sanitize(s))
		}
	}
}

func (a *app) selfLines(line func(name, format string, args ...any), self api.SelfStatus, now time.Time) {
	who := "This node"
	if a.remote {
		who = "Answered by"
	}
	line(who, "%s (%s, %s)", a.paint(bold, sanitize(self.Name)), self.Role, self.ID)
	if self.Hostname != "" {
		line("  host name", "%s", sanitize(self.Hostname))
	}
	a.modeLines(line, self, now)
	if self.Master != "" && self.Role != topology.RoleMaster {
		line("  master", "%s", sanitize(self.Master))
	}
	switch {
	case self.Leader != "" && a.wide():
		line("  leader", "%s, term %d", sanitize(self.Leader), self.Term)
	case self.Leader != "":
		line("  leader", "%s", sanitize(self.Leader))
	}
	if s := self.Store; s != nil && s.State != api.StoreServing {
		store := a.paint(red, string(s.State))
		if s.Since != nil {
			store += " for " + age(*s.Since, now)
		}
		line("  store", "%s", store)
	}
	if self.Epoch > 1 {
		line("  epoch", "%d", self.Epoch)
	}
	up := max(now.Sub(self.StartedAt), 0)
	if self.Up > 0 {
		up = time.Duration(self.Up * float64(time.Second))
	}
	line("  version", "%s, up %s", orDash(sanitize(self.Version)), span(up))
	switch perDay := self.FlashMBPerDay * 1e6; {
	case up < minFlashUptime:
		line("  flash", "- (available %s after startup)", span(minFlashUptime))
	case up < 24*time.Hour: // a daily rate would multiply one-time writes, such as image downloads
		line("  flash", "about %s written since startup", size(int64(perDay*up.Hours()/24)))
	default:
		line("  flash", "%s/day written to disk", size(int64(perDay)))
	}
	if self.MemoryOverhead > 0 {
		line("  memory", "%d MiB for piccolo and Podman", self.MemoryOverhead)
	}
	if !self.CertificateExpires.IsZero() && (a.wide() || self.CertificateExpires.Sub(now) < 30*24*time.Hour) {
		line("  certificate", "expires %s", ago(self.CertificateExpires, now))
	}
	if a.wide() && self.Attached {
		line("  plan", "revision %d", self.PlanRevision)
	}
	if len(self.StoppedLocally) > 0 {
		line("  stopped", "%s", a.paint(yellow, "locally: "+sanitize(strings.Join(self.StoppedLocally, ", "))))
	}
	if self.PlanTrouble != "" {
		line("  plan", "%s", a.paint(red, sanitize(self.PlanTrouble)))
	}
}

// modeLines prints the state of the node's connection to the masters. For an offline node, it adds the plan in use and
// the number of undelivered events.
func (a *app) modeLines(line func(name, format string, args ...any), self api.SelfStatus, now time.Time) {
	mode := a.paint(modeColor(self.Mode), orDash(self.Mode))
	switch {
	case self.Since.IsZero():
	case self.Since.Sub(now) > time.Second: // the clock is behind; see clockBehind
		mode += " since " + self.Since.Local().Format(time.DateTime)
	default:
		mode += " for " + age(self.Since, now)
	}
	if !self.Attached && self.PlanRevision > 0 {
		mode += fmt.Sprintf(", plan revision %d", self.PlanRevision)
		if !self.PlanAsOf.IsZero() {
			mode += " as of " + before(self.PlanAsOf, now)
		}
	} else if !self.Attached {
		mode += ", no plan"
	}
	if self.Waiting > 0 || self.Mode == modeOffline {
		mode += fmt.Sprintf(", %d events waiting", self.Waiting)
	}
	line("  mode", "%s", mode)
	if self.ModeReason != "" {
		line("  reason", "%s", sanitize(self.ModeReason))
	}
	a.reachedLine(line, self.ReachableNodes)
}

// reachedLine lists the other offline nodes that this node can reach.
func (a *app) reachedLine(line func(name, format string, args ...any), reached *api.ReachableNodes) {
	if reached == nil {
		return
	}
	var names []string
	for _, n := range reached.Nodes {
		word := sanitize(n.Name)
		if n.PlanRevision > 0 {
			word += fmt.Sprintf(" (plan %d)", n.PlanRevision)
		}
		names = append(names, word)
	}
	if len(names) == 0 {
		line("  reached", "no other node")
		return
	}
	line("  reached", "%s; the newest plan among them is %d", strings.Join(names, ", "), reached.NewestPlan)
}

// clockBehind annotates a recorded time that is in the future. A board without a clock battery can be behind after a
// power loss.
const clockBehind = "this node's clock is behind"

// before is like ago for a time that is known to be in the past.
func before(t, now time.Time) string {
	if t.Sub(now) > time.Second {
		return t.Local().Format(time.DateTime) + " (" + clockBehind + ")"
	}
	return ago(t, now)
}

// nodeCounts formats the number of nodes in each status, in lifecycle order.
func (a *app) nodeCounts(counts map[topology.NodeStatus]int) string {
	total, parts := 0, []string{}
	for _, s := range topology.Statuses() {
		if n := counts[s]; n > 0 {
			total += n
			parts = append(parts, a.paint(statusColor(string(s)), fmt.Sprintf("%d %s", n, s)))
		}
	}
	if total == 0 {
		return "0"
	}
	return fmt.Sprintf("%d: %s", total, strings.Join(parts, ", "))
}

func statusColor(s string) color {
	word, degraded := strings.CutSuffix(s, " "+degradedSuffix)
	switch topology.NodeStatus(word) {
	case topology.StatusReady:
		if degraded {
			return yellow
		}
		return green
	case topology.StatusNotReady:
		return red
	case topology.StatusPending, topology.StatusInitializing, topology.StatusMaintenance, topology.StatusTerminating:
		return yellow
	}
	return noColor
}

func modeColor(mode string) color {
	return cmp.Or(map[string]color{modeOnline: green, modeOffline: red, modeRemoved: red}[mode], yellow)
}

func severityColor(s string) color {
	return map[string]color{"ok": green, "error": red, "warning": yellow, "skipped": faint}[s]
}
