package clustercmd

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/topology"
)

// StatusCommand returns `piccolo status`.
func (a *Commands) StatusCommand() kit.Command {
	return kit.Command{
		Path:     "status",
		Usage:    "show the status of the cluster and this node",
		Help:     "Works on every node, even without a master. Cached information is marked as such.",
		Examples: []string{"piccolo status", "piccolo status -o json"},
		Flags:    []ucli.Flag{kit.StaleFlag()},
		Run:      kit.ShowPage(a.Session, kit.Cached(a.Session, (*client.HTTP).Status), a.StatusPage),
	}
}

// minFlashUptime is the uptime required before a node reports its writes.
const minFlashUptime = 10 * time.Minute

// StatusPage writes the text of `piccolo status`.
func (a *Commands) StatusPage(w io.Writer, st api.Status) {
	now := st.Self.Now
	if now.IsZero() {
		now = a.Now()
	}
	line := func(name, format string, args ...any) {
		fmt.Fprintf(w, "%-14s %s\n", name, fmt.Sprintf(format, args...))
	}
	line("Cluster", "%s (%s)",
		a.Paint(display.Bold, display.Sanitize(st.Cluster.Name)), display.OrDash(string(st.Cluster.Type)))
	nodes := a.nodeCounts(st.Nodes)
	if st.Degraded > 0 {
		nodes += a.Paint(display.Yellow, fmt.Sprintf(" (%d degraded: piccolo node ls)", st.Degraded))
	}
	line("Nodes", "%s", nodes)
	line("Containers", "%d, %d running", st.Containers, st.Running)
	if st.Forecast != "" {
		line("Forecast", "%s (piccolo forecast)", display.Sanitize(st.Forecast))
	} else if len(st.Unprotected) > 0 {
		line("Data", "no copy and no backup: %s (piccolo volume ls)",
			display.Sanitize(strings.Join(st.Unprotected, ", ")))
	}
	if len(st.Unsaved) > 0 {
		line("Data", "in no backup: %s", display.Sanitize(strings.Join(st.Unsaved, ", ")))
	}
	if len(st.OldCopies) > 0 {
		line("Old copies", "left by services that moved or were removed: %s (piccolo volume restore, "+
			"or volume rm --old)", display.Sanitize(strings.Join(st.OldCopies, ", ")))
	}
	a.selfLines(line, st.Self, now)
	overview := st.Summary()
	a.problemLines(w, overview.Problems, now)
	if len(overview.Advice) > 0 {
		fmt.Fprintf(w, "\nAdvice:\n")
		for _, s := range overview.Advice {
			fmt.Fprintf(w, "  %s\n", display.Sanitize(s))
		}
	}
}

func (a *Commands) selfLines(line func(name, format string, args ...any), self api.SelfStatus, now time.Time) {
	who := "This node"
	if a.Remote {
		who = "Answered by"
	}
	line(who, "%s (%s, %s)", a.Paint(display.Bold, display.Sanitize(self.Name)), self.Role, self.ID)
	if self.Hostname != "" {
		line("  host name", "%s", display.Sanitize(self.Hostname))
	}
	a.modeLines(line, self, now)
	if self.Master != "" && self.Role != topology.RoleMaster {
		line("  master", "%s", display.Sanitize(self.Master))
	}
	switch {
	case self.Leader != "" && a.Wide():
		line("  leader", "%s, term %d", display.Sanitize(self.Leader), self.Term)
	case self.Leader != "":
		line("  leader", "%s", display.Sanitize(self.Leader))
	}
	if s := self.Store; s != nil && s.State != api.StoreServing {
		store := a.Paint(display.Red, string(s.State))
		if s.Since != nil {
			store += " for " + display.Age(*s.Since, now)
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
	line("  version", "%s, up %s", display.OrDash(display.Sanitize(self.Version)), display.Span(up))
	switch perDay := self.FlashMBPerDay * 1e6; {
	case up < minFlashUptime:
		line("  flash", "- (available %s after startup)", display.Span(minFlashUptime))
	case up < 24*time.Hour: // a daily rate would multiply one-time writes, such as image downloads
		line("  flash", "about %s written since startup", display.Size(int64(perDay*up.Hours()/24)))
	default:
		line("  flash", "%s/day written to disk", display.Size(int64(perDay)))
	}
	if self.MemoryOverhead > 0 {
		line("  memory", "%d MiB for piccolo and Podman", self.MemoryOverhead)
	}
	if !self.CertificateExpires.IsZero() && (a.Wide() || self.CertificateExpires.Sub(now) < 30*24*time.Hour) {
		line("  certificate", "expires %s", display.Ago(self.CertificateExpires, now))
	}
	if a.Wide() && self.Attached {
		line("  plan", "revision %d", self.PlanRevision)
	}
	if len(self.StoppedLocally) > 0 {
		line("  stopped", "%s",
			a.Paint(display.Yellow, "locally: "+display.Sanitize(strings.Join(self.StoppedLocally, ", "))))
	}
	if self.PlanTrouble != "" {
		line("  plan", "%s", a.Paint(display.Red, display.Sanitize(self.PlanTrouble)))
	}
}

// modeLines prints the state of the node's connection to the masters. For an offline node, it adds the plan in use and
// the number of undelivered events.
func (a *Commands) modeLines(line func(name, format string, args ...any), self api.SelfStatus, now time.Time) {
	mode := a.Paint(modeColor(self.Mode), display.OrDash(self.Mode))
	switch {
	case self.Since.IsZero():
	case self.Since.Sub(now) > time.Second: // the clock is behind; see display.ClockBehind
		mode += " since " + self.Since.Local().Format(time.DateTime)
	default:
		mode += " for " + display.Age(self.Since, now)
	}
	if !self.Attached && self.PlanRevision > 0 {
		mode += fmt.Sprintf(", plan revision %d", self.PlanRevision)
		if !self.PlanAsOf.IsZero() {
			mode += " as of " + display.AgoInPast(self.PlanAsOf, now)
		}
	} else if !self.Attached {
		mode += ", no plan"
	}
	if self.Waiting > 0 || self.Mode == kit.ModeOffline {
		mode += fmt.Sprintf(", %d events waiting", self.Waiting)
	}
	line("  mode", "%s", mode)
	if self.ModeReason != "" {
		line("  reason", "%s", display.Sanitize(self.ModeReason))
	}
	a.reachedLine(line, self.ReachableNodes)
}

// reachedLine lists the other offline nodes that this node can reach.
func (a *Commands) reachedLine(line func(name, format string, args ...any), reached *api.ReachableNodes) {
	if reached == nil {
		return
	}
	var names []string
	for _, n := range reached.Nodes {
		word := display.Sanitize(n.Name)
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

// nodeCounts formats the number of nodes in each status, in lifecycle order.
func (a *Commands) nodeCounts(counts map[topology.NodeStatus]int) string {
	total := 0
	parts := []string{}
	for _, s := range topology.Statuses() {
		if n := counts[s]; n > 0 {
			total += n
			parts = append(parts, a.Paint(display.StatusColor(string(s)), fmt.Sprintf("%d %s", n, s)))
		}
	}
	if total == 0 {
		return "0"
	}
	return fmt.Sprintf("%d: %s", total, strings.Join(parts, ", "))
}

func modeColor(mode string) display.Color {
	return cmp.Or(map[string]display.Color{
		kit.ModeOnline:  display.Green,
		kit.ModeOffline: display.Red,
		kit.ModeRemoved: display.Red,
	}[mode], display.Yellow)
}
