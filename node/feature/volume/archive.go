package volume

import (
	"cmp"
	"context"
	"io"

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
