package unit

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/coreos/go-systemd/v22/dbus"
	godbus "github.com/godbus/dbus/v5"

	"piccolo.io/piccolo/node/host/disk"
)

// Run is one run of piccolo.service, from the start of its program to that of the next.
type Run struct {
	// Invocation differs for each; empty if there has been none.
	Invocation string
	PID        int
	// Active: the daemon has said that it serves.
	Active bool
	// Ended is systemd's Result, such as exit-code, oom-kill or watchdog, if the program has ended by itself.
	Ended string
}

// CurrentRun is the newest.
func CurrentRun(ctx context.Context) (run Run, err error) {
	err = machineManager{}.with(ctx, func(c *dbus.Conn) error {
		p, err := c.GetAllPropertiesContext(ctx, Name)
		id, _ := p["InvocationID"].([]byte)
		pid, _ := p["MainPID"].(uint32)
		state, _ := p["SubState"].(string)
		result, _ := p["Result"].(string)
		run = Run{Invocation: fmt.Sprintf("%x", id), PID: int(pid), Active: state == "running"}
		if result != "success" || strings.HasPrefix(state, "auto-restart") {
			run.Ended = result
		}
		return err
	})
	if err != nil {
		return Run{}, fmt.Errorf("ask systemd for %s: %w", Name, err)
	}
	return run, nil
}

// Reload makes systemd read its files again.
func Reload(ctx context.Context) error {
	if err := (machineManager{}).Reload(ctx); err != nil {
		return fmt.Errorf("reload systemd: %w", err)
	}
	return nil
}

// Restart has a service start again as its files describe it now, and does not wait for that.
func Restart(ctx context.Context, name string) error {
	if err := Reload(ctx); err != nil {
		return err
	}
	return machineManager{}.with(ctx, func(c *dbus.Conn) error {
		if _, err := c.RestartUnitContext(ctx, name, "replace", nil); err != nil {
			return fmt.Errorf("restart %s: %w", name, err)
		}
		return nil
	})
}

// Add writes the file of another service and lets it start at boot. When it returns, no power cut undoes that.
func Add(ctx context.Context, name string, text []byte) error {
	const dir = "/etc/systemd/system"
	err := write(filepath.Join(dir, name), text)
	if err == nil {
		err = machineManager{}.Enable(ctx, name, true)
	}
	if err == nil {
		err = errors.Join(disk.SyncDir(dir), disk.SyncDir(filepath.Join(dir, "multi-user.target.wants")))
	}
	if err != nil {
		return fmt.Errorf("install %s: %w", name, err)
	}
	return nil
}

// RunOnce runs a command as a service of its own, with all rights, and waits for its end. If it fails, the error is what
// it has written to its standard output, which goes through a file in scratch.
func RunOnce(ctx context.Context, name, description, scratch string, command []string) error {
	out, err := os.CreateTemp(scratch, name)
	if err != nil {
		return err
	}
	defer out.Close()
	if err := os.Remove(out.Name()); err != nil {
		return err
	}
	err = startTransient(ctx, name, description, command, dbus.PropType("oneshot"), property("StandardOutputFileDescriptor", godbus.UnixFD(out.Fd())), property("StandardError", "journal"))
	if said, _ := io.ReadAll(io.NewSectionReader(out, 0, 1<<10)); err != nil && len(said) > 0 {
		return errors.New(strings.TrimSpace(string(said)))
	}
	return err
}
