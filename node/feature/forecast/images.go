package forecast

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"

	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/images/distribution"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology"
)

// missingImages names the handler that returns those of some images that its node lacks.
const missingImages = "missing-images"

// ServeNode adds the part of the feature that runs on every node.
func ServeNode(n *feature.Node) {
	n.Handle(missingImages, func(ctx context.Context, request json.RawMessage, s io.ReadWriter) error {
		var images, missing []string
		if err := json.Unmarshal(request, &images); err != nil {
			return err
		}
		for _, image := range images {
			_, err := n.Podman.Image(ctx, image)
			if errors.Is(err, podman.ErrImageNotFound) {
				missing = append(missing, image)
			} else if err != nil {
				return err
			}
		}
		return json.NewEncoder(s).Encode(missing)
	})
}

// imageSurvey knows which nodes lack the images that were built or loaded on a node, and so cannot be downloaded. Reports
// do not list images, so each master asks. A node that has never answered is assumed to have them.
type imageSurvey struct {
	h *feature.Host

	mu sync.Mutex
	// answers holds each node's last answer, by its ID.
	answers map[string]answer
}

type answer struct{ asked, missing []string }

func newImageSurvey(h *feature.Host) *imageSurvey {
	s := &imageSurvey{h: h}
	changed := make(chan struct{}, 1)
	h.Add(master.Controller{
		Wake:   func() { wake.Up(changed) },
		WakeOn: master.AppsChanged | master.NodesChanged | master.PlansChanged,
		Run: func(ctx context.Context) error {
			for loop.Wait(ctx, changed, 0) && wake.Sleep(ctx, pause) {
				if s.incomplete() {
					s.refresh(ctx)
				}
			}
			return nil
		},
	})
	return s
}

// localImages returns the apps' images that neither the cluster nor a registry provides, sorted.
func (s *imageSurvey) localImages() (images []string) {
	for _, app := range s.h.Apps() {
		for _, service := range app.Services {
			neverPulled := service.Spec.PullPolicy == workload.PullNever
			for _, image := range service.Spec.Images() {
				if !neverPulled && !strings.HasPrefix(image, "localhost/") {
					continue
				}
				ref, err := imageref.Parse(image)
				if err != nil {
					continue
				}
				stored, found := s.h.Images().Image(ref)
				provided := found && stored.Registry == "" && (!neverPulled || ref.Digest != "")
				if !provided {
					images = append(images, image)
				}
			}
		}
	}
	slices.Sort(images)
	return slices.Compact(images)
}

// nodes returns the nodes that can answer.
func (s *imageSurvey) nodes() []topology.Node {
	return slices.DeleteFunc(s.h.Cluster.Nodes(), func(n topology.Node) bool {
		return n.Status != topology.StatusReady
	})
}

// incomplete reports whether a node has yet to confirm that it has all local images.
func (s *imageSurvey) incomplete() bool {
	images := s.localImages()
	nodes := s.nodes()
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(nodes, func(n topology.Node) bool {
		last := s.answers[n.ID]
		return len(last.missing) > 0 || !slices.Equal(last.asked, images)
	})
}

// refresh asks the nodes, if any app has a local image.
func (s *imageSurvey) refresh(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	images := s.localImages()
	var replies []feature.Answer[[]string]
	if len(images) > 0 {
		replies = feature.Ask[[]string](ctx, s.h, s.nodes(), missingImages, images)
	}
	before := s.missing()
	answers := map[string]answer{}
	s.mu.Lock()
	for _, reply := range replies {
		answers[reply.Node.ID] = s.answers[reply.Node.ID]
		if reply.Err == nil {
			answers[reply.Node.ID] = answer{asked: images, missing: reply.Value}
		}
	}
	s.answers = answers
	s.mu.Unlock()
	if !maps.EqualFunc(before, s.missing(), slices.Equal) {
		s.h.Changed()
	}
}

// missing returns the local images that the nodes lack, by node ID.
func (s *imageSurvey) missing() map[string][]string {
	s.mu.Lock()
	defer s.mu.Unlock()
	images := map[string][]string{}
	for node, last := range s.answers {
		if len(last.missing) > 0 {
			images[node] = last.missing
		}
	}
	return images
}

// missingImages returns loss.Cluster.MissingImages. Besides the local images, it has those that DNS needs: a node that
// has not pulled them in advance may be unable to look up their registry.
func (s *server) missingImages() map[string][]string {
	missing := s.images.missing()
	needed := s.dnsImages()
	if len(needed) == 0 {
		return missing
	}
	for _, n := range s.h.Cluster.Nodes() {
		for _, image := range distribution.MissingStandby(s.h, n.ID) {
			if slices.Contains(needed, image) {
				missing[n.ID] = append(slices.Clip(missing[n.ID]), image)
			}
		}
	}
	return missing
}

// dnsImages returns the images that DNS needs, except those that the masters provide.
func (s *server) dnsImages() (images []string) {
	for _, app := range s.h.Apps() {
		for _, name := range placement.NeededForDNS(&app) {
			images = append(images, app.Service(name).Spec.Images()...)
		}
	}
	return slices.DeleteFunc(images, func(image string) bool {
		ref, _ := imageref.Parse(image)
		stored, found := s.h.Images().Image(ref)
		return found && stored.Registry == ""
	})
}
