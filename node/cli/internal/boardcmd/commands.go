package boardcmd

import (
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/host/unit"
)

// Commands declares and runs the commands that act on a board.
type Commands struct {
	*kit.Session

	Machine Machine
	// Booted reports whether the machine runs systemd.
	Booted func() bool
	// NewUnit returns the machine's piccolo.service.
	NewUnit func(unit.Options) (Service, error)
	// Starting is true in the daemon until it is serving.
	Starting atomic.Bool

	began time.Time // when the invocation started
}

// New returns the commands for one invocation.
func New(session *kit.Session) *Commands {
	return &Commands{
		Session: session,
		Machine: ThisMachine(),
		Booted:  unit.Booted,
		NewUnit: func(o unit.Options) (Service, error) { return unit.New(o) },
		began:   time.Now(),
	}
}
