package upgrade

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/google/renameio/v2"

	"piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Phase is how far a trial is. Each is on the disk before anything of it is done.
type Phase string

const (
	// Begun: the old files are kept, and nothing has changed yet.
	Begun Phase = "begun"
	// Trying: the new files are being installed, or the new program is watched.
	Trying    Phase = "trying"
	Reverting Phase = "reverting"
	Passed    Phase = "passed"
	Reverted  Phase = "reverted"
)

// Trial is one attempt to run another program on this board. The old program writes it, and the new one reads it.
type Trial struct {
	ID      string `json:"id"`
	Version string `json:"version"`
	// Tarball is a path; empty to go back to the files that the last upgrade has replaced.
	Tarball string               `json:"tarball,omitempty"`
	Gate    workload.UpgradeGate `json:"gate"`
	// Socket is the daemon's.
	Socket string `json:"socket"`

	Phase Phase `json:"phase,omitempty"`
	// Reason that it has failed.
	Reason string   `json:"reason,omitempty"`
	Before Baseline `json:"before,omitzero"`
	// Kept are the files as this trial has found them, and Previous those that the last upgrade has replaced.
	Kept     Kept `json:"kept,omitzero"`
	Previous Kept `json:"previous,omitzero"`
}

// Kept is a directory with the installed files of a version.
type Kept struct {
	Version string `json:"version"`
	Dir     string `json:"dir"`
}

// Baseline is how the board was before a trial.
type Baseline struct {
	Version string              `json:"version"`
	Status  topology.NodeStatus `json:"status"`
	// Running are the ids of the instances that were well, under the plan of this revision.
	Plan    int64    `json:"plan"`
	Running []string `json:"running,omitempty"`
	// Memory of the daemon, in bytes.
	Memory int64 `json:"memory"`
	// Invocation is systemd's id of the daemon's run.
	Invocation string `json:"invocation"`
}

// Encode gives its JSON.
func (t Trial) Encode() []byte {
	b, err := json.Marshal(t)
	if err != nil {
		panic(err) // a struct of plain values
	}
	return b
}

// Active reports whether the trial has begun and not ended.
func (t Trial) Active() bool { return t.Phase == Begun || t.Phase == Trying || t.Phase == Reverting }

// Root is where a board's files are: "/", but in tests.
type Root string

// stateDir is not in the data directory: that may be on a disk which is mounted late, or from which nothing may run.
const stateDir = "var/lib/piccolo-upgrade"

// bootMark is in memory: a trial that lacks it has begun in an earlier boot.
const bootMark = "run/piccolo-upgrade"

// What is in stateDir.
const (
	trialFile   = "trial.json"
	watcherFile = "watcher"
	keptPrefix  = "kept-"
	unpackDir   = "unpacked"
)

func (r Root) path(names ...string) string {
	return filepath.Join(append([]string{string(r)}, names...)...)
}

func (r Root) state(name string) string { return r.path(stateDir, name) }

// Trial is the board's newest; the zero value if it has had none.
func (r Root) Trial() (Trial, error) {
	var t Trial
	b, err := os.ReadFile(r.state(trialFile))
	if errors.Is(err, fs.ErrNotExist) {
		return t, nil
	}
	if err == nil {
		err = json.Unmarshal(b, &t)
	}
	if err != nil {
		return Trial{}, fmt.Errorf("read %s: %w", r.state(trialFile), err)
	}
	return t, nil
}

// watched reports whether piccolo-upgrade.service has a trial to carry through.
func (r Root) watched() bool {
	_, err := os.Stat(r.state(watcherFile))
	return err == nil
}

// save returns when a power cut can no longer undo it.
func (r Root) save(t Trial) error {
	err := renameio.WriteFile(r.state(trialFile), t.Encode(), 0o600, renameio.WithTempDir(r.path(stateDir)))
	if err == nil {
		err = disk.SyncDir(r.path(stateDir))
	}
	if err != nil {
		return fmt.Errorf("save the state of the upgrade: %w", err)
	}
	return nil
}
