package capture

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/topology/doubling"
)

// freezer is the control file of a cgroup: freezer.state in version 1, and cgroup.freeze in version 2.
type freezer string

// values returns what to write to the file.
func (f freezer) values() (frozen, thawed string) {
	if filepath.Base(string(f)) == "freezer.state" {
		return "FROZEN", "THAWED"
	}
	return "1", "0"
}

// write sets the state. It succeeds if the cgroup is gone.
func (f freezer) write(value string) error {
	file, err := os.OpenFile(string(f), os.O_WRONLY|os.O_TRUNC, 0)
	if err == nil {
		_, err = file.WriteString(value + "\n")
		file.Close()
	}
	if isGone(err) {
		return nil
	}
	return err
}

func isGone(err error) bool { return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENODEV) }

// freeze asks for the frozen state, and reports whether every process has reached it. Until then, one may still be
// finishing a system call.
func (f freezer) freeze() (done bool, err error) {
	value, _ := f.values()
	if err := f.write(value); err != nil {
		return false, err
	}
	status, want := string(f), "FROZEN\n"
	if value == "1" {
		status, want = filepath.Join(filepath.Dir(status), "cgroup.events"), "frozen 1\n"
	}
	text, err := os.ReadFile(status)
	if isGone(err) {
		return true, nil
	}
	return strings.Contains(string(text), want), err
}

// guardScript waits for the end of its input, and then writes each pair of arguments, a value and a file. It ignores
// the signals that end the other processes of a service.
const guardScript = `trap '' HUP INT TERM
echo
read -r _
while [ $# -gt 0 ]; do
	[ ! -e "$2" ] || echo "$1" >"$2"
	shift 2
done`

// startGuard starts a shell that thaws the cgroups when this process dies, or when end is called.
func startGuard(files []string) (end func(), err error) {
	guard := exec.Command("/bin/sh", "-c", guardScript, "thaw")
	for _, file := range files {
		_, thawed := freezer(file).values()
		guard.Args = append(guard.Args, thawed, file)
	}
	guard.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	in, err := guard.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := guard.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := guard.Start(); err != nil {
		return nil, err
	}
	end = func() {
		in.Close()
		_ = guard.Wait() // so that it cannot end a later pause
	}
	if _, err := out.Read(make([]byte, 1)); err != nil { // until then, a signal would end it
		end()
		return nil, err
	}
	return end, nil
}

// Freeze suspends the processes of cgroups until thaw is called, ctx is done or this process dies. files has their
// control files. thaw may be called more than once.
func Freeze(ctx context.Context, files []string) (thaw func() error, err error) {
	endGuard, err := startGuard(files)
	if err != nil {
		return nil, fmt.Errorf("start a shell that ends the pause: %w", err)
	}
	thaw = sync.OnceValue(func() error {
		defer endGuard()
		return Thaw(files)
	})
	if err := freezeAll(ctx, files); err != nil {
		return nil, errors.Join(err, thaw())
	}
	context.AfterFunc(ctx, func() { _ = thaw() }) // the caller's own call gets the error
	return thaw, nil
}

// freezeAll polls, because version 1 has no event for the frozen state.
func freezeAll(ctx context.Context, files []string) error {
	delay := doubling.New(time.Millisecond, 100*time.Millisecond)
	for {
		all := true
		for _, file := range files {
			done, err := freezer(file).freeze()
			if err != nil {
				return fmt.Errorf("pause a container: %w", err)
			}
			all = all && done
		}
		if all {
			return nil
		} else if !wake.Sleep(ctx, delay.NextBackOff()) {
			return context.Cause(ctx)
		}
	}
}

// Thaw lets the processes of cgroups continue.
func Thaw(files []string) (err error) {
	for _, file := range files {
		_, thawed := freezer(file).values()
		err = errors.Join(err, freezer(file).write(thawed))
	}
	return err
}
