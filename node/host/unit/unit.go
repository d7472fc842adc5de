package unit

import (
	"bytes"
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/coreos/go-systemd/v22/dbus"
	"github.com/coreos/go-systemd/v22/util"
	godbus "github.com/godbus/dbus/v5"
	"github.com/google/renameio/v2"

	"piccolo.io/piccolo/node/host/disk"
)

// Name is the name of the service.
const Name = "piccolo.service"

// DefaultProgram is the path of the binary in the service file.
const DefaultProgram = "/usr/local/bin/piccolo"

//go:embed piccolo.service
var service []byte

// podmanDropIn is the drop-in for podman.service. An administrator's override.conf takes precedence.
const podmanDropIn = "etc/systemd/system/podman.service.d/10-piccolo.conf"

//go:embed podman.service.conf
var podman []byte

// journalDropIn is the drop-in for a unit that newer systemd versions start for LogNamespace.
const journalDropIn = "etc/systemd/system/systemd-journald-sync@piccolo.service.d/10-piccolo.conf"

//go:embed journal-sync.service.conf
var journal []byte

// Booted reports whether systemd is the machine's init, as sd_booted(3) does.
func Booted() bool { return util.IsRunningSystemd() }

// Manager is the part of systemd that this package needs.
type Manager interface {
	// Reload makes systemd reload its unit files. At about 0.2 s, it is the slowest of these operations.
	Reload(ctx context.Context) error
	// BeginReload is like Reload, but does not wait for the reload to finish.
	BeginReload(ctx context.Context) error
	// Outdated reports whether the unit is not loaded or its files have changed since it was loaded.
	Outdated(ctx context.Context, unit string) (bool, error)
	// Enable enables or disables starting the unit at boot.
	Enable(ctx context.Context, unit string, on bool) error
	// Start and Stop wait until the job is done.
	Start(ctx context.Context, unit string) error
	Stop(ctx context.Context, unit string) error
	// State returns the unit's ActiveState, such as active, activating, inactive or failed.
	State(ctx context.Context, unit string) (string, error)
}

// Options configures a Unit.
type Options struct {
	// Program is the absolute path of this binary. The default is DefaultProgram.
	Program string
	// Config, DataDir and RunDir are the node's absolute paths. They default to those in the service file.
	Config, DataDir, RunDir string
	// Root is the directory that contains etc, usr/lib and lib. The default is "/".
	Root string
	// Manager controls systemd. The default connects to the local systemd over D-Bus.
	Manager Manager
}

func (o Options) validate() error {
	for _, f := range []struct{ name, path string }{
		{"Program", o.Program}, {"Config", o.Config}, {"DataDir", o.DataDir}, {"RunDir", o.RunDir}, {"Root", o.Root},
	} {
		if f.path != "" && !filepath.IsAbs(f.path) {
			return fmt.Errorf("%s: %q is not an absolute path", f.name, f.path)
		}
	}
	return nil
}

// Unit is piccolo.service on this machine.
type Unit struct {
	opts Options
	// needsReload is set until systemd has reloaded the files that Install changed.
	needsReload bool
}

// New validates the options and returns a Unit. It changes nothing on the machine.
func New(o Options) (*Unit, error) {
	if err := o.validate(); err != nil {
		return nil, fmt.Errorf("invalid unit options: %w", err)
	}
	o.Program = cmp.Or(o.Program, DefaultProgram)
	o.Root = cmp.Or(o.Root, "/")
	if o.Manager == nil {
		o.Manager = machineManager{}
	}
	return &Unit{opts: o}, nil
}

// Running reports whether the service is running or starting.
func (u *Unit) Running(ctx context.Context) (bool, error) {
	state, err := u.opts.Manager.State(ctx, Name)
	if err != nil {
		return false, fmt.Errorf("query systemd for %s: %w", Name, err)
	}
	return state == "active" || state == "activating" || state == "reloading", nil
}

// Install writes the service file, unless a package provides it, and the drop-ins for this and other units. It then
// enables the service. It is idempotent.
func (u *Unit) Install(ctx context.Context) error {
	packaged, err := u.packaged()
	if err == nil && !packaged {
		err = write(u.path(), service)
	}
	if err == nil {
		err = errors.Join(
			u.writeDropIn(),
			write(filepath.Join(u.opts.Root, podmanDropIn), podman),
			write(filepath.Join(u.opts.Root, journalDropIn), journal),
		)
	}
	if err != nil {
		return fmt.Errorf("install %s: %w", Name, err)
	}
	return u.enable(ctx, true)
}

// Start starts the service and waits until the daemon is ready. It then syncs the changes made by Install, so that the
// node still starts after a power failure.
func (u *Unit) Start(ctx context.Context) error {
	if err := u.opts.Manager.Start(ctx, Name); err != nil {
		return fmt.Errorf("start %s: %w (for details, run: journalctl --namespace +piccolo -u piccolo -n 50)",
			Name, err)
	}
	for _, name := range []string{"", "multi-user.target.wants", Name + ".d", "podman.service.d"} {
		unitDir := filepath.Join(u.opts.Root, "etc/systemd/system", name)
		if err := disk.SyncDir(unitDir); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("sync unit files of %s: %w", Name, err)
		}
	}
	return nil
}

// Stop stops the service, which still starts at the next boot.
func (u *Unit) Stop(ctx context.Context) error {
	if err := u.opts.Manager.Stop(ctx, Name); err != nil {
		return fmt.Errorf("stop %s: %w", Name, err)
	}
	return nil
}

// Disable stops and disables the service but keeps its files. It does nothing if the service is not installed.
func (u *Unit) Disable(ctx context.Context) error {
	packaged, err := u.packaged()
	if err != nil {
		return fmt.Errorf("stop %s: %w", Name, err)
	}
	if _, err := os.Stat(u.path()); errors.Is(err, fs.ErrNotExist) && !packaged {
		return nil
	}
	if err := u.Stop(ctx); err != nil {
		return err
	}
	return u.enable(ctx, false)
}

// enable enables or disables the service, and reloads systemd if the change must take effect before the next boot.
func (u *Unit) enable(ctx context.Context, on bool) error {
	what := "disable"
	reload := true
	if on { // it may be started next; check first, because enabling marks all units as outdated
		what = "enable"
		outdated, err := u.opts.Manager.Outdated(ctx, Name)
		reload = outdated || err != nil
	}
	if err := u.opts.Manager.Enable(ctx, Name, on); err != nil {
		return fmt.Errorf("%s %s: %w", what, Name, err)
	}
	u.needsReload = !reload
	if !reload {
		return nil
	}
	if err := u.opts.Manager.Reload(ctx); err != nil {
		return fmt.Errorf("%s %s: reload systemd: %w", what, Name, err)
	}
	return nil
}

// Reload makes systemd load the drop-ins that Install wrote for other units. Until then, Podman logs every request to
// the journal. The daemon can be started before Reload. Reload does not wait for systemd to finish.
func (u *Unit) Reload(ctx context.Context) error {
	if !u.needsReload {
		return nil
	}
	if err := u.opts.Manager.BeginReload(ctx); err != nil {
		return fmt.Errorf("reload systemd: %w", err)
	}
	u.needsReload = false
	return nil
}

func (u *Unit) path() string { return filepath.Join(u.opts.Root, "etc/systemd/system", Name) }

// packaged reports whether a package has installed the service file.
func (u *Unit) packaged() (bool, error) {
	for _, dir := range []string{"usr/lib/systemd/system", "lib/systemd/system"} {
		_, err := os.Stat(filepath.Join(u.opts.Root, dir, Name))
		if err == nil {
			return true, nil
		}
		if !errors.Is(err, fs.ErrNotExist) {
			return false, err
		}
	}
	return false, nil
}

// write replaces a file atomically, unless its content is unchanged.
func write(path string, text []byte) error {
	if have, err := os.ReadFile(path); err == nil && bytes.Equal(have, text) {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return renameio.WriteFile(path, text, 0o644)
}

// Paths that piccolo.service already allows.
const (
	defaultConfig  = "/etc/piccolo/piccolo.yaml"
	defaultDataDir = "/var/lib/piccolo"
	defaultRunDir  = "/run/piccolo"
)

// LogDir returns the directory for container logs in memory. It is beside the run directory, which systemd deletes when
// the service stops.
func LogDir(runDir string) string { return filepath.Clean(runDir) + "-logs" }

// DropIn returns the drop-in that piccolo.service needs for these options, or "" if it needs none.
func (o Options) DropIn() string {
	var lines []string
	if o.Program != "" && o.Program != DefaultProgram {
		lines = append(lines, "ExecStart=", "ExecStart="+Quote(o.Program, true)+" run")
	}
	if o.Config != "" && o.Config != defaultConfig {
		lines = append(lines, "Environment="+Quote("PICCOLO_CONFIG="+o.Config, false))
	}
	for _, d := range o.directories() {
		// systemd recreates the directories that it manages after a reboot.
		if rest, ok := strings.CutPrefix(filepath.Clean(d.path), d.base+"/"); ok {
			lines = append(lines, d.key+"="+Quote(rest, false))
			continue
		}
		lines = append(lines, "ReadWritePaths="+Quote("-"+d.path, false)) // its disk may be mounted late
	}
	if o.RunDir != "" && o.RunDir != defaultRunDir {
		logs := LogDir(o.RunDir)
		lines = append(lines,
			"ExecStartPre=-+/bin/mkdir -p -m 0700 "+Quote(logs, true),
			"ReadWritePaths="+Quote("-"+logs, false))
	}
	if len(lines) == 0 {
		return ""
	}
	return "# Written by piccolo init or join.\n[Service]\n" + strings.Join(lines, "\n") + "\n"
}

// directory is a data or runtime directory at a non-default path.
type directory struct{ path, base, key string }

func (o Options) directories() []directory {
	var out []directory
	if o.DataDir != "" && o.DataDir != defaultDataDir {
		out = append(out, directory{path: o.DataDir, base: "/var/lib", key: "StateDirectory"})
	}
	if o.RunDir != "" && o.RunDir != defaultRunDir {
		out = append(out, directory{path: o.RunDir, base: "/run", key: "RuntimeDirectory"})
	}
	return out
}

// Quote quotes a word according to systemd.syntax(7). It escapes '%', which starts a specifier, and in commands also
// '$', which starts a variable.
func Quote(word string, command bool) string {
	pairs := []string{`\`, `\\`, `"`, `\"`, "%", "%%", "\n", `\n`}
	if command {
		pairs = append(pairs, "$", "$$")
	}
	return `"` + strings.NewReplacer(pairs...).Replace(word) + `"`
}

// writeDropIn writes or removes the drop-in. It also creates the directories named in it, which must exist before
// systemd starts the service.
func (u *Unit) writeDropIn() error {
	path := filepath.Join(u.opts.Root, "etc/systemd/system", Name+".d", "machine.conf")
	text := u.opts.DropIn()
	if text == "" {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	for _, d := range u.opts.directories() {
		if err := os.MkdirAll(filepath.Join(u.opts.Root, d.path), 0o700); err != nil {
			return fmt.Errorf("create %s: %w", d.path, err)
		}
	}
	return write(path, []byte(text))
}

// machineManager controls the local systemd. Each call opens its own connection to systemd's private socket, which
// works for root even without a D-Bus daemon.
type machineManager struct{}

func (machineManager) with(ctx context.Context, do func(*dbus.Conn) error) error {
	conn, err := dbus.NewSystemdConnectionContext(ctx)
	if err != nil {
		return fmt.Errorf("connect to systemd: %w", err)
	}
	defer conn.Close()
	return do(conn)
}

func (m machineManager) Reload(ctx context.Context) error {
	return m.with(ctx, func(c *dbus.Conn) error { return c.ReloadContext(ctx) })
}

func (machineManager) BeginReload(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, launchTimeout)
	defer cancel()
	command := []string{"/bin/sh", "-c", "systemctl daemon-reload"}
	return startTransient(ctx, "piccolo-reload", "Load Piccolo's settings for other units", command)
}

func (m machineManager) Outdated(ctx context.Context, unit string) (outdated bool, err error) {
	err = m.with(ctx, func(c *dbus.Conn) error {
		p, err := c.GetUnitPropertiesContext(ctx, unit)
		outdated = err == nil && (p["LoadState"] != "loaded" || p["NeedDaemonReload"] != false)
		return err
	})
	return outdated, err
}

func (m machineManager) Enable(ctx context.Context, unit string, on bool) error {
	return m.with(ctx, func(c *dbus.Conn) error {
		if on {
			_, _, err := c.EnableUnitFilesContext(ctx, []string{unit}, false, false)
			return err
		}
		_, err := c.DisableUnitFilesContext(ctx, []string{unit}, false)
		return err
	})
}

func (m machineManager) Start(ctx context.Context, unit string) error {
	return m.with(ctx, func(c *dbus.Conn) error {
		done := make(chan string, 1)
		_, err := c.StartUnitContext(ctx, unit, "replace", done)
		return await(ctx, done, err)
	})
}

func (m machineManager) Stop(ctx context.Context, unit string) error {
	return m.with(ctx, func(c *dbus.Conn) error {
		done := make(chan string, 1)
		_, err := c.StopUnitContext(ctx, unit, "replace", done)
		return await(ctx, done, err)
	})
}

func await(ctx context.Context, done <-chan string, err error) error {
	if err != nil {
		return err
	}
	select {
	case result := <-done:
		if result != "done" {
			return errors.New("systemd job result: " + result)
		}
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for systemd job: %w", ctx.Err())
	}
}

func (m machineManager) State(ctx context.Context, unit string) (state string, err error) {
	err = m.with(ctx, func(c *dbus.Conn) error {
		p, err := c.GetUnitPropertyContext(ctx, unit, "ActiveState")
		if err != nil {
			return err
		}
		state, _ = p.Value.Value().(string)
		return nil
	})
	return state, err
}

// Stopping reports whether the machine is shutting down. It returns false if systemd does not respond in time, which
// can happen under load.
func Stopping() bool {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	state := ""
	err := machineManager{}.with(ctx, func(c *dbus.Conn) (err error) {
		state, err = c.GetManagerPropertyContext(ctx, "SystemState")
		return err
	})
	return err == nil && strings.Contains(state, "stopping")
}

// launchTimeout is how long systemd may take to start a command.
const launchTimeout = 10 * time.Second

// Launch starts a command as a transient service with stream as its standard input and output. A child process would
// inherit the restrictions of piccolo.service. systemd removes the service when the command exits.
func Launch(command []string, stream *os.File) error {
	fd := godbus.UnixFD(stream.Fd())
	return launch("piccolo-health", "Health checks of Piccolo's containers", command,
		property("StandardInputFileDescriptor", fd),
		property("StandardOutputFileDescriptor", fd))
}

// RestoreDropIns rewrites the drop-ins for other units if they are missing or outdated, as when the user has replaced
// only the binary. It uses a transient service because the daemon cannot write to /etc.
func RestoreDropIns() error {
	return errors.Join(restore("/"+podmanDropIn, podman), restore("/"+journalDropIn, journal))
}

func restore(path string, text []byte) error {
	if have, err := os.ReadFile(path); err == nil && bytes.Equal(have, text) {
		return nil
	}
	const script = `mkdir -p "${1%/*}" && printf %s "$2" >"$1.new" && mv "$1.new" "$1" && systemctl daemon-reload`
	command := []string{"/bin/sh", "-c", script, "sh", path, string(text)}
	if err := launch("piccolo-drop-in", "Piccolo's settings for another unit", command); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return nil
}

// startMemory is the memory limit for Start. A tunnel uses about 20 MB under load.
const startMemory = 64 << 20

// Start starts a command as a transient service that outlives the daemon. The command may configure the network but
// cannot modify system files. At shutdown it stops after the daemon, which proxies requests through the tunnel until it
// has handed over the cluster's addresses.
func Start(name, description string, command []string) error {
	const netAdmin = 12 // CAP_NET_ADMIN; package unix defines it only on Linux
	type device struct{ Path, Permissions string }
	return launch(name, description, command, append(hideHomes(command[0]),
		property("CapabilityBoundingSet", uint64(1<<netAdmin)), property("NoNewPrivileges", true),
		property("ProtectSystem", "full"), property("OOMScoreAdjust", int32(-900)),
		property("DevicePolicy", "closed"), property("DeviceAllow", []device{{"/dev/net/tun", "rw"}}),
		property("MemoryMax", uint64(startMemory)), property("TasksMax", uint64(64)), dbus.PropBefore(Name))...)
}

// hideHomes hides the home directories from a service, except for its program, which `go install` puts there.
func hideHomes(program string) []dbus.Property {
	if !strings.HasPrefix(program, "/home/") && !strings.HasPrefix(program, "/root/") {
		return []dbus.Property{property("ProtectHome", "yes")}
	}
	type bind struct {
		From, To string
		Optional bool
		Flags    uint64
	}
	return []dbus.Property{
		property("ProtectHome", "tmpfs"),
		property("BindReadOnlyPaths", []bind{{From: program, To: program}}),
	}
}

func property(name string, value any) dbus.Property {
	return dbus.Property{Name: name, Value: godbus.MakeVariant(value)}
}

func launch(name, description string, command []string, more ...dbus.Property) error {
	ctx, cancel := context.WithTimeout(context.Background(), launchTimeout)
	defer cancel()
	return startTransient(ctx, name, description, command, more...)
}

func startTransient(ctx context.Context, name, description string, command []string, more ...dbus.Property) error {
	var words []string
	for _, word := range command {
		words = append(words, strings.ReplaceAll(word, "$", "$$")) // escape systemd's variable expansion
	}
	return machineManager{}.with(ctx, func(c *dbus.Conn) error {
		done := make(chan string, 1)
		unitName := name + "-" + strconv.FormatInt(time.Now().UnixNano(), 36) + ".service"
		_, err := c.StartTransientUnitContext(ctx, unitName, "fail", append([]dbus.Property{
			dbus.PropDescription(description),
			dbus.PropExecStart(words, false),
			property("CollectMode", "inactive-or-failed"),
		}, more...), done)
		return await(ctx, done, err)
	})
}
