package dockerhost

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/host/unit"
	"piccolo.io/piccolo/node/workload"
)

const (
	// GuardCommand is the hidden command that the guard runs, and GuardUnit is its service.
	GuardCommand = "settle-from-docker"
	GuardUnit    = "piccolo-from-docker.service"
)

const guardText = `[Unit]
Description=Piccolo's guard of a move from Docker
After=docker.service
StartLimitIntervalSec=0

[Service]
Type=exec
ExecStart=%s %s
Restart=on-failure
RestartSec=5

[Install]
WantedBy=multi-user.target
`

// SystemGuard returns the guard of this machine, or nil if it has no systemd.
func SystemGuard() Guard {
	if !unit.Booted() {
		return nil
	}
	return systemdGuard{}
}

type systemdGuard struct{}

func (systemdGuard) Install(ctx context.Context) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	isBelow := func(dir string) bool { return workload.PathWithin(program, dir) }
	if slices.ContainsFunc([]string{"/tmp", "/run", "/dev/shm"}, isBelow) {
		return api.Invalidf("%s would be gone after a power cut, when it must start Docker again", program).
			WithHint("run `sudo install %s /usr/local/bin/piccolo`, and use that", program)
	}
	text := fmt.Appendf(nil, guardText, unit.Quote(program, true), GuardCommand)
	if err := unit.Add(ctx, GuardUnit, text); err != nil {
		return err
	}
	return errors.Join(unit.Reload(ctx), unit.Revive(ctx, GuardUnit))
}

// Remove leaves the guard's process, which exits when it gets the lock and finds no journal.
func (systemdGuard) Remove(ctx context.Context) error { return unit.Remove(ctx, GuardUnit) }
