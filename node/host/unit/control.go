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

// Run describes one invocation of piccolo.service.
type Run struct {
	// Invocation is systemd's invocation ID, or "" if the service has never run.
	Invocation string
	PID        int
	// Active is set once the daemon has reported that it is ready.
	Active bool
	// Ended is systemd's Result, such as exit-code, oom-kill or watchdog, if the process exited without being stopped.
	Ended string
}

// CurrentRun returns the latest invocation of the service.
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
		return Run{}, fmt.Errorf("query systemd for %s: %w", Name, err)
	}
	return run, nil
}

// Reload makes systemd reload its unit files.
func Reload(ctx context.Context) error {
	if err := (machineManager{}).Reload(ctx); err != nil {
		return fmt.Errorf("reload systemd: %w", err)
	}
	return nil
}

// Restart reloads the unit files and restarts a service without waiting for the job to finish.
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

// Status returns a unit's LoadState, such as loaded or masked, and its ActiveState.
func Status(ctx context.Context, name string) (load, active string, err error) {
	err = machineManager{}.with(ctx, func(c *dbus.Conn) error {
		p, err := c.GetUnitPropertiesContext(ctx, name)
		load, _ = p["LoadState"].(string)
		active, _ = p["ActiveState"].(string)
		return err
	})
	if err != nil {
		return "", "", fmt.Errorf("query systemd for %s: %w", name, err)
	}
	return load, active, nil
}

// Revive starts or restarts a unit and waits for the job. It fails if the job conflicts with another, as at shutdown.
func Revive(ctx context.Context, name string) error {
	err := machineManager{}.with(ctx, func(c *dbus.Conn) error {
		done := make(chan string, 1)
		_, err := c.RestartUnitContext(ctx, name, "fail", done)
		return await(ctx, done, err)
	})
	if err != nil {
		return fmt.Errorf("start %s: %w", name, err)
	}
	return nil
}

// addedDir has the services that Add installs.
const addedDir = "/etc/systemd/system"

// Add installs and enables another service. The change is durable when Add returns.
func Add(ctx context.Context, name string, text []byte) error {
	err := write(filepath.Join(addedDir, name), text)
	if err == nil {
		err = machineManager{}.Enable(ctx, name, true)
	}
	if err == nil {
		err = errors.Join(disk.SyncDir(addedDir), disk.SyncDir(filepath.Join(addedDir, "multi-user.target.wants")))
	}
	if err != nil {
		return fmt.Errorf("install %s: %w", name, err)
	}
	return nil
}

// Remove reverses Add. It does not stop the service, which may therefore remove itself.
func Remove(ctx context.Context, name string) error {
	path := filepath.Join(addedDir, name)
	if _, err := os.Stat(path); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err := errors.Join(machineManager{}.Enable(ctx, name, false), os.Remove(path)); err != nil {
		return fmt.Errorf("remove %s: %w", name, err)
	}
	return Reload(ctx)
}

// RunOnce runs a command as an unrestricted transient service and waits for it to exit. If the command fails, the error
// is its standard output, which is captured in a temporary file in scratch.
func RunOnce(ctx context.Context, name, description, scratch string, command []string) error {
	out, err := os.CreateTemp(scratch, name)
	if err != nil {
		return err
	}
	defer out.Close()
	if err := os.Remove(out.Name()); err != nil {
		return err
	}
	err = startTransient(ctx, name, description, command,
		dbus.PropType("oneshot"),
		property("StandardOutputFileDescriptor", godbus.UnixFD(out.Fd())),
		property("StandardError", "journal"))
	if output, _ := io.ReadAll(io.NewSectionReader(out, 0, 1<<10)); err != nil && len(output) > 0 {
		return errors.New(strings.TrimSpace(string(output)))
	}
	return err
}
