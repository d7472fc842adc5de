package workload

import (
	"slices"
	"time"

	"piccolo.io/piccolo/topology"
)

// UpgradeState is that of a cluster's upgrade.
type UpgradeState string

const (
	UpgradeRunning UpgradeState = "Running"
	// UpgradePaused: a person has said that no further board is to begin.
	UpgradePaused UpgradeState = "Paused"
	// UpgradeStopped: a board has failed or refused.
	UpgradeStopped UpgradeState = "Stopped"
	UpgradeDone    UpgradeState = "Done"
)

// StepState is how far one board is with an upgrade.
type StepState string

const (
	// StepWaiting: the board has not answered yet, or is fetching its tarball.
	StepWaiting StepState = "Waiting"
	// StepFetching and StepPrepared are only said by boards; their step is Waiting.
	StepFetching   StepState = "Fetching"
	StepPrepared   StepState = "Prepared"
	StepInstalling StepState = "Installing"
	StepDone       StepState = "Done"
	// StepFailed: the board has refused, has gone back, or does not answer.
	StepFailed  StepState = "Failed"
	StepSkipped StepState = "Skipped"
)

// Upgrade takes the boards of a cluster to another program, one at a time. A cluster keeps only its newest.
type Upgrade struct {
	ID string `json:"id"`
	// Version of the release, and Built the time of its source.
	Version string    `json:"version"`
	Built   time.Time `json:"built,omitzero"`
	// Key is the id of the one that has signed the release.
	Key string `json:"key,omitempty"`
	// Back: the boards return from Version to what each had before.
	Back  bool         `json:"back,omitempty"`
	State UpgradeState `json:"state"`
	// Message says why it has stopped, or what it waits for.
	Message string `json:"message,omitempty"`
	// Steps in their order; of the masters, the one that leads then goes last.
	Steps []UpgradeStep `json:"steps"`
	// Tarballs that the steps need, by processor.
	Tarballs map[string]UpgradeTarball `json:"tarballs,omitempty"`
	Gate     UpgradeGate               `json:"gate"`
	// Voters is how many masters voted at the start.
	Voters int `json:"voters"`
	// Epoch in which a person has started or resumed it. It pauses in another: the record may be out of a backup.
	Epoch uint64 `json:"epoch"`
	// NewStore: the release has another etcd. Once all masters run it, the old one may not read their data.
	NewStore  bool      `json:"new_store,omitempty"`
	By        string    `json:"by"`
	StartedAt time.Time `json:"started_at"`
	EndedAt   time.Time `json:"ended_at,omitzero"`
}

// UpgradeStep is one board's part in an upgrade.
type UpgradeStep struct {
	Node string        `json:"node"`
	Name string        `json:"name"`
	Role topology.Role `json:"role"`
	// Arch names its tarball.
	Arch string `json:"arch,omitempty"`
	From string `json:"from"`
	To   string `json:"to"`
	// Restarts are its exclusive instances: the only ones that stop with the daemon.
	Restarts []string  `json:"restarts,omitempty"`
	State    StepState `json:"state"`
	Message  string    `json:"message,omitempty"`
	// Attempt rises when a failed step is resumed.
	Attempt   int       `json:"attempt,omitempty"`
	StartedAt time.Time `json:"started_at,omitzero"`
	EndedAt   time.Time `json:"ended_at,omitzero"`
}

// UpgradeTarball is a blob in the store that images use.
type UpgradeTarball struct {
	Digest       string `json:"digest"`
	Size         int64  `json:"size"`
	UnpackedSize int64  `json:"unpacked_size"`
}

// UpgradeGate is what a new program must pass on each board.
type UpgradeGate struct {
	// Watch is how long the board must be well without a break, and Timeout how much longer than that it may take.
	Watch   topology.Duration `json:"watch"`
	Timeout topology.Duration `json:"timeout"`
}

// Defaults of an UpgradeGate, and the most that either time may be.
const (
	DefaultUpgradeWatch   = time.Minute
	DefaultUpgradeTimeout = 2 * time.Minute
	maxGateTime           = time.Hour
)

// Validate refuses times with which no board could pass, or none would ever go back.
func (g UpgradeGate) Validate() error {
	if g.Watch < topology.Duration(time.Second) || g.Timeout < topology.Duration(time.Second) || max(g.Watch, g.Timeout) > topology.Duration(maxGateTime) {
		return topology.Invalidf("watch (%v) and timeout (%v) must each be between 1s and 1h", time.Duration(g.Watch), time.Duration(g.Timeout))
	}
	return nil
}

// Title names it in a sentence.
func (u Upgrade) Title() string {
	if u.Back {
		return "the way back from " + u.Version
	}
	return "the upgrade to " + u.Version
}

// Installing returns the step that is under way.
func (u Upgrade) Installing() (UpgradeStep, bool) {
	if i := slices.IndexFunc(u.Steps, func(s UpgradeStep) bool { return s.State == StepInstalling }); i >= 0 {
		return u.Steps[i], true
	}
	return UpgradeStep{}, false
}

// UpgradeRank is lower for a board that is upgraded sooner: a sub that may be the trial, the masters that follow, the
// leader, the other subs.
func UpgradeRank(role topology.Role, trial, leader bool) int {
	switch {
	case role != topology.RoleMaster && trial:
		return 0
	case role != topology.RoleMaster:
		return 3
	case leader:
		return 2
	}
	return 1
}

// UpgradeOrder is what a node's plan says of an upgrade.
type UpgradeOrder struct {
	// ID differs for each attempt; empty for a master that only passes tarballs on.
	ID      string    `json:"id,omitempty"`
	Version string    `json:"version,omitempty"`
	Built   time.Time `json:"built,omitzero"`
	// Tarball is absent if the node is to go back to the program that it has kept.
	Tarball UpgradeTarball `json:"tarball,omitzero"`
	// Install: it is this node's turn, if the cluster is still in this epoch. Until then it only checks and fetches.
	Install bool        `json:"install,omitempty"`
	Epoch   uint64      `json:"epoch,omitempty"`
	Gate    UpgradeGate `json:"gate,omitzero"`
	// Serve are the digests that a master keeps for others.
	Serve []string `json:"serve,omitempty"`
}

// UpgradeProgress is a node's answer to the order with this ID.
type UpgradeProgress struct {
	ID      string    `json:"id"`
	State   StepState `json:"state"`
	Message string    `json:"message,omitempty"`
}

// UpgradeRequest starts an upgrade to a release whose tarballs have been pushed as blobs.
type UpgradeRequest struct {
	// Manifest and Signature are the release's two files.
	Manifest  []byte `json:"manifest"`
	Signature []byte `json:"signature"`
	// Gate has its defaults for times that are absent.
	Gate UpgradeGate `json:"gate,omitzero"`
	// Except names boards that are left out.
	Except []string `json:"except,omitempty"`
}

// ReleaseKey is a public key whose releases the cluster installs.
type ReleaseKey struct {
	ID  string `json:"id"`
	Key string `json:"key"`
	// BuiltIn: the answering master's program has it. The others were added by a person.
	BuiltIn bool `json:"built_in,omitempty"`
}
