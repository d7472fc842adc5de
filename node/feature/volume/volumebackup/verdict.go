package volumebackup

import (
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/loss"
)

// Verdict is the masters' judgment of the backups of some data.
type Verdict struct {
	// State is running, failed, overdue, waiting, inconsistent or ok.
	State string `json:"state,omitempty"`
	// Summary says in a few words how the backups protect the data. Severity is info if they do.
	Summary  string            `json:"summary,omitempty"`
	Severity workload.Severity `json:"severity,omitempty"`
}

// withVerdicts sets the Verdict of each status. The caller must not hold mu.
func (s *Service) withVerdicts(list []Status) []Status {
	f, _ := s.h.Forecast() // after an error it is empty
	for i, st := range list {
		list[i].Verdict = st.verdict(losesBackups(f, st.Name))
	}
	return list
}

// losesBackups reports whether the loss of one node would leave a volume with neither its data nor its backups.
func losesBackups(f loss.Forecast, ref string) bool {
	isLost := func(d loss.DataFate) bool { return d.Ref() == ref && d.LostBackup != "" }
	return slices.ContainsFunc(f.Nodes, func(l loss.Loss) bool { return slices.ContainsFunc(l.Data, isLost) })
}

func (s Status) verdict(lostWithData bool) Verdict {
	v := Verdict{State: "ok", Severity: workload.SeverityWarning}
	switch {
	case s.Error != "":
		v.State = "failed"
		v.Summary = "backups to " + s.Target + " are failing"
		v.Severity = workload.SeverityError
	case s.Late:
		v.State = "overdue"
		v.Summary = "the backup to " + s.Target + " is overdue"
		v.Severity = workload.SeverityError
	case s.Last.IsZero():
		v.State = "waiting"
		v.Summary = "not backed up yet"
	case s.Waiting != "":
		v.State = "waiting"
		v.Summary = "the backup to " + s.Target + " is waiting: " + s.Waiting
	case s.Changed:
		v.State = "inconsistent"
		v.Summary = "files changed during the backup to " + s.Target
	case lostWithData:
		v.Summary = "no backup elsewhere, only on " + s.Target
	case s.pausedLong():
		v.Summary = "backed up to " + s.Target + " with a pause of " + s.pause() + ", which copies would avoid"
		v.Severity = workload.SeverityInfo
	default:
		v.Summary = "backed up to " + s.Target
		v.Severity = workload.SeverityInfo
	}
	if s.Running {
		v.State = "running"
	}
	return v
}
