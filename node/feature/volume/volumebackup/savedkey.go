package volumebackup

import (
	"context"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/volume/recoverykit"
)

// KeyFor returns the recovery key for a request: the one in file, or without a file the cluster's current key if this
// client has saved it, and otherwise "". It returns only the key, so that nothing else in a file is ever sent.
func KeyFor(ctx context.Context, c op.Doer, file string) (string, error) {
	if file != "" {
		key, err := recoverykit.ReadKey(file)
		if err != nil {
			return "", err
		}
		return string(key.Encode()), nil
	}
	key, found := savedKey(ctx, currentRecipient(ctx, c))
	if !found {
		return "", nil
	}
	return string(key.Encode()), nil
}

// currentRecipient returns the cluster's public recovery key, or "" if it is unknown.
func currentRecipient(ctx context.Context, c op.Doer) string {
	list, err := api.ListBackups.Call(ctx, c, op.None{})
	if err != nil || list.Key == nil { // the command's own request reports the cause
		return ""
	}
	return list.Key.Recipient
}

// savedKey looks for a key where `piccolo install` and `piccolo init` save it.
//
// The server has named the recipient. That is public, so any cluster could name another one's, and get its private key.
// The key must therefore also belong to the cluster that the client has verified.
func savedKey(ctx context.Context, recipient string) (clusterbackup.Key, bool) {
	terminal := op.TerminalOf(ctx)
	key, found := recoverykit.Keyring(terminal.ConfigDir).Find(recipient)
	if !found {
		key, _ = recoverykit.ReadKey(terminal.NodeKeyFile) // most machines have none
		found = recipient != "" && key.Recipient() == recipient
	}
	if !found || !terminal.Reaches(key.Fingerprint) {
		return clusterbackup.Key{}, false
	}
	return key, true
}
