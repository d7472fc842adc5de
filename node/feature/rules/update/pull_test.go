package update

import (
	"errors"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
)

func TestPullUpdatesOnlyUnpinnedImages(t *testing.T) {
	s := start(t, workload.Rule{Name: "check", Do: workload.DoCheck})
	chosen := tag + "@" + image(9).Digest
	s.file.Services[0].Spec.Image, s.file.Services[0].Rules, s.file.Services[1].Rules = chosen, nil, nil
	s.pull(s.current)
	operator := s.As(auth.RoleOperator)
	want := func(changed bool, n int) {
		t.Helper()
		d, err := Pull.Call(t.Context(), operator, PullRequest{App: "shop"})
		s.Must(err)
		_, app, err := s.Master.Apps().App("shop")
		s.Must(err)
		known, _ := s.Master.Apps().FindImage(tag)
		if d.Changed != changed || app.Service("web").Spec.Image != tag+"@"+image(n).Digest || app.Service("api").Spec.Image != chosen || known.Digest != image(n).Digest {
			t.Fatalf("got %+v, services %+v, tag at %s; want image %d", d, app.Services, known.Digest, n)
		}
	}
	want(false, 1)
	s.current = image(2, "linux/amd64")
	want(true, 2)
	want(false, 2)

	s.refusal = errors.New("no route")
	_, err := Pull.Call(t.Context(), operator, PullRequest{App: "shop"})
	s.WantError(err, api.KindUnavailable, "no route")
	_, err = Pull.Call(t.Context(), operator, PullRequest{App: "blog"})
	s.WantError(err, api.KindNotFound, "blog")
	_, err = Pull.Call(t.Context(), s.As(auth.RoleViewer), PullRequest{App: "shop"})
	s.WantError(err, api.KindDenied, "apps:write")
}
