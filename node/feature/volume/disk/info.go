package disk

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/loss"
	"piccolo.io/piccolo/topology"
)

// DiskInfo describes the disk of a protected volume.
type DiskInfo struct {
	// State is creating, protected, unprotected, moving, failing over or blocked.
	State string `json:"state"`
	// Problem explains the state, and Hint says what to do about it.
	Problem string `json:"problem,omitempty"`
	Hint    string `json:"hint,omitempty"`
	// Cause is set if the forecast is why the disk is unprotected. It is a cause of the forecast, such as no_quorum.
	Cause loss.Cause `json:"cause,omitempty"`
	// Writer is the name of the node that mounts the disk.
	Writer string     `json:"writer"`
	Copies []DiskCopy `json:"copies"`
	// Volumes lists the names of the app's volumes that share the disk.
	Volumes []string `json:"volumes"`
	// Size and Used are in bytes. Used is absent unless the writer was asked and responded.
	Size    int64             `json:"size"`
	Used    int64             `json:"used,omitempty"`
	MaxLoss topology.Duration `json:"max_loss"`
}

// DiskCopy describes a node that mirrors a disk.
type DiskCopy struct {
	Node string `json:"node"`
	// Current means that the copy is reachable and could take over without a user.
	Current bool `json:"current"`
	// State is current, catching up, waiting (for a writer), failing or lost.
	State   string `json:"state"`
	Problem string `json:"problem,omitempty"`
	// Lag is the age of the newest state that the copy is known to have. Progress is the share of the disk that a
	// catch-up has covered, from 0 to 1. Both come with Used.
	Lag      topology.Duration `json:"lag,omitempty"`
	Progress float64           `json:"progress,omitempty"`
}

// The values of DiskInfo.State.
const (
	stateCreating    = "creating"
	stateProtected   = "protected"
	stateUnprotected = "unprotected"
	stateMoving      = "moving"
	stateFailingOver = "failing over"
	StateBlocked     = "blocked"
)

// blockedDelay is how long a disk must be blocked before the alert is raised.
const blockedDelay = 15 * time.Second

// Info describes a disk from the masters' state. It calls any disk with a current copy protected, so a response to a
// user must also pass [DiskInfo.Confirm].
func (s *Service) Info(r Record) DiskInfo { return s.describe(r, s.facts(r)) }

// describe implements Info. It modifies f.
func (s *Service) describe(r Record, f state.Facts) DiskInfo {
	if writer := f.Nodes[r.Writer]; !writer.Status.Describes(r.Epoch) {
		// After a takeover, the node's report still has the trouble that the takeover has ended.
		writer.Status.Failed = false
		writer.Status.Problem = ""
		f.Nodes[r.Writer] = writer
	}
	info := DiskInfo{Writer: s.nameOf(r.Writer), Copies: []DiskCopy{}, Size: r.Size, MaxLoss: r.MaxLoss}
	for _, v := range r.Volumes {
		info.Volumes = append(info.Volumes, v.Name)
	}
	for _, c := range r.Copies {
		info.Copies = append(info.Copies, s.describeCopy(r, f, c))
	}
	info.Problem = s.reportedProblem(r, f, info.Copies)

	writer, member := f.Nodes[r.Writer]
	verdict := judge(conditionFacts{
		unverified:     !r.Verified(f.Cluster),
		creating:       r.Phase == state.Creating,
		filling:        slices.ContainsFunc(r.Volumes, func(v Volume) bool { return !v.onDisk() }),
		moving:         r.Target != "",
		writerDown:     writerIsDown(r, f),
		writerRemoved:  !member,
		suspended:      rests(s.h.Suspension(), r.Writer, writer.Lost),
		corrupt:        writer.Status.Corrupt,
		repairing:      writer.Status.Corrupt && writer.Status.Problem == "",
		cannotMount:    info.Problem != "" && !writer.Status.Mounted,
		hasCurrentCopy: slices.ContainsFunc(info.Copies, func(c DiskCopy) bool { return c.Current }),
		wantsCopies:    r.Settings.Copies != 0,
	})
	info.State = verdict.state()
	s.explain(&info, verdict, r, f)
	return info
}

// writerIsDown reports whether the writer was removed, is lost or cannot serve the disk.
func writerIsDown(r Record, f state.Facts) bool {
	writer, member := f.Nodes[r.Writer]
	lost := writer.Lost && writer.LostFor >= 0 // Service.facts makes it negative if only the daemon is down
	return !member || lost || writer.Status.Failed
}

func (s *Service) describeCopy(r Record, f state.Facts, c state.Copy) DiskCopy {
	node, member := f.Nodes[c.Node]
	out := DiskCopy{Node: s.nameOf(c.Node), Problem: node.Status.Problem}
	switch {
	case node.Lost || !member:
		out.State = "lost"
	case c.Current && r.Verified(f.Cluster):
		out.State = "current"
		out.Current = true
	case out.Problem != "":
		out.State = "failing"
	case writerIsDown(r, f) || !r.Verified(f.Cluster):
		out.State = "waiting"
	default:
		out.State = "catching up"
	}
	return out
}

// asProblem describes the copy as the cause of its disk's state.
func (c DiskCopy) asProblem() string {
	return strings.TrimSuffix(fmt.Sprintf("the copy on %s is %s: %s", c.Node, c.State, c.Problem), ": ")
}

// reportedProblem returns the most useful problem that the disk's nodes report, with names in place of node IDs.
func (s *Service) reportedProblem(r Record, f state.Facts, copies []DiskCopy) string {
	writer := f.Nodes[r.Writer]
	problem := writer.Status.Problem
	serving := writer.Status.Mounted && !writer.Lost && !writer.Status.Failed
	for _, c := range copies {
		if serving && c.State == "failing" {
			problem = c.asProblem() // the copy knows the cause
		}
	}
	for _, id := range r.Nodes() {
		lostCopy := id != r.Writer && f.Nodes[id].Lost
		if lostCopy && strings.Contains(problem, id) {
			problem = "" // the writer can only guess why it has no connection
		}
		problem = strings.ReplaceAll(problem, id, s.nameOf(id))
	}
	return problem
}

// explain sets the Problem and Hint for a condition. info.Problem must hold what the nodes report.
func (s *Service) explain(info *DiskInfo, c condition, r Record, f state.Facts) {
	cause := cmp.Or(info.Problem, "the node is lost")
	switch c {
	case blockedUnverified:
		var names []string
		for _, id := range state.Unheard(r.Record, f) {
			names = append(names, s.nameOf(id))
		}
		where := cmp.Or(strings.Join(names, ", "), "another node")
		info.Problem = "the masters were recovered or restored, and newer data may be on " + where
		info.Hint = s.recoveryHint(r, f)
	case blockedWhileCreating:
		info.Problem = fmt.Sprintf("%s became unavailable while it was creating the disk: %s", info.Writer, cause)
		info.Hint = "bring the node back, or remove it"
	case blockedByShutdown:
		info.Problem = "its writer " + info.Writer + " has not returned from the shutdown of the cluster"
		info.Hint = "switch that node on, or stop waiting for it with `piccolo node shutdown --cancel`"
	case blockedWriterRemoved:
		info.Problem = "no copy is current, and its writer was removed from the cluster"
		info.Hint = s.recoveryHint(r, f)
	case blockedWriterDown:
		info.Problem = fmt.Sprintf("no copy is current, and its writer %s is unavailable: %s", info.Writer, cause)
		info.Hint = s.recoveryHint(r, f)
	case blockedRepairing:
		info.Problem = "its file system has errors, which " + info.Writer + " is repairing"
	case blockedCorrupt:
		info.Problem = "its file system has errors: " + info.Problem
		info.Hint = fmt.Sprintf("go back with `piccolo volume restore %s --at TIME`, "+
			"or accept a loss of files with `piccolo volume repair %[1]s`", r.label())
	case blockedCannotMount:
		info.Hint = "run `ssh " + info.Writer + " sudo journalctl --namespace +piccolo -u piccolo -u piccolo-disk`"
	case unprotectedWithoutCopy:
		why := "it has no copy"
		if len(info.Copies) > 0 {
			why = info.Copies[len(info.Copies)-1].asProblem()
		}
		info.Problem = cmp.Or(info.Problem, why)
	}
}

// recoveryHint returns the hint for a disk that has no writer.
func (s *Service) recoveryHint(r Record, f state.Facts) string {
	heirs := s.Heirs(r)
	if len(heirs) == 0 && canTakeOver(r, f, r.Writer) { // for example, an earlier clone
		heirs = []string{s.nameOf(r.Writer)}
	}
	var hint string
	switch writer, member := f.Nodes[r.Writer]; {
	case !member && len(heirs) == 0:
		hint = "join a node that has the disk again, or "
	case writer.Lost, member && !r.Verified(f.Cluster):
		hint = "bring the node back, or "
	case writer.Status.Failed:
		hint = "fix the problem on " + s.nameOf(r.Writer) + ", or "
	}
	if len(heirs) == 0 {
		return hint + fmt.Sprintf("restore a backup with `piccolo volume restore %s`", r.label())
	}
	hint += fmt.Sprintf("accept a possible loss with `piccolo volume takeover %s %s`", r.label(), heirs[0])
	if len(heirs) > 1 {
		hint += "; the data is also on " + strings.Join(heirs[1:], ", ")
	}
	return hint
}

// Measure is like Info, and adds what the writer answers before ctx is done.
func (s *Service) Measure(ctx context.Context, r Record) DiskInfo {
	info := s.Info(r)
	if n, err := s.h.Cluster.Node(r.Writer); err != nil || n.Lost() {
		return info
	}
	a, _ := s.ask(ctx, r.Writer, question{ID: r.ID}) // zero after an error
	info.Used = a.Live.Used
	for _, l := range a.Live.Links {
		if i := slices.Index(r.Nodes()[1:], l.Node); i >= 0 {
			info.Copies[i].Lag = topology.Duration(l.Lag.Round(time.Millisecond))
			info.Copies[i].Progress = l.Progress
		}
	}
	return info
}

// CatchingUp reports whether the copy is about to become current.
func (c DiskCopy) CatchingUp() bool { return c.State == "catching up" }

// String describes the copy in a few words.
func (c DiskCopy) String() string {
	switch {
	case c.Current && c.Lag >= topology.Duration(time.Second):
		return fmt.Sprintf("%s (%s behind)", c.Node, time.Duration(c.Lag).Round(time.Second))
	case c.CatchingUp() && c.Progress > 0:
		return fmt.Sprintf("%s (catching up, %.0f%%)", c.Node, 100*c.Progress)
	}
	return fmt.Sprintf("%s (%s)", c.Node, c.State)
}

func alert(kind string, severity workload.Severity, app, id, message, hint string) workload.Alert {
	return workload.Alert{ID: id, Kind: kind, App: app, Severity: severity, Message: message, Hint: hint}
}

// blockedAlerts returns an alert for each disk that its services cannot use.
func (s *Service) blockedAlerts() (list []workload.Alert) {
	for _, r := range s.All() {
		if info := s.Info(r); info.State == StateBlocked {
			message := fmt.Sprintf("volume %s is blocked: %s", r.label(), info.Problem)
			list = append(list, alert("VolumeBlocked", workload.SeverityError, r.App, r.ID, message, info.Hint))
		}
	}
	return list
}

// troubleAlerts returns the alerts about disks that are unprotected, damaged or filling up, and about failed tasks.
func (s *Service) troubleAlerts() (list []workload.Alert) {
	for _, r := range s.All() {
		show := fmt.Sprintf("run `piccolo volume show %s`", r.label())
		writer := s.Status(r.Writer, r.ID)
		if info := s.Info(r); info.State == stateUnprotected && r.Settings.Copies > 0 {
			message := fmt.Sprintf("volume %s is unprotected: %s", r.label(), info.Problem)
			list = append(list, alert("VolumeUnprotected", workload.SeverityWarning, r.App, r.ID, message, show))
		} else if info.State != StateBlocked && info.Problem != "" && info.State != stateUnprotected {
			message := "volume " + r.label() + ": " + info.Problem
			list = append(list, alert("VolumeProblem", workload.SeverityWarning, r.App, r.ID, message, show))
		}
		if writer.NearlyFull {
			message := fmt.Sprintf("volume %s uses more than 80%% of its %s", r.label(), op.Bytes(r.Size))
			hint := "delete files or raise size; without size, the volume grows when all its nodes have room"
			kind := "VolumeNearlyFull"
			severity := workload.SeverityWarning
			if writer.Full {
				kind = "VolumeFull"
				severity = workload.SeverityError
				message = fmt.Sprintf("volume %s is full: it has used up the blocks or inodes of its %s",
					r.label(), op.Bytes(r.Size))
			}
			list = append(list, alert(kind, severity, r.App, r.ID, message, hint))
		}
	}

	setbacks := s.currentSetbacks()
	for _, task := range slices.Sorted(maps.Keys(setbacks)) {
		failed := setbacks[task]
		cause := api.Classify(failed.err)
		message := "cannot " + task + ": " + cause.Message
		list = append(list, alert("VolumeProblem", workload.SeverityWarning, failed.app, task, message, cause.Hint))
	}
	return list
}

// emitEvents adds the events for a change of a record.
func (s *Service) emitEvents(old, r Record) {
	withSeverity := func(severity workload.Severity) func(kind, node, format string, args ...any) {
		return func(kind, node, format string, args ...any) {
			s.h.Event(workload.Event{
				Kind: kind, Node: s.nameOf(node), App: r.App, Severity: severity,
				Message: fmt.Sprintf("app %s: volume %s ", r.App, old.label()) + fmt.Sprintf(format, args...),
			})
		}
	}
	event := withSeverity(workload.SeverityInfo)
	warn := withSeverity(workload.SeverityWarning)
	created := old.Version == 0
	unverified := r.Asking != 0
	newEpoch := r.Epoch != old.Epoch
	restored := newEpoch && r.Restore != ""
	if created || unverified || restored {
		return
	}

	mayLackWrites := r.Forked == r.Epoch
	switch {
	case r.Deleted():
		event("VolumeRemoved", old.Writer, "is no longer a protected volume")
	case newEpoch && r.Writer == old.Writer:
		warn("VolumeTakenOver", r.Writer, "continues on %s without waiting for its other nodes", s.nameOf(r.Writer))
	case newEpoch && mayLackWrites:
		warn("VolumeTakenOver", r.Writer, "is now written on %s; "+
			"writes that only %s had are kept there as a stale snapshot",
			s.nameOf(r.Writer), s.nameOf(old.Writer))
	case newEpoch:
		event("VolumeMoved", r.Writer, "is now written on %s instead of %s", s.nameOf(r.Writer), s.nameOf(old.Writer))
	case r.Size > old.Size:
		event("VolumeGrown", r.Writer, "is growing to %s", op.Bytes(r.Size))
	default:
		for _, c := range r.Copies {
			if was, _ := old.Copy(c.Node); c.Current && !was.Current {
				event("VolumeCopy", c.Node, "has a current copy on %s", s.nameOf(c.Node))
			} else if was.Node != "" && c.Released > was.Released {
				warn("VolumeCopy", c.Node, "continues without its copy on %s, which has failed or does not respond",
					s.nameOf(c.Node))
			}
		}
		for _, id := range r.Former {
			if !slices.Contains(old.Former, id) {
				event("VolumeCopy", id, "no longer needs its copy on %s, "+
					"which keeps its part of the history for a week", s.nameOf(id))
			}
		}
	}
}
