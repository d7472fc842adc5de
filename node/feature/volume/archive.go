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
	// Replaced selects earlier contents, by their path in VolumeCopy.Replaced.
	Replaced string `json:"-" query:"replaced" help:"export the replaced contents at {PATH}, which volume show lists"`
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
	if r.Replaced != "" {
		return s.exportReplaced(ctx, r)
	}
	if r.Snapshot != "" || v.Protection.Copies != nil && !s.hasOnlyPlainCopy(r.Volume, r.Node) {
		return s.exportProtected(ctx, v, r)
	}
	a, isAnonymous := s.anonymous.Find(r.Volume)
	if isAnonymous {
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
	if err := s.exportPlain(ctx, v, n, r); err != nil {
		return err
	}

	// The archive is complete. If this fails, the alert about an old copy stays.
	if isAnonymous && a.Old() {
		_ = s.anonymous.MarkSaved(ctx, a)
	} else if !isAnonymous {
		_ = s.places.MarkSaved(ctx, v.Data, n.ID)
	}
	return nil
}

// hasOnlyPlainCopy reports whether a node has plain files of a protected volume, and is not its writer.
func (s *server) hasOnlyPlainCopy(ref, node string) bool {
	there := slices.DeleteFunc(s.copiesOf(ref), func(c VolumeCopy) bool { return c.NodeName != node && c.Node != node })
	return len(there) == 1 && there[0].Disk == nil
}

// exportReplaced exports contents that an import, a restore or a deploy has set aside.
func (s *server) exportReplaced(ctx context.Context, r ExportRequest) error {
	if r.Snapshot != "" || r.Stop {
		return api.Invalidf("--replaced cannot be combined with --snapshot or --stop")
	}
	for _, c := range s.withLeftovers(r.Volume) {
		selected := r.Node == "" || r.Node == c.NodeName || r.Node == c.Node
		if !selected || c.AsOf != nil {
			continue
		}
		if d, ok := s.disks.Of(c.key); ok && c.Disk != nil {
			v, _ := d.Volume(c.key)
			c.place = placeOnDisk(d, v)
		}
		node := transfer.On(s.Host, c.Node)
		kept, err := node.OldCopies(ctx, c.place)
		if err != nil {
			return err
		}
		if slices.Contains(kept, r.Replaced) {
			return node.Export(ctx, transfer.Place{Path: r.Replaced, Binds: c.place.Binds}, r.To)
		}
	}
	return api.NotFoundf("no reachable node has replaced contents of %s at %.200q", r.Volume, r.Replaced).
		WithHint("run `piccolo volume show %s` to list them", r.Volume)
}

// exportPlain exports the files of a plain volume on a node.
func (s *server) exportPlain(ctx context.Context, v place.Volume, n topology.Node, r ExportRequest) error {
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
