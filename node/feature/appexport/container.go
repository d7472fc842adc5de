package appexport

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"path"
	"slices"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology"
)

// ExportedContainer holds what a service's container has from its image and its node.
type ExportedContainer struct {
	// Node is the name of its node, and Arch that node's architecture.
	Node string `json:"node"`
	Arch string `json:"arch"`
	// UID and GID are those that it runs with. GID is -1 if it is not known.
	UID int `json:"uid,omitempty"`
	GID int `json:"gid,omitempty"`
	// Enclosed lists the paths that would be anonymous volumes, but are directories of any data above them.
	Enclosed []string `json:"enclosed,omitempty"`
	// Unkept lists the paths of the anonymous volumes that are not data.
	Unkept []string `json:"unkept,omitempty"`
	// Problem says why the node has not reported the IDs and the paths.
	Problem string `json:"problem,omitempty"`
}

// inspectStream is the name of the nodes' handler.
const inspectStream = "inspect-for-export"

type inspectRequest struct {
	Instance string `json:"instance"`
	Image    string `json:"image"`
}

type inspection struct {
	UID int `json:"uid"`
	GID int `json:"gid"`
	// Volumes lists the paths at which the image declares a volume.
	Volumes []string `json:"volumes"`
}

// ServeNode adds the part of the feature that runs on every node.
func ServeNode(n *feature.Node) {
	n.Handle(inspectStream, func(ctx context.Context, request json.RawMessage, s io.ReadWriter) error {
		var r inspectRequest
		if err := json.Unmarshal(request, &r); err != nil {
			return err
		}
		image, err := n.Podman.Image(ctx, imageref.Local(r.Image))
		if err != nil {
			return err
		}
		uid, gid, err := n.Podman.User(ctx, r.Instance)
		if err != nil && !errors.Is(err, podman.ErrNotFound) { // a job may have no container
			return err
		}
		return json.NewEncoder(s).Encode(inspection{UID: uid, GID: gid, Volumes: image.Volumes})
	})
}

// container describes a container of a service, preferably on a reachable node. ok is false if it has no instance.
func (s server) container(ctx context.Context, app string, service workload.Service) (c ExportedContainer, ok bool) {
	for _, i := range s.Status().Placed(app) {
		n, err := s.Cluster.Node(i.Node)
		if err != nil || i.Service != service.Name {
			continue
		}
		c = ExportedContainer{Node: n.Name, Arch: n.Platform.Arch}
		c.Unkept = slices.DeleteFunc(i.MaybeWritten(), service.KeepsAnonymous)
		ok = true
		if n.Lost() {
			c.Problem = "node " + n.Name + " is lost"
			continue
		}
		request := inspectRequest{Instance: i.ID, Image: service.Spec.Image}
		answer := feature.Ask[inspection](ctx, s.Host, []topology.Node{n}, inspectStream, request)[0]
		if answer.Err != nil {
			c.Problem = api.Classify(answer.Err).Error()
			continue
		}
		c.UID = answer.Value.UID
		c.GID = answer.Value.GID
		c.Enclosed = enclosed(service.Spec, answer.Value.Volumes, i.Anonymous)
		break
	}
	return c, ok
}

// enclosed returns the paths at which the spec or the image declares an anonymous volume, although the container has
// none.
func enclosed(spec workload.ContainerSpec, ofImage, anonymous []string) (targets []string) {
	declared := slices.Clone(ofImage)
	for _, m := range spec.Only(0).Mounts {
		declared = append(declared, m.Target)
	}
	for _, target := range declared {
		target = path.Clean(target)
		_, isMounted := spec.MountAt(target)
		if !isMounted && !slices.Contains(anonymous, target) {
			targets = append(targets, target)
		}
	}
	slices.Sort(targets)
	return slices.Compact(targets)
}
