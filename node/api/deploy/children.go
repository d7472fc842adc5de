package deploy

import (
	"crypto/rand"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/node/workload/tree"
)

// GetClusterAppMounts returns an app of child clusters with only the names and mounts of its services.
var GetClusterAppMounts = op.Op[string, workload.App]{
	ID: "getClusterAppMounts", Route: "GET /api/v1/cluster-apps/{app}/mounts",
	Summary: "show the mounts of an app of child clusters", Needs: auth.AppsRead, On: auth.OfApp,
}

// DeliverToChildren makes an app for child clusters carry its writable paths. before is the result of
// GetClusterAppMounts. The children may be disconnected, so nothing is compared now: each node does that when it gets
// the revision, and a conflict fails the update.
func DeliverToChildren(read *compose.Result, before workload.App) error {
	for _, w := range read.Writable {
		if w.Secret.Content == nil && w.Files.Digest() != tree.Empty().Digest() {
			return api.Invalidf("cannot send %s to child clusters: it exceeds %d KiB compressed",
				w.Source, workload.MaxFileBytes>>10).
				WithHint("put such files in the image, or run `piccolo --cluster NAME deploy` for each cluster")
		}
		if _, stillMounted := read.App.Deliveries()[w.Replaces]; w.Replaces != "" && !stillMounted {
			return api.Conflictf("%s would take the place of %s, without what the service has written there",
				w.Source, workload.OwnPath(read.App.Name, w.Replaces)).WithHint("keep the former name")
		}
		delivery := before.Deliveries()[w.Name]
		digest := w.Files.Digest()
		switch {
		case delivery == "":
			delivery = digest
		case tree.DigestOf(delivery) != digest: // an ID that a node has seen before would mean a rollback
			delivery = digest + "-" + strings.ToLower(rand.Text()[:6])
		}
		read.Deliver(w, delivery, true, "")
	}
	return nil
}
