package api

import (
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload/upgradeplan"
)

// TrustRequest holds a minisign public key: either the whole key file or its last line.
type TrustRequest struct {
	Key string `json:"key"`
}

// GetUpgrade returns the cluster's latest upgrade.
var GetUpgrade = op.Op[op.None, upgradeplan.Upgrade]{
	ID: "getUpgrade", Route: "GET /api/v1/upgrade", Summary: "show the latest upgrade", Needs: auth.UpgradesRead,
}

// UpgradeOptions holds the parameters for undoing an upgrade.
type UpgradeOptions struct {
	// DryRun only returns the planned steps.
	DryRun bool `query:"dry_run"`
}

// UpgradeStart is a request to start an upgrade.
type UpgradeStart struct {
	// DryRun only returns the planned steps.
	DryRun  bool                       `query:"dry_run"`
	Request upgradeplan.UpgradeRequest `body:"json"`
}

// StartUpgrade starts an upgrade to a signed release. The tarballs that a dry run lists must have been uploaded to this
// master as blobs.
var StartUpgrade = op.Op[UpgradeStart, upgradeplan.Upgrade]{
	ID: "startUpgrade", Route: "PUT /api/v1/upgrade", Summary: "start an upgrade",
	Needs: auth.UpgradesWrite, Audit: func(UpgradeStart) (string, string) { return "start upgrade", "upgrade" },
}

// PauseUpgrade prevents further nodes from starting their upgrade.
var PauseUpgrade = op.Op[op.None, upgradeplan.Upgrade]{
	ID: "pauseUpgrade", Route: "POST /api/v1/upgrade/pause", Summary: "pause the upgrade",
	Needs: auth.UpgradesWrite, Audit: func(op.None) (string, string) { return "pause upgrade", "upgrade" },
}

// ResumeUpgrade resumes a paused or stopped upgrade.
var ResumeUpgrade = op.Op[op.None, upgradeplan.Upgrade]{
	ID: "resumeUpgrade", Route: "POST /api/v1/upgrade/resume", Summary: "resume the upgrade",
	Needs: auth.UpgradesWrite, Audit: func(op.None) (string, string) { return "resume upgrade", "upgrade" },
}

// UndoUpgrade restores the binaries that the nodes ran before the latest upgrade.
var UndoUpgrade = op.Op[UpgradeOptions, upgradeplan.Upgrade]{
	ID: "undoUpgrade", Route: "POST /api/v1/upgrade/back", Summary: "undo the upgrade",
	Needs: auth.UpgradesWrite, Audit: func(UpgradeOptions) (string, string) { return "undo upgrade", "upgrade" },
}

// ListReleaseKeys lists the keys whose releases may be installed.
var ListReleaseKeys = op.Op[op.None, []upgradeplan.ReleaseKey]{
	ID: "listReleaseKeys", Route: "GET /api/v1/upgrade/keys", Summary: "list the trusted release keys",
	Needs: auth.UpgradesRead, Flags: op.NoWait,
}

// TrustKey adds a trusted release key. Only root on a master may call it.
var TrustKey = op.Op[TrustRequest, upgradeplan.ReleaseKey]{
	ID: "trustKey", Route: "POST /api/v1/upgrade/keys", Summary: "trust a release key", Needs: auth.UpgradesTrust,
	Audit:   func(TrustRequest) (string, string) { return "trust key", "releases" }, // the text may be a private key
	Created: func(k upgradeplan.ReleaseKey) string { return k.ID },
}

// DistrustKey removes a key that was added to the trusted release keys. Only root on a master may call it.
var DistrustKey = op.Op[string, op.None]{
	ID: "distrustKey", Route: "DELETE /api/v1/upgrade/keys/{id}", Summary: "stop trusting a release key",
	Needs: auth.UpgradesTrust, Audit: func(id string) (string, string) { return "distrust key", id },
}
