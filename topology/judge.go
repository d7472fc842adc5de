package topology

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Facts holds the observations from which Judge derives a node's state.
type Facts struct {
	// Unreachable is set if the node was confirmed unreachable and has not responded since.
	Unreachable bool
	// HeartbeatMissed is set if the node missed three consecutive heartbeats and has sent none since.
	HeartbeatMissed bool
	// Reported is set once the node has reported its own health. Conditions are the reasons that it raised.
	Reported   bool
	Conditions Reasons
	// Configured is set once the node has sent a heartbeat and applied its latest plan. A plan that the masters have
	// lost also counts, until an administrator chooses one.
	Configured bool
	// Late is set if the node has been Initializing for too long.
	Late bool
}

// reasons derives the node's reasons from f. A ReadinessFailed that the masters raised for a late node stays active
// until the node is configured and does not report that reason itself.
func (f Facts) reasons(active Reasons) Reasons {
	out := Reasons{}
	if f.Reported {
		out = out.With(f.Conditions...)
	} else {
		for _, r := range active {
			if r.FromNode() {
				out = out.With(r)
			}
		}
	}
	if f.Unreachable {
		out = out.With(ReasonUnreachable)
	}
	if f.HeartbeatMissed {
		out = out.With(ReasonHeartbeatMissed)
	}
	if active.Has(ReasonReadinessFailed) && !f.Configured {
		out = out.With(ReasonReadinessFailed)
	}
	return out
}

// Judge returns n updated to match f, and reports whether it changed. Pending and Terminating nodes are left unchanged,
// because an administrator or the node itself controls those states.
func Judge(n Node, f Facts, at time.Time) (Node, bool, error) {
	reasons := f.reasons(n.Reasons)
	signal := n.Status.Settle(reasons)
	switch n.Status {
	case StatusInitializing:
		switch {
		case f.Configured && f.Reported && len(reasons) == 0:
			signal = SignalConfigured
		case f.Configured && f.Reported:
			signal = SignalStalled
		case f.Late:
			signal = SignalStalled
			reasons = reasons.With(ReasonReadinessFailed)
		default:
			return n, false, nil
		}
	case StatusReady, StatusNotReady, StatusMaintenance:
	default:
		return n, false, nil
	}
	if signal != "" {
		next, err := Apply(n, signal, reasons, at)
		return next, err == nil, err
	}
	if reasons.String() == n.Reasons.String() {
		return n, false, nil
	}
	return n.withReasons(reasons, at), true, nil
}

// Reason explains why a node is NotReady. The set of reasons is fixed.
type Reason string

const (
	// ReasonUnreachable is raised by the failure detector when no node can reach the node.
	ReasonUnreachable Reason = "Unreachable"
	// ReasonHeartbeatMissed means that the node missed three consecutive heartbeats.
	ReasonHeartbeatMissed Reason = "HeartbeatMissed"
	// ReasonMemoryPressure, ReasonDiskPressure and ReasonCPUPressure are raised by a node that is low on the resource.
	// Only records of format 0 have ReasonCPUPressure.
	ReasonMemoryPressure Reason = "MemoryPressure"
	ReasonDiskPressure   Reason = "DiskPressure"
	ReasonCPUPressure    Reason = "CPUPressure"
	// ReasonPodmanDown means that the Podman service is missing, unresponsive or too old.
	ReasonPodmanDown Reason = "PodmanDown"
	// ReasonReadinessFailed means that another readiness check fails, or that the node did not become Ready in time
	// after approval.
	ReasonReadinessFailed Reason = "ReadinessFailed"
	// ReasonClockSkew means that the node's clock is too far off for it to work with the masters. A smaller skew only
	// raises an alert.
	ReasonClockSkew Reason = "ClockSkew"
	// ReasonCertificateExpired means that the node's certificate has expired and could not be renewed.
	ReasonCertificateExpired Reason = "CertificateExpired"
)

// AllReasons returns all valid reasons.
func AllReasons() Reasons {
	return Reasons{
		ReasonUnreachable, ReasonHeartbeatMissed, ReasonMemoryPressure, ReasonDiskPressure, ReasonCPUPressure,
		ReasonPodmanDown, ReasonReadinessFailed, ReasonClockSkew, ReasonCertificateExpired,
	}
}

// ParseReason returns the reason named s, or an error if there is none.
func ParseReason(s string) (Reason, error) {
	if r := Reason(s); slices.Contains(AllReasons(), r) {
		return r, nil
	}
	return "", fmt.Errorf("unknown reason %q", s)
}

// FromNode reports whether the node itself raises and clears r. The masters manage the other reasons.
func (r Reason) FromNode() bool {
	switch r {
	case ReasonMemoryPressure, ReasonDiskPressure, ReasonCPUPressure, ReasonPodmanDown, ReasonReadinessFailed:
		return true
	}
	return false
}

// Reasons is a sorted set of reasons.
type Reasons []Reason

// With returns a copy of s with rs added.
func (s Reasons) With(rs ...Reason) Reasons {
	out := append(slices.Clone(s), rs...)
	slices.Sort(out)
	return slices.Compact(out)
}

// Without returns a copy of s with rs removed.
func (s Reasons) Without(rs ...Reason) Reasons {
	return slices.DeleteFunc(slices.Clone(s), func(r Reason) bool { return slices.Contains(rs, r) })
}

// Has reports whether r is in the set.
func (s Reasons) Has(r Reason) bool { return slices.Contains(s, r) }

// String joins the reasons with commas.
func (s Reasons) String() string {
	words := make([]string, len(s))
	for i, r := range s {
		words[i] = string(r)
	}
	return strings.Join(words, ",")
}
