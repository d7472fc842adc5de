package volume

import (
	"context"
	"io"
	"slices"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/topology"
)

// maxFilled limits the paths that an app can get by Fill, so that it cannot use up the cluster's records.
const maxFilled = 50

// FillRequest carries a tar.gz archive of a directory's contents, or of a single file called Name.
type FillRequest struct {
	App  string `json:"-" path:"app"`
	Name string `json:"-" path:"name"`
	Node string `json:"-" query:"node"`
	// MiB is the space that the files need, if known.
	MiB  int       `json:"-" query:"mib"`
	From io.Reader `json:"-" upload:"binary"`
}

// Fill creates /srv/piccolo-apps/APP/NAME on a node before the app mounts it. Its services then run on that node. It
// never replaces files.
var Fill = op.Op[FillRequest, op.None]{
	ID:      "fillAppPath",
	Route:   "PUT /api/v1/apps/{app}/paths/{name}",
	Summary: "upload the first contents of a project directory",
	Needs:   auth.ContainersExec,
	On:      func(r FillRequest) auth.Resource { return auth.OfApp(r.App) },
	Flags:   op.Long,
	Audit:   func(r FillRequest) (string, string) { return "fill volume", r.App + "/" + r.Name },
	Check: func(r FillRequest) error {
		if topology.ValidateName(r.App) != nil || !workload.ValidOwnName(r.Name) {
			return api.Invalidf("invalid app or directory name %q", topology.Shorten(r.App+"/"+r.Name))
		}
		return nil
	},
}

// paths serves deploy.ListPaths.
func (s *server) paths(ctx context.Context, _ auth.Principal, app string) ([]string, error) {
	if err := s.Fresh(ctx); err != nil {
		return nil, err
	}
	paths, used := s.hostPaths(app)
	// A deploy must not take the copy of an interrupted conversion for the app's data, even after the app was removed.
	return slices.DeleteFunc(paths, func(path string) bool {
		isOriginal := func(hostPath string) bool { return compose.MayBeCopyOf(path, hostPath) }
		return !slices.Contains(used, path) && slices.ContainsFunc(used, isOriginal)
	}), nil
}

// hostPaths returns the paths at which the nodes have data of an app, and those of them that a service has used.
func (s *server) hostPaths(app string) (all, used []string) {
	all = []string{}
	for _, c := range s.copies() {
		if c.key != app+":"+c.Path {
			continue
		}
		if !slices.Contains(all, c.Path) {
			all = append(all, c.Path)
		}
		if c.Disk != nil || len(c.UsedBy) > 0 || s.wasMounted(c.key) {
			used = append(used, c.Path)
		}
	}
	return all, used
}

// wasMounted reports whether a container has mounted the host path with the given key.
func (s *server) wasMounted(key string) bool {
	for _, kept := range s.Status().Paths() {
		if slices.ContainsFunc(kept.Paths, func(k workload.KeptPath) bool { return k.Key() == key }) {
			return true
		}
	}
	return false
}

// fill serves Fill.
func (s *server) fill(ctx context.Context, p auth.Principal, r FillRequest) error {
	if err := s.Cluster.MayReach(p, r.App); err != nil {
		return err
	}
	n, err := s.Cluster.Node(r.Node)
	if err != nil {
		return err
	}
	path := workload.OwnPath(r.App, r.Name)
	d := workload.Data{Key: r.App + ":" + path, App: r.App, Name: r.Name, Path: path}
	lock, err := s.places.Lock(ctx, d.Key)
	if err != nil {
		return err
	}
	defer lock.Release()
	checkUnused := func() error {
		if err := s.Fresh(ctx); err != nil {
			return err
		}
		paths, _ := s.hostPaths(r.App)
		switch {
		case slices.Contains(paths, path):
			return api.Conflictf("%s already has data", path).WithHint("use `piccolo volume import` to replace it")
		case len(paths) >= maxFilled:
			return api.Conflictf("app %s has too many directories: the limit is %d", r.App, maxFilled).
				WithHint("delete some with `piccolo volume rm`")
		}
		return nil
	}
	if err := checkUnused(); err != nil {
		return err
	}
	if err := transfer.On(s.Host, n.ID).Fill(lock.Context(), path, r.From, int64(r.MiB)<<20); err != nil {
		return err
	}
	if err := checkUnused(); err != nil { // another deploy may have started the service meanwhile
		return err
	}
	return lock.Set(n.ID, d)
}
