package volumebackup

import (
	"slices"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const (
	// alertMissing is raised for a cluster that nothing backs up.
	alertMissing = "BackupMissing"
	// missingDelay leaves time to set up a new cluster. Until then, the status has the same text as advice.
	missingDelay = 3 * time.Hour

	missingText = "apps, secrets and keys have no automatic backup, because it has no sub and no backup target"
	missingHint = "run `piccolo backup target add`"
)

// unsaved reports whether the cluster has apps, and no place for its own backup. Further masters are no such place:
// the backup is for the case that all of them are lost.
func (s *Service) unsaved() bool {
	holdsBackups := func(n topology.Node) bool {
		return n.Role == topology.RoleSub && n.Status != topology.StatusPending
	}
	hasPlace := len(s.targets.Values()) > 0 || slices.ContainsFunc(s.h.Cluster.Nodes(), holdsBackups)
	return !hasPlace && len(s.h.Apps()) > 0
}

// missingAlerts returns an alert if nothing backs up the cluster.
func (s *Service) missingAlerts() []workload.Alert {
	if !s.unsaved() {
		return nil
	}
	return []workload.Alert{{
		ID:       clusterName,
		Kind:     alertMissing,
		Severity: workload.SeverityWarning,
		Message:  "the cluster's " + missingText,
		Hint:     missingHint,
	}}
}

// missingAdvice returns the advice for a cluster that nothing backs up, unless one of the active alerts says so.
func (s *Service) missingAdvice(active []workload.Alert) []string {
	raised := slices.ContainsFunc(active, func(a workload.Alert) bool { return a.Kind == alertMissing })
	if raised || !s.unsaved() {
		return nil
	}
	return []string{"The cluster's " + missingText + ": " + missingHint + "."}
}
