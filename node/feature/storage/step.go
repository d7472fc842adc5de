package storage

import (
	"cmp"
	"context"
	"crypto/rand"
	_ "embed" // the script and the units
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/gofrs/flock"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/cluster/masterconn"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/node/host/unit"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
)

// Command is the hidden command that calls Main.
const Command = "storage-step"

// storage.sh describes the files in stateDir, except for identityDir.
const (
	stateDir = "/var/lib/piccolo-storage"
	runDir   = "/run/piccolo-storage"
	// identityDir has a copy of identityFiles, with which the node notifies the masters that its disk is missing.
	identityDir = stateDir + "/identity"
)

var identityFiles = []string{pki.NodeKeyFile, pki.NodeCrtFile, pki.CACrtFile, datadir.MemberFile}

var (
	//go:embed storage.sh
	script string
	//go:embed piccolo-storage.service
	service string
	//go:embed piccolo-storage-guard.service
	guard string
)

// state is the content of stateDir. It is empty on a node that has never moved its storage.
type state struct {
	dirs                        []string
	current, next, old, failure string
}

func readState(dir string) state {
	s := state{
		current: read(dir, "current"),
		next:    read(dir, "next"),
		old:     read(dir, "old"),
		failure: read(dir, "failure"),
	}
	if dirs := read(dir, "dirs"); dirs != "" {
		s.dirs = strings.Split(dirs, "\n")
	}
	if s.current == "" || s.old == s.current { // written just before a commit that did not happen
		s.old = ""
	}
	return s
}

// attached reports whether the storage is mounted from current.
func (s state) attached() bool {
	return s.current != "" && !slices.ContainsFunc(s.dirs, func(dir string) bool {
		here, _ := os.Stat(dir) // SameFile is false for nil
		there, _ := os.Stat(s.current + dir)
		return !os.SameFile(here, there)
	})
}

// Absent returns an error if dataDir was moved to a disk that this machine has not mounted yet. The directory then
// looks like that of a machine without a cluster.
func Absent(dataDir string) error { return readState(stateDir).absent(resolve(dataDir)) }

func (s state) absent(dataDir string) error {
	moved := s.current != "" && slices.Contains(s.dirs, dataDir)
	if !moved || s.attached() {
		return nil
	}
	return api.Unavailablef("this node is waiting for the disk at %s, which holds its storage", diskOf(s.current)).
		WithHint("connect the disk, and check its cable and power; the node then starts by itself")
}

// diskOf returns the mount point of the disk that has a storage directory.
func diskOf(storage string) string {
	if storage == "" {
		return ""
	}
	return filepath.Dir(storage)
}

// The values of Step.Do.
const (
	doShow      = "show"
	doCheck     = "check"
	doCancel    = "cancel"
	doDeleteOld = "delete-old"
	doRemember  = "remember"
	doMoveTmp   = "move-tmp"
	doNotify    = "notify"
	// DoMove makes the node move its storage at its next boot.
	DoMove = "move"
	// DoVerify fails unless the storage is on Step.Disk.
	DoVerify = "verify"
)

// Step is a request to a node, and the argument of Command.
type Step struct {
	Do   string `json:"do"`
	Disk string `json:"disk,omitempty"`
	// DataDir defaults to the configured data directory.
	DataDir string `json:"data_dir,omitempty"`
	// Paths lists the apps' writable bind mounts.
	Paths []string `json:"paths,omitempty"`
}

// String returns the step as the argument of Command.
func (s Step) String() string {
	text, _ := json.Marshal(s) // it has only plain fields
	return string(text)
}

// Main runs a step as root, in the host's mount namespace.
func Main(ctx context.Context, argument, dataDir string) (out StorageMove, err error) {
	var step Step
	if err := json.Unmarshal([]byte(argument), &step); err != nil {
		return out, api.Invalidf("invalid step: %v", err)
	}
	if err := os.MkdirAll(runDir, 0o700); err != nil {
		return out, err
	}
	lock := flock.New(runDir + "/lock")
	if err := lock.Lock(); err != nil {
		return out, err
	}
	defer lock.Close()
	switch s := readState(stateDir); step.Do {
	case doCheck, DoMove:
		step.DataDir = cmp.Or(step.DataDir, dataDir)
		return s.move(ctx, step)
	case DoVerify:
		if !s.attached() || diskOf(s.current) != resolve(filepath.Clean(step.Disk)) {
			err = api.Conflictf("the storage was not moved to %s: %s",
				step.Disk, cmp.Or(s.failure, "run `journalctl -u piccolo-storage` on the board for the reason"))
		}
	case doCancel:
		err = s.cancel()
	case doDeleteOld:
		err = s.deleteOld(ctx)
	case doRemember:
		err = s.remember()
	case doMoveTmp:
		err = moveTmp(ctx)
	case doNotify:
		err = notify(ctx, identityDir, diskOf(s.current))
	default:
		err = api.Invalidf("invalid step %.40q", step.Do)
	}
	return out, err
}

// move checks a disk and, for DoMove, makes it the destination at the next boot.
func (s state) move(ctx context.Context, step Step) (out StorageMove, err error) {
	if err := CheckPath(step.Disk); err != nil {
		return out, err
	}
	podman, err := podmanRoot(ctx)
	if err != nil {
		return out, err
	}
	out.Disk = resolve(filepath.Clean(step.Disk))
	dirs := disjoint(step.DataDir, podman, workload.AppsDir, deploy.AppsDir)
	if s.current != "" && !slices.Equal(dirs, s.dirs) {
		return out, api.Conflictf("the node's directories have changed since the last move").
			WithHint("configure these again: %s", strings.Join(s.dirs, ", "))
	}
	if out.Bytes, err = check(ctx, s, out.Disk, dirs); err != nil || step.Do == doCheck {
		return out, err
	}
	volumes, _ := filepath.Glob(podman + "/volumes/*/_data") // no volumes are found if the path looks like a pattern
	for _, path := range append(volumes, step.Paths...) {
		if slices.ContainsFunc(dirs, func(dir string) bool { return workload.PathWithin(resolve(path), dir) }) {
			transfer.KeepIdentity(path)
		}
	}
	if err := cmp.Or(s.cancel(), install(ctx, dirs)); err != nil {
		return out, fmt.Errorf("prepare the move: %w", err)
	}
	// The random name identifies the disk, and never belongs to anyone else.
	next := filepath.Join(out.Disk, "piccolo-"+strings.ToLower(rand.Text()[:8]))
	if err := cmp.Or(os.Mkdir(next, 0o700), os.Chmod(next, 0o700), disk.SyncDir(out.Disk)); err != nil {
		return out, err
	}
	return out, disk.WriteFile(stateDir+"/next", []byte(next+"\n"))
}

// disjoint resolves directories, and drops those that overlap an earlier one.
func disjoint(dirs ...string) (out []string) {
	for _, dir := range dirs {
		dir = resolve(dir)
		if !slices.ContainsFunc(out, func(o string) bool { return workload.PathsOverlap(dir, o) }) {
			out = append(out, dir)
		}
	}
	return out
}

// install durably writes the script and its units. They do nothing until the next boot.
func install(ctx context.Context, dirs []string) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	var quoted []string
	for _, dir := range dirs {
		quoted = append(quoted, unit.Quote(dir, false))
		err = errors.Join(err, os.MkdirAll(dir, 0o755))
	}
	if err = cmp.Or(err, os.WriteFile(runDir+"/done", nil, 0o600), os.MkdirAll(stateDir, 0o700)); err != nil {
		return err
	}
	err = errors.Join(
		disk.WriteFile(stateDir+"/dirs", []byte(strings.Join(dirs, "\n")+"\n")),
		disk.WriteFile(stateDir+"/storage.sh", []byte(script)),
		disk.SyncDir(filepath.Dir(stateDir)),
	)
	if err != nil {
		return err
	}
	fill := strings.NewReplacer("@DIRS@", strings.Join(quoted, " "), "@PROGRAM@", unit.Quote(program, true))
	err = errors.Join(
		unit.Add(ctx, "piccolo-storage-guard.service", []byte(fill.Replace(guard))),
		unit.Add(ctx, "piccolo-storage.service", []byte(fill.Replace(service))),
	)
	if err != nil {
		return err
	}
	_, err = run(ctx, "sync", "-f", "/etc/systemd/system") // Add does not sync the links of RequiredBy
	return cmp.Or(err, unit.Reload(ctx))
}

// cancel forgets a pending or failed move.
func (s state) cancel() error {
	if s.dirs == nil {
		return nil
	}
	for _, name := range []string{"next", "tries", "failure"} {
		if err := os.RemoveAll(filepath.Join(stateDir, name)); err != nil {
			return err
		}
	}
	if s.next != "" {
		_ = os.Remove(s.next) // it is empty, or on a disk that is gone
	}
	return disk.SyncDir(stateDir)
}

func (s state) deleteOld(ctx context.Context) error {
	switch {
	case s.old == "":
		return api.NotFoundf("the node has no files from before a move")
	case !s.attached():
		return api.Conflictf("the disk at %s is not in use, so the old files may be the only ones", diskOf(s.current)).
			WithHint("reconnect the disk and reboot the node")
	}
	_, err := run(ctx, "sh", stateDir+"/storage.sh", doDeleteOld)
	return err
}

// outdated returns the identityFiles that differ from their copies.
func (s state) outdated() []string {
	return slices.DeleteFunc(slices.Clone(identityFiles), func(name string) bool {
		return s.current == "" || s.dirs == nil ||
			slices.Contains([]string{"", read(identityDir, name)}, read(s.dirs[0], name))
	})
}

func (s state) remember() error {
	err := errors.Join(os.MkdirAll(identityDir, 0o700), disk.SyncDir(stateDir))
	for _, name := range s.outdated() {
		text, unread := os.ReadFile(filepath.Join(s.dirs[0], name))
		err = errors.Join(err, unread)
		if unread == nil {
			err = errors.Join(err, disk.WriteFile(filepath.Join(identityDir, name), text))
		}
	}
	return err
}

// notify reports to every master that the disk at point is missing. dir has the node's identityFiles.
func notify(ctx context.Context, dir, point string) error {
	m, err := datadir.ReadMembership(dir)
	if err != nil {
		return err
	}
	identity, err := pki.LoadIdentity(dir)
	if err != nil {
		return err
	}
	clock, err := pki.NewClock(pki.ClockOptions{})
	if err != nil {
		return err
	}
	source, err := pki.NewSource(identity, clock)
	if err != nil {
		return err
	}
	config, err := pki.ClientTLS(pki.ClientOptions{Source: source, Clock: clock})
	if err != nil {
		return err
	}
	masters := masterconn.Others(m, m.Masters)
	errs := make([]error, len(masters))
	var calls sync.WaitGroup
	for i, address := range masters {
		calls.Go(func() {
			conn, err := client.NewHTTP(client.HTTPOptions{
				Server:  "https://" + address,
				TLS:     config,
				Timeout: masterconn.CallTimeout,
			})
			if err == nil {
				defer conn.Close()
				_, err = Missing.Call(ctx, conn, MissingDisk{Node: m.ID, Disk: point})
			}
			errs[i] = err
		})
	}
	calls.Wait()
	return errors.Join(errs...)
}
