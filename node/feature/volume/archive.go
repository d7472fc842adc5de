package volume

import (
	"cmp"
	"context"
	"io"
	"slices"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/topology"
)

// ExportRequest selects the files to export.
type ExportRequest struct {
	Volume string `json:"-" path:"volume"`
	// Node selects one copy, which may be an old one. It is required if the volume has files on several nodes.
	Node string `json:"-" query:"node" help:"export the copy on {NODE}"`
	// Snapshot selects a snapshot of a protected volume.
	Snapshot string `json:"-" query:"snapshot" help:"export snapshot {NAME} of a protected volume"`
	// Stop stops the volume's services during the whole export. Otherwise they are paused for the files that change.
	Stop bool      `json:"-" query:"stop" help:"stop the volume's services during the export"`
	To   io.Writer `json:"-" download:"binary"`
}

// Export downloads a volume as a tar archive. If it fails after the first byte, the connection is aborted.
var Export = op.Op[ExportRequest, op.None]{
	ID: "exportVolume", Route: "POST /api/v1/volumes/{volume}/export", Summary: "download a volume as a tar archive",
	Needs: auth.ContainersExec, On: func(r ExportRequest) auth.Resource { return OfVolume(r.Volume) }, Flags: op.Long,
	Audit:      func(r ExportRequest) (string, string) { return "export volume", r.Volume },
	Repeatable: op.Always[ExportRequest],
}

// ImportRequest carries an archive.
type ImportRequest struct {
	Volume string `json:"-" path:"volume"`
	// Node is required if the volume has files on several nodes, or on none.
	Node string `json:"-" query:"node" help:"import into the copy on {NODE}"`
	// Strip is the number of leading components to remove from each path.
	Strip int       `json:"-" query:"strip_components" flag:"strip-components" help:"remove {N} leading components from each path, as tar does"`
	From  io.Reader `json:"-" upload:"binary"`
}

// Imported is the result of an import.
type Imported struct {
	// Node is the name of the node.
	Node string `json:"node"`
	// Replaced is the path on that node of the previous contents, if there were any.
	Replaced string `json:"replaced,omitempty"`
	// Snapshot has the previous contents of a protected volume.
	Snapshot string `json:"snapshot,omitempty"`
}

// Import replaces the contents of a volume with a tar archive, which may be compressed with gzip or zstd. No service
// may be running with the volume. The previous contents are kept.
var Import = op.Op[ImportRequest, Imported]{
	ID:      "importVolume",
	Route:   "POST /api/v1/volumes/{volume}/import",
	Summary: "replace a volume's files with a tar archive",
	Needs:   auth.ContainersExec,
	On:      func(r ImportRequest) auth.Resource { return OfVolume(r.Volume) },
	Flags:   op.Long,
	Audit:   func(r ImportRequest) (string, string) { return "import volume", r.Volume },
	Check: func(r ImportRequest) error {
		if r.Strip < 0 {
			return api.Invalidf("invalid number of components to strip %d: must not be negative", r.Strip)
		}
		return nil
	},
}

// nodeOf returns the node that the user has named, or else the only one that has the volume.
func (s *server) nodeOf(v place.Volume, name string) (topology.Node, error) {
	if name != "" {
		return s.Cluster.Node(name)
	}
	n, err := s.places.Where(v.Data)
	if err != nil && !n.Lost() {
		return n, api.Classify(err).WithHint("choose a node with --node")
	}
	return n, err
}

func (s *server) export(ctx context.Context, p auth.Principal, r ExportRequest) error {
	v, err := s.findAmong(p, r.Volume, s.withLeftovers(r.Volume))
	if err != nil {
		return err
	}
	if v.Protection.Copies != nil || r.Snapshot != "" {
		return s.exportProtected(ctx, v, r)
	}
	if a, ok := s.anonymous.Find(r.Volume); ok {
		r.Node = cmp.Or(r.Node, a.Node.ID)
		if r.Stop && len(a.UsedBy) > 0 {
			return api.Invalidf("--stop needs a named volume").
				WithHint("run `piccolo app stop %s/%s` before the export", a.App, a.Service)
		}
	}
	n, err := s.nodeOf(v, r.Node)
	if err != nil {
		return err
	}
	if r.Stop {
		hold, err := s.places.Hold(ctx, "exporting its data", v.Data)
		if err != nil {
			return err
		}
		defer hold.Release()
		ctx = hold.Context()
	}
	if r.Stop || n.Format < transfer.CaptureFormat {
		return transfer.On(s.Host, n.ID).Export(ctx, v.Place, r.To)
	}
	o := transfer.CaptureOptions{Places: []transfer.Place{v.Place}, Archives: []io.Writer{r.To}, App: v.App}
	c, err := transfer.Capture(ctx, s.Host, n, o)
	if err == nil && c.Inconsistent {
		return api.Conflictf("a process outside the paused containers changed the files while they were read").
			WithHint("stop that process, or use --stop to export the files as they are")
	}
	return err
}

func (s *server) importArchive(ctx context.Context, p auth.Principal, r ImportRequest) (out Imported, err error) {
	v, err := s.find(p, r.Volume)
	if err != nil {
		return out, err
	}
	if err := s.checkStopped(v); err != nil {
		return out, err
	}
	if v.Protection.Copies != nil {
		return s.importProtected(ctx, v, r)
	}
	// The app may still be stopping, or be started meanwhile.
	hold, err := s.places.Hold(ctx, "importing its data", v.Data)
	if err != nil {
		return out, err
	}
	defer hold.Release()
	n, err := s.nodeOf(v, r.Node)
	if err != nil {
		return out, err
	}
	nodes := s.places.Nodes(v.Data)
	if len(nodes) > 0 && !slices.Contains(nodes, n.ID) {
		return out, api.Conflictf("volume %s is not on node %s", r.Volume, n.Name).
			WithHint("move it there with `piccolo volume move`")
	}
	if err := s.checkPathNotShared(n.ID, v.Place, s.colocated(v)...); err != nil {
		return out, err
	}
	out.Node = n.Name
	o := transfer.Options{Strip: r.Strip}.Restoring(s.targetRevision(v.App), v.Path)
	out.Replaced, err = transfer.On(s.Host, n.ID).Import(hold.Context(), v.Place, r.From, o)
	if err == nil && len(nodes) == 0 && !v.Place.Definition.Floating {
		err = hold.Set(n.ID, v.Data)
	}
	return out, err
}
