//go:build lint

package backup

import (
	"context"
	"io"

	"piccolo.io/piccolo/node"
)

//lint:file-ignore SA1019 This file checks the deprecated API.

// The released uses of node.VerifyBackup must keep compiling. scripts/apidiff cannot check them, because it does not
// follow an alias into another package.

var _ func(context.Context, io.Reader, *Key) (node.Verified, error) = node.VerifyBackup

func _(v node.Verified) (Info, Manifest) { return v.Info, v.Info.Manifest }

func _(k Key, i Info) []any {
	return []any{
		k.Cluster, k.Fingerprint, k.Created, k.Recipient, k.Encode,
		i.ClusterID, i.Cluster, i.Fingerprint, i.Epoch, i.Revision, i.Time, i.Node, i.Version, i.Complete, i.Recipient,
		i.SnapshotBytes, i.Validate, i.Bytes, i.SHA256,
	}
}
