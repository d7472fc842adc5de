package appexport

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"slices"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/images/archive"
	"piccolo.io/piccolo/node/feature/images/distribution"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/topology"
)

// exitTimeout limits the wait for a stopping app, which is then exported like a running one.
const exitTimeout = 5 * time.Minute

// ExportContents describes what an export of an app needs.
type ExportContents struct {
	// App is the running revision.
	App workload.App `json:"app"`
	// Stopped means that the whole app is stopped. StoppedServices lists the services that are stopped individually.
	Stopped         bool     `json:"stopped,omitempty"`
	StoppedServices []string `json:"stopped_services,omitempty"`
	// Unsettled means that an update to this revision is in progress or has been paused.
	Unsettled bool `json:"unsettled,omitempty"`
	// Configs has the content of its configs, by name.
	Configs map[string][]byte `json:"configs,omitempty"`
	// OwnImages lists the images that no registry is known to have.
	OwnImages []string `json:"own_images,omitempty"`
	// Containers describes one container of each service that has an instance.
	Containers map[string]ExportedContainer `json:"containers,omitempty"`
}

// Describe returns the running revision of an app, with what the nodes know about its containers.
var Describe = op.Op[string, ExportContents]{
	ID: "describeAppExport", Route: "GET /api/v1/apps/{app}/export", Summary: "describe the parts of an app's export",
	Needs: auth.ConfigsRead, On: auth.OfApp, Flags: op.Long,
}

// SecretRequest selects a secret that a container of an app receives.
type SecretRequest struct {
	App  string    `json:"-" path:"app"`
	Name string    `json:"-" path:"name"`
	To   io.Writer `json:"-" download:"binary"`
}

// ReadSecret downloads a secret that a container of the app receives, and that a command there could therefore read. A
// read-only directory of the project is one or more tar.gz archives, one after another.
var ReadSecret = op.Op[SecretRequest, op.None]{
	ID: "exportAppSecret", Route: "POST /api/v1/apps/{app}/export/secrets/{name}", Summary: "download a secret of an app",
	Needs: auth.ContainersExec, On: func(r SecretRequest) auth.Resource { return auth.OfApp(r.App) }, Flags: op.Long,
	Audit:      func(r SecretRequest) (string, string) { return "export secret", r.App + "/" + r.Name },
	Repeatable: op.Always[SecretRequest],
}

// ImageRequest selects one of ExportContents.OwnImages.
type ImageRequest struct {
	App   string    `json:"-" path:"app"`
	Image string    `json:"-" query:"image"`
	To    io.Writer `json:"-" download:"binary"`
}

// ReadImage downloads an image of an app as an OCI or Docker archive, from the cluster or else from a node's Podman.
var ReadImage = op.Op[ImageRequest, op.None]{
	ID: "exportAppImage", Route: "GET /api/v1/apps/{app}/export/image", Summary: "download an image of an app",
	Needs: auth.ImagesRead, On: func(r ImageRequest) auth.Resource { return auth.OfApp(r.App) }, Flags: op.Long,
}

type server struct {
	*feature.Host
	// changes signals that the state of an instance may have changed.
	changes *wake.Broadcast
}

// Serve adds the feature to a node's API.
func Serve(h *feature.Host) {
	s := server{Host: h, changes: &wake.Broadcast{}}
	const instancesChanged = master.ReportsChanged | master.PlansChanged | master.NodesChanged
	h.Add(master.Controller{Wake: s.changes.Up, WakeOn: instancesChanged})
	op.Handle(h.Router, Describe, s.describe)
	op.HandleAction(h.Router, ReadSecret, s.readSecret)
	op.HandleAction(h.Router, ReadImage, s.readImage)
}

func (s server) running(name string) (workload.App, error) {
	if _, err := s.Cluster.App(name); err != nil {
		return workload.App{}, err
	}
	return s.Revisions().Running(name)
}

func (s server) describe(ctx context.Context, _ auth.Principal, name string) (ExportContents, error) {
	app, err := s.running(name)
	if err != nil {
		return ExportContents{}, err
	}
	out := ExportContents{App: app, Configs: map[string][]byte{}, Containers: map[string]ExportedContainer{}}
	out.OwnImages = s.ownImages(app)
	record, rollout, _ := s.Rollout(name)
	out.Stopped = record.Stopped && s.awaitExits(ctx, name)
	out.StoppedServices = record.StoppedServices
	out.Unsettled = rollout.Good != 0 && rollout.Good != app.Revision
	for _, service := range app.Services {
		for _, use := range service.Spec.Configs {
			f, err := s.Revisions().FileOf(app, workload.KindConfig, use.Name)
			if err != nil {
				return ExportContents{}, err
			}
			out.Configs[use.Name] = f.Content
		}
		if c, ok := s.container(ctx, app.Name, service); ok {
			out.Containers[service.Name] = c
		}
	}
	return out, nil
}

// awaitExits waits for the containers of a stopped app, and reports whether they have exited in time. `app stop`
// returns before they have, and a service may save its state only as it exits.
func (s server) awaitExits(ctx context.Context, app string) bool {
	ctx, cancel := context.WithTimeout(ctx, exitTimeout)
	defer cancel()
	mayWrite := func(i workload.InstanceStatus) bool {
		hasExited := i.Halted || i.Completed
		return !hasExited && i.State != workload.StateLost // the export names the data of a lost node as missing
	}
	for {
		changed := s.changes.Next()
		if !slices.ContainsFunc(s.Status().Placed(app), mayWrite) {
			return true
		}
		op.Report(ctx, op.Progress{Text: "waiting for the services to stop"})
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}

// ownImages returns the images that were pushed, and those whose names no registry has resolved.
func (s server) ownImages(app workload.App) (own []string) {
	for _, service := range app.Services {
		for _, image := range service.Spec.Images() {
			ref, _ := imageref.Parse(image) // the deploy has validated it
			if _, pushed := s.pushed(ref); pushed || ref.Digest == "" {
				own = append(own, image)
			}
		}
	}
	slices.Sort(own)
	return slices.Compact(own)
}

// pushed returns the record of a pushed image. A user may have pinned it by its digest alone.
func (s server) pushed(ref imageref.Ref) (workload.Image, bool) {
	for _, i := range s.Images().Images() {
		if i.Registry == "" && i.Digest == ref.Digest {
			return i, true
		}
	}
	return workload.Image{}, false
}

func (s server) readSecret(_ context.Context, p auth.Principal, r SecretRequest) error {
	app, err := s.running(r.App)
	if err := cmp.Or(err, s.Cluster.MayReach(p, r.App)); err != nil {
		return err
	}
	use, ok := useOf(app, r.Name)
	if !ok {
		return api.NotFoundf("no container of app %s receives a secret %q", app.Name, topology.Shorten(r.Name))
	}
	f, err := s.Revisions().FileOf(app, workload.KindSecret, r.Name)
	if err != nil {
		return err
	}
	image := use.Layers(app.Name)
	if image == "" {
		_, err := r.To.Write(f.Content)
		return err
	}

	var layers workload.Layers
	if err := json.Unmarshal(f.Content, &layers); err != nil {
		return err
	}
	if err := s.checkBlobs(image, layers.Digests); err != nil {
		return err
	}
	for _, digest := range layers.Digests {
		blob, err := s.Blobs.OpenBlob(digest)
		if err != nil {
			return err
		}
		_, err = io.Copy(r.To, blob)
		if err := cmp.Or(err, blob.Close()); err != nil {
			return err
		}
	}
	return nil
}

func useOf(app workload.App, secret string) (workload.SecretUse, bool) {
	for _, service := range app.Services {
		for _, use := range service.Spec.Secrets {
			if use.Name == secret {
				return use, true
			}
		}
	}
	return workload.SecretUse{}, false
}

// checkBlobs returns an error unless this master has the given blobs of an image.
func (s server) checkBlobs(image string, digests []string) error {
	for _, digest := range digests {
		if !imageref.ValidDigest(digest) || !s.Cluster.HasBlob(digest) {
			return api.NotFoundf("this master does not have image %s", image).WithHint("run `piccolo image ls`")
		}
	}
	return nil
}

func (s server) readImage(ctx context.Context, p auth.Principal, r ImageRequest) error {
	// Nodes may read blobs, but get another node's image only if their plan has it.
	if err := auth.Authorize(p, auth.AppsRead, auth.OfApp(r.App)); err != nil {
		return err
	}
	app, err := s.running(r.App)
	if err != nil {
		return err
	}
	if !slices.Contains(s.ownImages(app), r.Image) {
		return api.NotFoundf("app %s has no image %q of its own", app.Name, topology.Shorten(r.Image))
	}
	ref, _ := imageref.Parse(r.Image) // the deploy has validated it
	image, pushed := s.pushed(ref)
	if !pushed {
		return distribution.Save(ctx, s.Host, s.nodesWith(app, r.Image), r.Image, r.To)
	}
	var digests []string
	for _, b := range image.Blobs {
		digests = append(digests, b.Digest)
	}
	if err := s.checkBlobs(image.Ref, digests); err != nil {
		return err
	}
	return archive.Write(r.To, image, s.Blobs.OpenBlob)
}

// nodesWith returns the reachable nodes on which the app uses an image. Others may have another image of that name.
func (s server) nodesWith(app workload.App, image string) (nodes []topology.Node) {
	for _, i := range s.Status().Placed(app.Name) {
		service := app.Service(i.Service)
		n, err := s.Cluster.Node(i.Node)
		if err == nil && !n.Lost() && service != nil && slices.Contains(service.Spec.Images(), image) {
			nodes = append(nodes, n)
		}
	}
	return nodes
}
