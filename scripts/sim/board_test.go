//go:build sim

package sim

import (
	"crypto/rand"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/scripts/sim/kernel"
	"piccolo.io/piccolo/topology"
)

// board is a machine with a daemon and a fake Podman.
type board struct {
	*nodetest.Node
	*cluster
	host *kernel.Host
	// system runs Podman and the containers.
	system, daemon *kernel.Process
	boots, halts   atomic.Int64
	// isolated is set while the daemon is down or cut from another, and unplugged while no client reaches the containers.
	isolated, unplugged, shuttingDown atomic.Bool
	releases                          sync.Map // by image ID
	services                          sync.Map // *service by the ID of its container, after its last start
}

func (c *cluster) newBoard(n int) *board {
	b := &board{cluster: c, host: kernel.NewHost(netip.AddrFrom4([4]byte{127, 0, 1, byte(n)}), fmt.Sprint(c.dir, "/board", n))}
	writeFile(b.host.Path("/proc/loadavg"), []byte("0.10 0.10 0.10 1/100 1000\n"), 0o644)
	check(os.MkdirAll(b.host.Path("/mnt/usb"), 0o755))
	b.newBootID()
	b.system = b.host.NewProcess("/")
	b.system.Do(func() {
		if n == 1 {
			c.nodes = nodetest.New(c.t, 1)
			b.Node = c.nodes.Master()
		} else {
			b.Node = c.nodes.Add(fmt.Sprint("board", n))
		}
	})
	c.nodes.WaitStatus(b.Node, topology.StatusReady)
	check(b.Stop())
	b.Podman.NumberFrom(n * 1_000_000)
	b.Podman.KeepVolumesIn(filepath.Join(b.Options.PodmanRoot, "volumes"))
	b.Podman.Intercept(b.servePodman)
	b.Options.Tunnel = []string{"none"} // the masters plan the cluster network, but no node builds it
	b.Options.Launch, b.Options.Stopping = b.launch, b.shuttingDown.Load
	b.Options.Logger = slog.New(slog.NewTextHandler(logWriter(b.Name), &slog.HandlerOptions{Level: b.Level, ReplaceAttr: withoutTime}))
	b.startDaemon()
	c.nodes.WaitStatus(b.Node, topology.StatusReady)
	return b
}

// logWriter adds a board's log to the timeline.
type logWriter string

func (name logWriter) Write(line []byte) (int, error) {
	note("    %s %s", string(name), line[:len(line)-1])
	return len(line), nil
}

func withoutTime(groups []string, a slog.Attr) slog.Attr {
	if a.Key == slog.TimeKey && len(groups) == 0 {
		return slog.Attr{}
	}
	return a
}

func (b *board) newBootID() {
	writeFile(b.host.Path("/proc/sys/kernel/random/boot_id"), []byte(rand.Text()), 0o644)
}

func (b *board) startDaemon() {
	b.daemon = b.host.NewProcess("/")
	b.daemon.Do(b.Restart)
	b.isolated.Store(false)
	ended := b.Ended()
	go func() {
		if <-ended; !b.isolated.Load() {
			b.violation("run", "the daemon of %s has exited: %v", b.Name, b.Err())
		}
	}()
}

func (b *board) stopDaemon() {
	b.isolated.Store(true)
	if err := b.Stop(); err != nil {
		b.violation("run", "the daemon of %s failed to stop: %v", b.Name, err)
	}
	b.daemon.Kill()
}

// killDaemon looks like SIGKILL to all other processes, but the daemon still closes its files.
func (b *board) killDaemon() {
	b.isolated.Store(true)
	b.daemon.Kill()
	b.Kill()
}

func (b *board) stopContainers() {
	for _, c := range b.Podman.Containers() {
		if c.PID != 0 {
			b.Podman.Exit(c.PID, 0)
		}
	}
}

// setupOptions returns the options for a reset or a join, which must leave the real machine's network alone.
func (b *board) setupOptions() config.Options {
	o := b.Options
	o.Tunnel = nil
	return o
}

// volumeDir returns the directory with the files of a Podman volume.
func (b *board) volumeDir(name string) string {
	return filepath.Join(b.Options.PodmanRoot, "volumes", name, "_data")
}

func (b *board) powerOff() {
	b.unplug()
	b.daemon.Kill()
	b.Podman.Stop()
	b.Podman.CutPower()
	b.Kill()
	b.Podman.CutPower() // a start may have been in progress
}

func (b *board) boot() {
	check(os.RemoveAll(b.Options.RunDir))
	b.newBootID()
	b.host.Boot()
	b.shuttingDown.Store(false)
	b.system.Do(func() { check(b.Podman.Start()) })
	b.plug()
	b.startDaemon()
	b.boots.Add(1)
}

// launch runs the daemon's privileged commands.
func (b *board) launch(command []string, _ *os.File) error {
	reboots := slices.Equal(command, []string{"systemctl", "reboot"})
	if !reboots && !slices.Equal(command, []string{"systemctl", "poweroff"}) {
		return fmt.Errorf("%s is not simulated", command[0])
	}
	if !b.shuttingDown.Swap(true) {
		go b.system.Do(func() {
			time.Sleep(kernel.Between(100*time.Millisecond, time.Second))
			b.stopDaemon()
			b.stopContainers()
			b.powerOff()
			b.halts.Add(1)
			if reboots {
				time.Sleep(kernel.Between(5*time.Second, 40*time.Second))
				b.boot()
			}
		})
	}
	return nil
}

func (b *board) cutFrom(others []*board) {
	b.isolated.Store(true)
	for _, other := range others {
		if other != b {
			kernel.Cut(b.host, other.host)
			b.nodes.CutMesh(b.Node, other.Node)
		}
	}
}

func (b *board) unplug() {
	b.unplugged.Store(true)
	b.cutFrom(b.boards)
	kernel.Cut(b.host, b.laptop)
}

func (b *board) plug() {
	kernel.Heal()
	b.nodes.HealMesh()
	b.unplugged.Store(false)
}

func (b *board) heal() {
	b.plug()
	b.isolated.Store(false)
}

func (b *board) leads() bool {
	var status api.Status
	_, err := b.API().Do(b.t.Context(), http.MethodGet, "/api/v1/status", nil, &status)
	return err == nil && (status.Self.Leader == b.ID || status.Self.Leader == b.Name)
}
