package unit

import (
	"context"
	"os"
	"os/exec"

	godbus "github.com/godbus/dbus/v5"
)

// Attach starts a command with the given standard streams, and does not wait for it. The command runs as an
// unrestricted transient service, or as a child process on a machine without systemd. It must exit when its streams are
// closed.
func Attach(ctx context.Context, name, description string, command []string, stdin, stdout, stderr *os.File) error {
	if !Booted() {
		child := exec.Command(command[0], command[1:]...)
		child.Stdin = stdin
		child.Stdout = stdout
		child.Stderr = stderr
		if err := child.Start(); err != nil {
			return err
		}
		go func() { _ = child.Wait() }() // the command reports its result on its streams
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, launchTimeout)
	defer cancel()
	return startTransient(ctx, name, description, command,
		property("StandardInputFileDescriptor", godbus.UnixFD(stdin.Fd())),
		property("StandardOutputFileDescriptor", godbus.UnixFD(stdout.Fd())),
		property("StandardErrorFileDescriptor", godbus.UnixFD(stderr.Fd())))
}
