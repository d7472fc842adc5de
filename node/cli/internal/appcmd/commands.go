package appcmd

import (
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/workload"
)

// Commands declares and runs the commands that deploy and change apps.
type Commands struct {
	*kit.Session

	// selection holds the Services and Recreate that the arguments of a deploy select.
	selection api.DeployRequest
	// remarks and baseline are set during a deploy.
	remarks  *remarks
	baseline *baseline
	// kept is the cluster's project of the app that is being deployed.
	kept deploy.KeptProject
	// inChildren has the mounts of the app that is being deployed to child clusters.
	inChildren workload.App
	// parentTooOld means that the cluster is too old to report those mounts.
	parentTooOld bool
}

// New returns the commands for one invocation.
func New(session *kit.Session) *Commands {
	return &Commands{Session: session}
}
