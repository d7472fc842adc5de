//go:build lab

package lab

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// Special values for a process argument.
const (
	Piccolo    = "piccolo" // the daemon, not the commands that run beside it
	WholeBoard = "all"     // for Freeze and Thaw
)

// TryExec runs a command on the board, within ctx, and returns what it wrote to stdout. When the command fails, the
// error is an *Error with its exit code and stderr.
func (b *Board) TryExec(ctx context.Context, command ...string) (string, error) {
	return b.lab.Run(ctx, nil, append([]string{"exec", b.Name, "--"}, command...)...)
}

// Do runs a command on the board and returns its output and exit code.
func (b *Board) Do(command ...string) Output { b.lab.t.Helper(); return b.DoWith("", command...) }

// DoWith is like Do, with the given standard input.
func (b *Board) DoWith(stdin string, command ...string) Output {
	b.lab.t.Helper()
	o, err := b.lab.Output(b.lab.t.Context(), strings.NewReader(stdin), append([]string{"exec", b.Name, "--"}, command...)...)
	if err != nil {
		b.lab.t.Fatal(err)
	}
	return o
}

// Exec runs a command that must succeed and returns its standard output.
func (b *Board) Exec(command ...string) string {
	b.lab.t.Helper()
	return b.lab.mustRun(append([]string{"exec", b.Name, "--"}, command...)...)
}

// WriteFile puts a file on the board.
func (b *Board) WriteFile(path, content string) {
	b.lab.t.Helper()
	_, err := b.lab.Run(b.lab.t.Context(), strings.NewReader(content), "exec", b.Name, "--", "sh", "-c", `cat >"$1"`, "sh", path)
	if err != nil {
		b.lab.t.Fatal(err)
	}
}

// Sync syncs the board's two disks. A plain `sync` would also wait for the protected volumes of other labs.
func (b *Board) Sync() { b.lab.t.Helper(); b.Exec("sync", "-f", "/.lab/system", "/.lab/data") }

// Spawn starts a command in the background. Its output goes to the console.
func (b *Board) Spawn(command ...string) {
	b.lab.t.Helper()
	b.lab.mustRun(append([]string{"exec", "-d", b.Name, "--"}, command...)...)
}

// Console returns the output of the board's init and spawned commands since the lab started.
func (b *Board) Console() string { b.lab.t.Helper(); return b.stateFile("console.log") }

// stateFile reads one of the board's files in the lab's directory, which spares a test that polls the start of the script.
func (b *Board) stateFile(name string) string {
	b.lab.t.Helper()
	text, err := os.ReadFile(filepath.Join(b.lab.Dir(), "boards", b.Name, name))
	if err != nil {
		b.lab.t.Fatalf("%s of %s: %v", name, b.Name, err)
	}
	return string(text)
}

// InitPID returns the host PID of the board's init. It is not meaningful for an arm64 board.
func (b *Board) InitPID() int {
	b.lab.t.Helper()
	pid, err := strconv.Atoi(strings.TrimSpace(b.stateFile("init.pid")))
	if err != nil {
		b.lab.t.Fatalf("init of %s: %v", b.Name, err)
	}
	return pid
}

// Address is the board's present IP address.
func (b *Board) Address() string {
	b.lab.t.Helper()
	return strings.TrimSpace(b.stateFile("address"))
}

// SetAddress gives the board another address of 10.77.0.0/24.
func (b *Board) SetAddress(ip string) { b.lab.t.Helper(); b.lab.mustRun("address", b.Name, ip) }

// Start boots a board that is off.
func (b *Board) Start() { b.lab.t.Helper(); b.lab.mustRun("start", b.Name) }

// Stop shuts the board down cleanly.
func (b *Board) Stop() { b.lab.t.Helper(); b.lab.mustRun("stop", b.Name) }

// Reboot is Stop and Start.
func (b *Board) Reboot() { b.lab.t.Helper(); b.lab.mustRun("reboot", b.Name) }

// PowerCut kills every process and discards unsynced writes.
func (b *Board) PowerCut() { b.lab.t.Helper(); b.lab.mustRun("power-cut", b.Name) }

// Freeze suspends the process with this program name, or the WholeBoard.
func (b *Board) Freeze(process string) { b.lab.t.Helper(); b.lab.mustRun("freeze", b.Name, process) }

// Thaw undoes Freeze.
func (b *Board) Thaw(process string) { b.lab.t.Helper(); b.lab.mustRun("thaw", b.Name, process) }

// Kill sends SIGKILL to the process with this program name.
func (b *Board) Kill(process string) { b.lab.t.Helper(); b.lab.mustRun("kill", b.Name, process) }

// StopPodman stops the board's Podman service. Containers keep running.
func (b *Board) StopPodman() { b.lab.t.Helper(); b.lab.mustRun("podman", b.Name, "stop") }

// StartPodman starts the board's Podman service.
func (b *Board) StartPodman() { b.lab.t.Helper(); b.lab.mustRun("podman", b.Name, "start") }

// Containers loads the test images and runs the first n, 0 to 3, of web (port 8080, with a health check), sensor and worker.
func (b *Board) Containers(n int) {
	b.lab.t.Helper()
	b.lab.mustRun("containers", b.Name, strconv.Itoa(n))
}

// Load loads the test images. An arm64 board gets only localhost/web:1.
func (b *Board) Load() { b.lab.t.Helper(); b.lab.mustRun("load", b.Name) }

// Clock shifts the wall clock of the board's daemon until it exits. On an arm64 board it shifts the kernel's clock, also for
// later boots, and the board may be off.
func (b *Board) Clock(offset time.Duration) {
	b.lab.t.Helper()
	b.lab.mustRun("clock", b.Name, offset.String())
}

// Unplug pulls the board's network cable.
func (b *Board) Unplug() { b.lab.t.Helper(); b.lab.mustRun("unplug", b.Name) }

// Plug reconnects the board's network cable.
func (b *Board) Plug() { b.lab.t.Helper(); b.lab.mustRun("plug", b.Name) }

// Loss drops this percentage of the board's packets in each direction. Pass 0 to stop.
func (b *Board) Loss(percent float64) {
	b.lab.t.Helper()
	b.lab.mustRun("loss", b.Name, strconv.FormatFloat(percent, 'f', 2, 64))
}

// Delay delays the board's packets in each direction by latency plus up to jitter, in whole milliseconds. Pass 0 to stop. It
// requires the "tap" switch.
func (b *Board) Delay(latency, jitter time.Duration) {
	b.lab.t.Helper()
	b.lab.mustRun("delay", b.Name, fmt.Sprint(latency.Milliseconds()), fmt.Sprint(jitter.Milliseconds()))
}

// Stall blocks reads and writes on the board's disks for whole seconds, and drops its page cache. It returns when the
// stall is over, and may be called from any goroutine.
func (b *Board) Stall(ctx context.Context, d time.Duration) error {
	_, err := b.lab.Run(ctx, nil, "stall", b.Name, strconv.Itoa(int(d.Seconds())))
	return err
}

// FillDisk fills the data directory's file system to the last block.
func (b *Board) FillDisk() { b.lab.t.Helper(); b.lab.mustRun("disk-full", b.Name) }

// FreeDisk undoes FillDisk.
func (b *Board) FreeDisk() { b.lab.t.Helper(); b.lab.mustRun("disk-full", b.Name, "--undo") }

// Disk is the board's data disk, in bytes.
type Disk struct {
	Device  string // on this machine, for example /dev/loop3
	Size    int64  // of the file system
	Used    int64  // of the file system
	Written int64  // to the device since the board booted
}

// Disk measures the disk under the data directory.
func (b *Board) Disk() Disk {
	b.lab.t.Helper()
	var d Disk
	out := b.lab.mustRun("disk", b.Name)
	if _, err := fmt.Sscanf(out, "device %s\nsize %d\nused %d\nwritten %d\n", &d.Device, &d.Size, &d.Used, &d.Written); err != nil {
		b.lab.t.Fatalf("disk of %s: %q: %v", b.Name, out, err)
	}
	return d
}

// Eventually polls until the condition returns nil, and fails the test with its last error after the deadline.
func (l *Lab) Eventually(deadline time.Duration, what string, condition func() error) {
	l.t.Helper()
	if err := poll(l.t.Context(), deadline, what, thriftyPause, condition); err != nil {
		l.t.Fatal(err)
	}
}

// thriftyPause leaves the processors to the boards: a condition that starts commands takes a fifth of the time, and is
// still tried about twice a second.
func thriftyPause(tryTook time.Duration) time.Duration {
	return min(max(4*tryTook, pollPause), 500*time.Millisecond)
}
