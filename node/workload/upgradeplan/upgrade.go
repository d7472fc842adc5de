package upgradeplan

import (
	"slices"
	"time"

	"piccolo.io/piccolo/topology"
)

// UpgradeState is the state of a cluster upgrade.
type UpgradeState string

const (
	UpgradeRunning UpgradeState = "Running"
	// UpgradePaused means that the user paused the upgrade, so no further node starts.
	UpgradePaused UpgradeState = "Paused"
	// UpgradeStopped means that a node failed or rejected the upgrade.
	UpgradeStopped UpgradeState = "Stopped"
	UpgradeDone    UpgradeState = "Done"
)

// StepState is the upgrade state of one node.
type StepState string

const (
	// StepWaiting means that the node has not responded yet or is fetching its tarball.
	StepWaiting StepState = "Waiting"
	// StepFetching and StepPrepared appear only in node reports. The step itself stays Waiting.
	StepFetching   StepState = "Fetching"
	StepPrepared   StepState = "Prepared"
	StepInstalling StepState = "Installing"
	StepDone       StepState = "Done"
	// StepFailed means that the node rejected the upgrade, rolled back, or is not responding.
	StepFailed  StepState = "Failed"
	StepSkipped StepState = "Skipped"
)

// Upgrade moves the nodes of a cluster to another binary, one at a time. A cluster keeps only its latest Upgrade.
type Upgrade struct {
	ID string `json:"id"`
	// Version is the release version, and Built is the timestamp of its source.
	Version string    `json:"version"`
	Built   time.Time `json:"built,omitzero"`
	// Key is the ID of the key that signed the release.
	Key string `json:"key,omitempty"`
	// Back marks a rollback: each node returns from Version to its previous binary.
	Back  bool         `json:"back,omitempty"`
	State UpgradeState `json:"state"`
	// Message explains why the upgrade has stopped or what it is waiting for.
	Message string `json:"message,omitempty"`
	// Steps are in execution order. The current leader is upgraded after the other masters.
	Steps []UpgradeStep `json:"steps"`
	// Tarballs holds the tarballs that the steps need, by architecture.
	Tarballs map[string]UpgradeTarball `json:"tarballs,omitempty"`
	Gate     UpgradeGate               `json:"gate"`
	// Voters is the number of voters when the upgrade started.
	Voters int `json:"voters"`
	// Epoch is the epoch in which the upgrade was started or resumed. The upgrade pauses in any other epoch, because
	// the record may come from a backup.
	Epoch uint64 `json:"epoch"`
	// NewStore means that the release has a different etcd version. Once all masters run it, the old version may be
	// unable to read their data.
	NewStore  bool      `json:"new_store,omitempty"`
	By        string    `json:"by"`
	StartedAt time.Time `json:"started_at"`
	EndedAt   time.Time `json:"ended_at,omitzero"`
}

// UpgradeStep is the upgrade of one node.
type UpgradeStep struct {
	Node string        `json:"node"`
	Name string        `json:"name"`
	Role topology.Role `json:"role"`
	// Arch selects the node's tarball.
	Arch string `json:"arch,omitempty"`
	From string `json:"from"`
	To   string `json:"to"`
	// Restarts lists the node's exclusive instances, the only ones that stop with the daemon.
	Restarts []string  `json:"restarts,omitempty"`
	State    StepState `json:"state"`
	Message  string    `json:"message,omitempty"`
	// Attempt increases when a failed step is resumed.
	Attempt   int       `json:"attempt,omitempty"`
	StartedAt time.Time `json:"started_at,omitzero"`
	EndedAt   time.Time `json:"ended_at,omitzero"`
}

// UpgradeTarball is a release tarball, kept as a blob in the image store.
type UpgradeTarball struct {
	Digest       string `json:"digest"`
	Size         int64  `json:"size"`
	UnpackedSize int64  `json:"unpacked_size"`
}

// UpgradeGate is the health requirement that a new binary must meet on each node.
type UpgradeGate struct {
	// Watch is how long the node must stay healthy. Timeout is the extra time allowed beyond Watch.
	Watch   topology.Duration `json:"watch"`
	Timeout topology.Duration `json:"timeout"`
}

// Defaults and upper limit of the UpgradeGate durations.
const (
	DefaultUpgradeWatch   = time.Minute
	DefaultUpgradeTimeout = 2 * time.Minute
	maxGateTime           = time.Hour
)

// Validate rejects durations so short that no node could pass, or so long that none would roll back.
func (g UpgradeGate) Validate() error {
	tooShort := min(g.Watch, g.Timeout) < topology.Duration(time.Second)
	tooLong := max(g.Watch, g.Timeout) > topology.Duration(maxGateTime)
	if tooShort || tooLong {
		return topology.Invalidf("watch (%v) and timeout (%v) must each be between 1s and 1h",
			time.Duration(g.Watch), time.Duration(g.Timeout))
	}
	return nil
}

// Title returns a noun phrase for the upgrade, for use in messages.
func (u Upgrade) Title() string {
	if u.Back {
		return "the rollback from " + u.Version
	}
	return "the upgrade to " + u.Version
}

// Installing returns the step in progress.
func (u Upgrade) Installing() (UpgradeStep, bool) {
	if i := slices.IndexFunc(u.Steps, func(s UpgradeStep) bool { return s.State == StepInstalling }); i >= 0 {
		return u.Steps[i], true
	}
	return UpgradeStep{}, false
}

// UpgradeRank returns a node's position in the upgrade order, lowest first: a trial sub, the follower masters, the
// leader, then the other subs.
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

// UpgradeOrder is the upgrade instruction in a node's plan.
type UpgradeOrder struct {
	// ID is unique per attempt. It is empty for a master that only serves tarballs.
	ID      string    `json:"id,omitempty"`
	Version string    `json:"version,omitempty"`
	Built   time.Time `json:"built,omitzero"`
	// Tarball is zero if the node should roll back to its saved binary.
	Tarball UpgradeTarball `json:"tarball,omitzero"`
	// Install allows the node to install, provided that the cluster is still in Epoch. Until then the node only
	// verifies and fetches.
	Install bool        `json:"install,omitempty"`
	Epoch   uint64      `json:"epoch,omitempty"`
	Gate    UpgradeGate `json:"gate,omitzero"`
	// Serve lists the digests that a master keeps for other nodes.
	Serve []string `json:"serve,omitempty"`
}

// UpgradeProgress is a node's progress on the UpgradeOrder with the same ID.
type UpgradeProgress struct {
	ID      string    `json:"id"`
	State   StepState `json:"state"`
	Message string    `json:"message,omitempty"`
}

// UpgradeRequest starts an upgrade to a release whose tarballs have been pushed as blobs.
type UpgradeRequest struct {
	// Manifest and Signature are the contents of the release's manifest and signature files.
	Manifest  []byte `json:"manifest"`
	Signature []byte `json:"signature"`
	// Gate uses the defaults for unset durations.
	Gate UpgradeGate `json:"gate,omitzero"`
	// Except lists the nodes to skip.
	Except []string `json:"except,omitempty"`
}

// ReleaseKey is a public key that the cluster trusts to sign releases.
type ReleaseKey struct {
	ID  string `json:"id"`
	Key string `json:"key"`
	// BuiltIn means that the key is compiled into the responding master's binary, not added by a user.
	BuiltIn bool `json:"built_in,omitempty"`
}
