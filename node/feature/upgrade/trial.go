package upgrade

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/node/workload/upgradeplan"
	"piccolo.io/piccolo/topology"
)

// Phase is the stage of a trial. Each phase is saved to disk before its work begins.
type Phase string

const (
	// Begun means that the old files are saved and nothing has changed yet.
	Begun Phase = "begun"
	// Trying means that the new files are being installed or the new binary is being monitored.
	Trying    Phase = "trying"
	Reverting Phase = "reverting"
	Passed    Phase = "passed"
	Reverted  Phase = "reverted"
)

// Trial is one attempt to run a different binary on this node. The old binary writes it, and the new one reads it.
type Trial struct {
	ID      string `json:"id"`
	Version string `json:"version"`
	// Tarball is the path of the release. It is empty for a rollback to the files that the last upgrade replaced.
	Tarball string                  `json:"tarball,omitempty"`
	Gate    upgradeplan.UpgradeGate `json:"gate"`
	// Socket is the path of the daemon's socket.
	Socket string `json:"socket"`

	Phase Phase `json:"phase,omitempty"`
	// Reason explains why the trial failed.
	Reason string   `json:"reason,omitempty"`
	Before Baseline `json:"before,omitzero"`
	// Kept holds the files installed before this trial, and Previous holds the files that the last upgrade replaced.
	Kept     Kept `json:"kept,omitzero"`
	Previous Kept `json:"previous,omitzero"`
}

// Kept is a directory with a saved copy of one version's installed files.
type Kept struct {
	Version string `json:"version"`
	Dir     string `json:"dir"`
}

// Baseline is the state of the node before a trial.
type Baseline struct {
	Version string              `json:"version"`
	Status  topology.NodeStatus `json:"status"`
	// Plan is the plan revision, and Running lists the IDs of the instances that were healthy under that plan.
	Plan    int64    `json:"plan"`
	Running []string `json:"running,omitempty"`
	// Memory is the daemon's memory usage in bytes.
	Memory int64 `json:"memory"`
	// Invocation is the daemon's systemd invocation ID.
	Invocation string `json:"invocation"`
}

// Encode returns the trial as JSON.
func (t Trial) Encode() []byte {
	b, err := json.Marshal(t)
	if err != nil {
		panic(err) // unreachable: the struct holds only plain values
	}
	return b
}

// Active reports whether the trial has begun and not ended.
func (t Trial) Active() bool { return t.Phase == Begun || t.Phase == Trying || t.Phase == Reverting }

// Result returns the version that the trial has left installed.
func (t Trial) Result() string {
	if t.Phase == Passed {
		return t.Version
	}
	return t.Before.Version
}

// Root is the root of the node's file system. It is "/" except in tests.
type Root string

// stateDir is outside the data directory, which may be on a disk that is mounted late or with noexec.
const stateDir = "var/lib/piccolo-upgrade"

// bootMark is on a tmpfs. If it is missing, the trial began before the last reboot.
const bootMark = "run/piccolo-upgrade"

// Entries of stateDir.
const (
	trialFile   = "trial.json"
	watcherFile = "watcher"
	keptPrefix  = "kept-"
	unpackDir   = "unpacked" // install.sh knows this path
)

func (r Root) path(names ...string) string {
	return filepath.Join(append([]string{string(r)}, names...)...)
}

func (r Root) state(name string) string { return r.path(stateDir, name) }

// Trial returns the node's latest trial, or the zero value if there has been none.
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

// watched reports whether piccolo-upgrade.service has a trial to complete.
func (r Root) watched() bool {
	_, err := os.Stat(r.state(watcherFile))
	return err == nil
}

// save writes the trial durably.
func (r Root) save(t Trial) error {
	if err := disk.WriteFile(r.state(trialFile), t.Encode()); err != nil {
		return fmt.Errorf("save upgrade state: %w", err)
	}
	return nil
}
