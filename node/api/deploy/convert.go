package deploy

import (
	"path"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// ConvertRequest names a host path of an app, and its new name in the app's own space.
type ConvertRequest struct {
	App  string `json:"-" path:"app"`
	Name string `json:"-" path:"name"`
	// From is the host path.
	From string `json:"from"`
	// DryRun only checks that the nodes have the files, and room for their copy.
	DryRun bool `json:"-" query:"dry_run"`
}

// ConvertPath copies a host path with an app's data to /srv/piccolo-apps/APP/NAME on each node that has it, for the
// next deploy to mount. Its services must be stopped. The host path does not change. It requires an administrator.
var ConvertPath = op.Op[ConvertRequest, op.None]{
	ID:         "convertAppPath",
	Route:      "POST /api/v1/apps/{app}/paths/{name}/conversion",
	Summary:    "copy a host path to a project path",
	Needs:      auth.ContainersExec,
	On:         func(r ConvertRequest) auth.Resource { return auth.OfApp(r.App) },
	Flags:      op.Long,
	Repeatable: op.Always[ConvertRequest],
	Audit:      func(r ConvertRequest) (string, string) { return "convert host path", r.App + "/" + r.Name },
	Check: func(r ConvertRequest) error {
		if topology.ValidateName(r.App) != nil || !workload.ValidOwnName(r.Name) {
			return api.Invalidf("invalid app or directory name %q", topology.Shorten(r.App+"/"+r.Name))
		}
		if !path.IsAbs(r.From) || path.Clean(r.From) != r.From || workload.PathsOverlap(r.From, workload.AppsDir) {
			return api.Invalidf("invalid host path %q", topology.Shorten(r.From))
		}
		return nil
	},
}
