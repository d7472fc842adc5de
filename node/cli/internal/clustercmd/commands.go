package clustercmd

import (
	"piccolo.io/piccolo/node/cli/internal/boardcmd"
	"piccolo.io/piccolo/node/cli/internal/kit"
)

// Commands declares and runs the commands that show and change the cluster.
type Commands struct {
	*kit.Session
	// board does the steps that concern a machine, such as the installation in `node add`.
	board *boardcmd.Commands
}

// New returns the commands for one invocation.
func New(session *kit.Session, board *boardcmd.Commands) *Commands {
	return &Commands{Session: session, board: board}
}
