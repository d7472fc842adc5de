package repair

import (
	"context"
	"io"
	"os"
	"syscall"

	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/host/unit"
)

const socketUnit = "podman.socket"

// checkSocket finds a socket that was stopped, as by an upgrade of Debian 13's Podman package, or deleted.
func (b *Board) checkSocket(ctx context.Context) ([]Fault, error) {
	if b.Agent == nil || !unit.Booted() { // without a daemon, the readiness check of Podman reports it
		return nil, nil
	}
	if _, up := b.Agent.AllContainers(); up {
		return nil, nil
	}
	load, active, err := unit.Status(ctx, socketUnit)
	if err != nil {
		return nil, err
	}
	_, missing := os.Stat(config.DefaultPodmanSocket)
	return socketFaults(load, active, missing == nil, func(ctx context.Context) error {
		if locked("/var/lib/dpkg/lock-frontend") || locked("/var/lib/dpkg/lock") {
			return errPostponed
		}
		return unit.Revive(ctx, socketUnit)
	}), nil
}

// socketFaults judges the socket by its LoadState, its ActiveState and whether its file exists.
func socketFaults(load, active string, exists bool, restart func(context.Context) error) []Fault {
	stopped := active == "inactive" || active == "failed"
	switch {
	case load == "masked" && stopped:
		return []Fault{{Found: socketUnit + " is masked, so Piccolo does not start it"}}
	case load != "loaded": // PodmanDown reports a Podman that is not installed
		return nil
	case stopped:
		return []Fault{{Found: socketUnit + " was stopped", Did: "started it", Repair: restart}}
	case active == "active" && !exists:
		return []Fault{{
			Found:  config.DefaultPodmanSocket + " was deleted",
			Did:    "restarted " + socketUnit,
			Repair: restart,
		}}
	}
	return nil
}

// locked reports whether another process holds a lock on a file, as apt and dpkg do while they work.
func locked(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	lock := syscall.Flock_t{Type: syscall.F_WRLCK, Whence: io.SeekStart}
	return syscall.FcntlFlock(f.Fd(), syscall.F_GETLK, &lock) == nil && lock.Type != syscall.F_UNLCK
}
