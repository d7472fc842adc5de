package appcmd

import (
	"context"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cli/internal/dockerhost"
	"piccolo.io/piccolo/node/cli/internal/imagecmd"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/feature/volume/intake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
)

// This file brings the nodes the images of a project from Docker.

// movingImage is an image of the app.
type movingImage struct {
	name string
	// services has those that use it.
	services []*workload.Service
	docker   dockerhost.Image
	source   dockerhost.ImageSource
	// digest is the version to pull, if the name alone may select another one.
	digest string
}

func (i *movingImage) row() planRow {
	row := planRow{Kind: "image", Name: i.name, Plan: string(i.source)}
	if i.source == dockerhost.ImagePushed {
		row.Bytes = i.docker.Size
	}
	return row
}

func (m *dockerMove) listImages() {
	for n := range m.read.App.Services {
		s := &m.read.App.Services[n]
		for _, name := range s.Spec.Images() {
			at := slices.IndexFunc(m.images, func(i *movingImage) bool { return i.name == name })
			if at < 0 {
				at = len(m.images)
				m.images = append(m.images, &movingImage{name: name})
			}
			m.images[at].services = append(m.images[at].services, s)
		}
	}
}

func (m *dockerMove) isBuilt(service string) bool {
	return slices.ContainsFunc(m.read.Builds, func(b compose.Build) bool { return b.Service == service })
}

// nodesOf returns the nodes on which the services of an image start.
func (m *dockerMove) nodesOf(image *movingImage) (nodes []plannedNode) {
	for _, s := range image.services {
		if n, planned := m.nodes[s.Name]; planned && !slices.Contains(nodes, n) {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// planImages chooses the sources. known has the cluster's view of each image.
func (m *dockerMove) planImages(ctx context.Context, known []intake.IntakeImage) (err error) {
	for n, image := range m.images {
		first := image.services[0]
		facts := dockerhost.ImageFacts{
			Digest:       known[n].Digest,
			Pushed:       known[n].Pushed,
			Pinned:       known[n].Pinned,
			Built:        m.isBuilt(first.Name) && image.name == first.Spec.Image,
			NeverPulled:  first.Spec.PullPolicy == workload.PullNever,
			AlwaysPulled: first.Spec.PullPolicy == workload.PullAlways,
		}
		if image.docker, err = m.project.ImageOf(ctx, first.Name, image.name, facts.Built); err != nil {
			return err
		}
		otherArch := func(n plannedNode) bool { return n.Arch != "" && n.Arch != image.docker.Architecture }
		facts.InDocker = image.docker.ID != ""
		facts.Fits = !slices.ContainsFunc(m.nodesOf(image), otherArch)
		facts.Digests = image.docker.RegistryDigests(image.name)

		image.source = facts.Source()
		switch {
		case image.source == dockerhost.ImageSame && slices.Contains(facts.Digests, facts.Digest):
			image.digest = facts.Digest
		case image.source == dockerhost.ImageSame:
			image.digest = facts.Digests[0]
		case image.source == dockerhost.ImageUnavailable && facts.InDocker:
			return api.Conflictf("only this machine has image %s, and it is for %s, which the node of %s cannot run",
				image.name, image.docker.Architecture, first.Name).
				WithHint("build it for the nodes, and run `piccolo image push %s`", image.name)
		case image.source == dockerhost.ImageUnavailable:
			return api.NotFoundf("image %s is neither in Docker, nor in the cluster or a registry", image.name).
				WithHint("run `docker compose pull` or `docker compose build` first")
		}
	}
	return nil
}

// prepareImages brings every image to the nodes that need it first, while Docker still serves.
func (m *dockerMove) prepareImages(ctx context.Context) error {
	var builds []compose.Build
	for _, image := range m.images {
		if image.source == dockerhost.ImagePushed {
			if err := m.push(ctx, image); err != nil {
				return err
			}
		}
		for _, b := range m.read.Builds {
			if image.source == dockerhost.ImageBuilt && b.Image == image.name {
				builds = append(builds, b)
			}
		}
	}
	if err := m.build(ctx, m.conn, m.read.App, builds); err != nil {
		return err
	}
	m.read.Builds = nil

	m.step("fetching the images on the nodes")
	all, ctx := errgroup.WithContext(ctx)
	for _, image := range m.images {
		all.Go(func() error { return m.pull(ctx, image) })
	}
	return all.Wait()
}

func (m *dockerMove) push(ctx context.Context, image *movingImage) error {
	m.step("pushing " + image.name)
	m.step("")
	pusher := &imagecmd.Pusher{
		Session: m.Session, Conn: m.conn, From: "docker", Name: image.name, Pause: imagecmd.SendPause,
	}
	_, err := pusher.Push(ctx, image.docker.ID)
	return err
}

func (m *dockerMove) pull(ctx context.Context, image *movingImage) error {
	for _, node := range m.nodesOf(image) {
		request := intake.IntakePull{
			App:      m.read.App.Name,
			Node:     node.ID,
			Image:    image.name,
			Platform: image.services[0].Spec.Platform,
			Digest:   image.digest,
		}
		if _, err := intake.Pull.Call(ctx, m.conn, request); err != nil {
			e := *kit.Classify(err)
			e.Message = fmt.Sprintf("node %s cannot get image %s: %s", node.Name, image.name, e.Message)
			if image.digest != "" {
				e.Hint = "if the registry no longer has Docker's version, run `docker compose up -d --pull always` " +
					"to update the project first, or `piccolo image push --from docker " + image.name + "`"
			}
			return &e
		}
	}
	return nil
}
