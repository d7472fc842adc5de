package topology

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Facts is what is known of a node when its state is judged.
type Facts struct {
	// Unreachable: it was confirmed that nobody reaches the node, and it has
	// given no sign of life since.
	Unreachable bool
	// HeartbeatMissed: three heartbeats in a row did not come, and none since.
	HeartbeatMissed bool
	// Reported: the node has said what it finds of itself, and Conditions are
	// the reasons that it raises.
	Reported   bool
	Conditions Reasons
	// Configured: the node has sent a heartbeat and obeys its newest plan, or one that
	// the masters have lost, until an administrator chooses.
	Configured bool
	// Late: its time as Initializing is over.
	Late bool
}

// reasons that the facts give. The masters' own ReadinessFailed, of a node that
// was late, stands until that node is configured and finds nothing itself.
func (f Facts) reasons(standing Reasons) Reasons {
	out := Reasons{}
	if f.Reported {
		out = out.With(f.Conditions...)
	} else {
		for _, r := range standing {
			if r.FromNode() {
				out = out.With(r)
			}
		}
	}
	for _, own := range []struct {
		reason Reason
		stands bool
	}{
		{ReasonUnreachable, f.Unreachable},
		{ReasonHeartbeatMissed, f.HeartbeatMissed},
		{ReasonReadinessFailed, standing.Has(ReasonReadinessFailed) && !f.Configured},
	} {
		if own.stands {
			out = out.With(own.reason)
		}
	}
	return out
}

// Judge returns n as the facts want it, and whether that is a change. It gives
// every state but those that an administrator or the node itself decides:
// Pending and Terminating stay as they are.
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
			signal, reasons = SignalStalled, reasons.With(ReasonReadinessFailed)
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

// Reason says why a node is NotReady. The list is closed.
type Reason string

const (
	// ReasonUnreachable is the detector's: nobody reaches the node.
	ReasonUnreachable Reason = "Unreachable"
	// ReasonHeartbeatMissed: three heartbeats in a row did not come.
	ReasonHeartbeatMissed Reason = "HeartbeatMissed"
	// ReasonMemoryPressure, ReasonDiskPressure and ReasonCPUPressure: the
	// node itself reports that a resource runs out. Only nodes of the first release report the last.
	ReasonMemoryPressure Reason = "MemoryPressure"
	ReasonDiskPressure   Reason = "DiskPressure"
	ReasonCPUPressure    Reason = "CPUPressure"
	// ReasonPodmanDown: Podman's service is missing, hangs or is too old.
	ReasonPodmanDown Reason = "PodmanDown"
	// ReasonReadinessFailed: another readiness check fails, or the node did
	// not become Ready in time after it was approved.
	ReasonReadinessFailed Reason = "ReadinessFailed"
	// ReasonClockSkew: the node's clock is so far off that it cannot work
	// with the masters. A skew that it can live with is only an alert.
	ReasonClockSkew Reason = "ClockSkew"
	// ReasonCertificateExpired: the node's certificate ran out and could not
	// be renewed.
	ReasonCertificateExpired Reason = "CertificateExpired"
)

// AllReasons returns the closed list of reasons.
func AllReasons() Reasons {
	return Reasons{
		ReasonUnreachable, ReasonHeartbeatMissed, ReasonMemoryPressure, ReasonDiskPressure, ReasonCPUPressure,
		ReasonPodmanDown, ReasonReadinessFailed, ReasonClockSkew, ReasonCertificateExpired,
	}
}

// ParseReason returns the reason named s, or an error that names s.
func ParseReason(s string) (Reason, error) {
	if r := Reason(s); slices.Contains(AllReasons(), r) {
		return r, nil
	}
	return "", fmt.Errorf("unknown reason %q", s)
}

// FromNode reports whether the node itself raises and clears r. The other
// reasons are the masters' own observations.
func (r Reason) FromNode() bool {
	switch r {
	case ReasonMemoryPressure, ReasonDiskPressure, ReasonCPUPressure, ReasonPodmanDown, ReasonReadinessFailed:
		return true
	}
	return false
}

// Reasons is a sorted set.
type Reasons []Reason

// With returns the set with all of rs in it.
func (s Reasons) With(rs ...Reason) Reasons {
	out := append(slices.Clone(s), rs...)
	slices.Sort(out)
	return slices.Compact(out)
}

// Without returns the set with none of rs in it.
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
