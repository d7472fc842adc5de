package distribution

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"

	"golang.org/x/sync/semaphore"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/images"
	"piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology"
)

// The names of the nodes' handlers.
const (
	hasImage    = "has-image"
	exportImage = "export-image"
)

// exportReserve is the space that an export leaves free, so that it does not cause DiskPressure.
const exportReserve = 384 << 20

// ExportRequest selects an image of the calling node's plan.
type ExportRequest struct {
	// Image is the name with its digest.
	Image string `query:"image" json:"image"`
	// Platform is the node's platform, such as linux/arm64.
	Platform string    `query:"platform" json:"platform"`
	Export   io.Writer `download:"bytes" json:"-"`
}

// Export relays an image from the Podman of a node that has it. Nodes call it when the image's registry fails.
var Export = op.Op[ExportRequest, op.None]{
	ID: "exportImage", Route: "GET /api/v1/image-export", Summary: "copy an image from another node",
	Needs: auth.ImagesRead, On: op.Filtered[ExportRequest], Flags: op.Long,
}

// Serve adds the relay to a node's API.
func Serve(h *feature.Host) {
	op.HandleAction(h.Router, Export, func(ctx context.Context, p auth.Principal, r ExportRequest) error {
		if p.Kind != auth.KindNode {
			return api.Invalidf("only nodes can copy an image from another node")
		}
		// A node gets a registry's credentials on the same condition.
		plan := h.PlanOf(p.ID)
		usesImage := func(i workload.Instance) bool { return slices.Contains(i.Spec.Images(), r.Image) }
		if !slices.ContainsFunc(slices.Concat(plan.Instances, plan.Standby), usesImage) {
			return api.NotFoundf("the node's plan has no image %s", topology.Shorten(r.Image))
		}
		caller, err := h.Cluster.Node(p.ID)
		if err != nil {
			return err
		}
		others := slices.DeleteFunc(h.Cluster.Nodes(), func(n topology.Node) bool { return n.ID == p.ID || n.Lost() })
		var all, near []string
		for _, a := range feature.Ask[bool](ctx, h, others, hasImage, r) {
			if a.Value {
				all = append(all, a.Node.ID)
				if a.Node.Site() == caller.Site() {
					near = append(near, a.Node.ID)
				}
			}
		}
		if len(all) == 0 {
			return api.NotFoundf("no other node can send image %s", r.Image)
		} else if len(near) > 0 {
			all = near
		}
		s, err := h.Open(ctx, all[rand.N(len(all))], exportImage, r) // a retry may then avoid a damaged copy
		if err != nil {
			return err
		}
		defer s.Close()
		_, err = io.Copy(r.Export, s)
		return err
	})
}

// Save writes an image as a Docker archive, from the Podman of the first of the nodes that can send it.
func Save(ctx context.Context, h *feature.Host, nodes []topology.Node, image string, w io.Writer) error {
	for _, n := range nodes {
		platform := podman.Platform{OS: n.Platform.OS, Architecture: n.Platform.Arch, Variant: n.Platform.Variant}
		r := ExportRequest{Image: image, Platform: platform.String()}
		if !feature.Ask[bool](ctx, h, []topology.Node{n}, hasImage, r)[0].Value {
			continue
		}
		s, err := h.Open(ctx, n.ID, exportImage, r)
		if err != nil {
			return err
		}
		defer s.Close()
		manifests := json.NewDecoder(s)
		if err := manifests.Decode(new(json.RawMessage)); err != nil {
			return err
		}
		_, err = io.Copy(w, io.MultiReader(manifests.Buffered(), s))
		return err
	}
	return api.NotFoundf("no reachable node has it, and the disk space to send it")
}

// ServeNode exports the node's images on a master's request.
func ServeNode(n *feature.Node) {
	find := func(ctx context.Context, request json.RawMessage) (id string, err error) {
		var r ExportRequest
		if err := json.Unmarshal(request, &r); err != nil {
			return "", err
		}
		want, err := podman.ParsePlatform(r.Platform)
		if err != nil {
			return "", err
		}
		image, err := n.Podman.Image(ctx, imageref.Local(r.Image))
		if err != nil {
			return "", err
		}
		if !want.Runs(image.Platform()) {
			return "", podman.ErrWrongPlatform
		}
		// Podman writes each layer, and then the archive, to temporary files.
		if free, _, err := disk.Space(n.PodmanRoot); err != nil || free < 2*image.Size+exportReserve {
			return "", cmp.Or(err, podman.ErrNoSpace)
		}
		return image.ID, nil
	}
	n.Handle(hasImage, func(ctx context.Context, request json.RawMessage, s io.ReadWriter) error {
		_, err := find(ctx, request)
		return json.NewEncoder(s).Encode(err == nil)
	})
	turn := semaphore.NewWeighted(1)
	n.Handle(exportImage, func(ctx context.Context, request json.RawMessage, s io.ReadWriter) error {
		if err := turn.Acquire(ctx, 1); err != nil {
			return err
		}
		defer turn.Release(1)
		id, err := find(ctx, request)
		if err != nil {
			return err
		}
		return images.Export(ctx, n.Podman, n.PodmanRoot, id, s)
	})
}

// export implements images.LocalOptions.Export.
func (k *Images) export(ctx context.Context, ref string, platform podman.Platform, w io.Writer) error {
	err := images.ErrNotFound
	for _, master := range slices.DeleteFunc(k.guides(), imageSource.Unreachable) {
		c, unlinked := k.link(master.address, "")
		if unlinked != nil {
			return unlinked
		}
		sent := &watchedWriter{Writer: w}
		_, err = Export.Call(ctx, c, ExportRequest{Image: ref, Platform: platform.String(), Export: sent})
		if err == nil || sent.began {
			return err
		}
		if isKind(err, api.KindNotFound) {
			err = fmt.Errorf("%w: %w", images.ErrNotFound, err)
		}
	}
	return err
}

type watchedWriter struct {
	io.Writer
	began bool
}

func (w *watchedWriter) Write(b []byte) (int, error) {
	w.began = true
	return w.Writer.Write(b)
}
