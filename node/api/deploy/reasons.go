package deploy

import (
	"strings"

	"piccolo.io/piccolo/node/workload"
)

// This file reads why a revision was created. The masters of release 1.0 record that only in words, and they may create
// the next revision of a cluster at any time during an upgrade.

// isDeploy reports whether a revision came from files. One from Git has the reason "sync" if its commit is unknown.
func isDeploy(r workload.App) bool {
	return r.Reason == "deploy" || r.Reason == "sync" || strings.HasPrefix(r.Reason, "commit ")
}

func isScale(r workload.App) bool    { return strings.HasPrefix(r.Reason, "scale ") }
func isRollback(r workload.App) bool { return strings.HasPrefix(r.Reason, "rollback to ") }

// namesService reports whether a scale has set the replicas of a service.
func namesService(scale workload.App, service string) bool {
	return strings.Contains(scale.Reason, " "+service+"=")
}
