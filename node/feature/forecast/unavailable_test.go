package forecast

import (
	"context"
	"errors"
	"slices"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/podman/podmantest"
)

func TestImageIsUnavailableOnlyIfNoSourceHasIt(t *testing.T) {
	c := featuretest.Start(t, func(h *feature.Host) {
		resolve := func(_ context.Context, r imageref.Ref) (workload.Image, error) {
			if r.Name != "public" {
				return workload.Image{}, errors.New("no such image")
			}
			return workload.Image{}, nil
		}
		op.Handle(h.Router, UnavailableImages, imageFinder{&imageSurvey{h: h}, resolve}.unavailable)
	})
	fake := podmantest.NewFake(t, "")
	fake.PutImage(podman.Image{Names: []string{"localhost/loaded:1"}})
	engine, err := podman.New(podman.Options{Socket: fake.Socket(), Root: fake.Root()})
	c.Must(err)
	c.RunNode(func(n *feature.Node) {
		n.Podman = engine
		ServeNode(n)
	})
	for _, image := range []workload.Image{
		{Ref: "pushed:1", Digest: digest},
		{Ref: "resolved:1", Digest: digest, Registry: "docker.io"},
		{Ref: "resolved:2", Digest: digest, Registry: "docker.io"},
	} {
		_, _, err := c.Master.Apps().PutImage(t.Context(), image)
		c.Must(err)
	}

	q := ImagesQuery{
		App:         "shop",
		Images:      []string{"localhost/pushed:1", "resolved:1", "localhost/loaded:1", "public:1", "own:1", "localhost/public:1"},
		NeverPulled: []string{"pushed:1", "resolved:2", "public:2"},
	}
	got, err := UnavailableImages.Call(t.Context(), c.As(auth.RoleOperator, "shop"), q)
	if want := []string{"own:1", "localhost/public:1", "resolved:2", "public:2"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v, %v, want %v", got, err, want)
	}

	_, err = UnavailableImages.Call(t.Context(), c.As(auth.RoleOperator, "blog"), q)
	c.WantError(err, api.KindDenied, "")
	_, err = UnavailableImages.Call(t.Context(), c.As(auth.RoleAdmin), ImagesQuery{App: "shop", Images: []string{"a b"}})
	c.WantError(err, api.KindInvalid, "invalid image name")
}
