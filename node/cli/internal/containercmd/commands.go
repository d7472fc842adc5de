package containercmd

import "piccolo.io/piccolo/node/cli/internal/kit"

// Commands declares and runs the commands for running containers.
type Commands struct {
	*kit.Session
}

// New returns the commands for one invocation.
func New(session *kit.Session) *Commands {
	return &Commands{Session: session}
}
