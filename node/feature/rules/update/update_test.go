package update

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/feature/images"
	"piccolo.io/piccolo/node/feature/rules/action"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

const tag = "registry.example/web:1"

func image(n int, platforms ...string) workload.Image {
	return workload.Image{Ref: tag, Registry: "registry.example", Digest: fmt.Sprintf("sha256:%064x", n), Platforms: platforms}
}

// shop is a cluster with an app whose two services follow the same tag. They have no replicas, so every rollout succeeds.
type shop struct {
	*featuretest.Cluster
	t    *testing.T
	u    *updater
	term store.Term
	file workload.App
	// current and refusal are the registry's answer, and requests counts its requests.
	current  workload.Image
	refusal  error
	requests int
	// downloads counts the requests that Docker Hub would count as pulls.
	downloads int
}

func start(t *testing.T, rules ...workload.Rule) *shop {
	s := &shop{t: t, current: image(1, "linux/amd64"), file: workload.App{Name: "shop"}}
	terms := make(chan store.Term, 1)
	s.Cluster = featuretest.Start(t, func(h *feature.Host) {
		s.u = serve(h, &action.Table{Do: map[workload.RuleAction]action.Func{}})
		s.u.resolve = func(_ context.Context, r imageref.Ref) (workload.Image, error) {
			i := s.current
			if r.Tagged() != tag {
				return i, images.ErrNotFound
			}
			if s.requests++; r.Digest == i.Digest {
				i.Platforms, i.Builds = nil, nil
			} else {
				s.downloads++
			}
			return i, s.refusal
		}
		h.Add(master.Controller{Lead: func(_ context.Context, term store.Term) error { terms <- term; return nil }})
	})
	s.term = <-terms
	for _, name := range []string{"api", "web"} {
		s.file.Services = append(s.file.Services, workload.Service{
			Name: name, Mode: workload.ModeReplicated, Spec: workload.ContainerSpec{Image: tag}, Rules: rules,
		})
	}
	s.pull(s.current)
	return s
}

// pull does what `deploy --pull always` does.
func (s *shop) pull(i workload.Image) {
	_, _, err := s.Master.Apps().PutImage(s.t.Context(), i)
	s.Must(err)
	_, _, err = s.Master.Apps().PutApp(s.t.Context(), s.file, apps.Change{By: "test", Reason: "deploy"})
	s.Must(err)
}

func (s *shop) run() (string, error) {
	runtest.Eventually(s.t, "the rollout has ended", func() string {
		if state, _ := s.Master.Apps().State("shop"); state.RollingOut() {
			return fmt.Sprint(state.Rollout)
		}
		return ""
	})
	call := action.Call{App: s.Master.Apps().Standing()[0], By: "rule shop/web/update", Manual: true, Writer: records.Writer{Term: s.term}}
	for _, service := range call.App.Services {
		call.Rules = append(call.Rules, action.Rule{Service: service.Name, Rule: service.Rules[0]})
	}
	return s.u.act(s.t.Context(), call)
}

func (s *shop) want(message string, revision, alerts int) {
	s.t.Helper()
	got, err := s.run()
	record, _, _ := s.Master.Apps().Rollout("shop")
	if err != nil || !strings.Contains(got, message) || record.Revision != revision || len(s.u.alerts()) != alerts {
		s.t.Fatalf("got %q, %v, revision %d, alerts %v; want %q, revision %d, %d alerts",
			got, err, record.Revision, s.u.alerts(), message, revision, alerts)
	}
}

func TestUpdateDeploysNewImages(t *testing.T) {
	s := start(t, workload.Rule{Name: "update", Do: workload.DoUpdate, Wait: topology.Duration(72 * time.Hour)})
	s.want("no new image", 1, 0)

	s.current = image(2, "linux/amd64")
	s.want("has had a new image", 1, 2)
	s.Skip(48 * time.Hour)
	s.current = image(3, "linux/amd64", "linux/arm64") // the wait begins again
	s.want("has had a new image", 1, 2)
	s.Skip(48 * time.Hour)
	s.want("has had a new image", 1, 2)
	s.Skip(25 * time.Hour)
	s.requests = 0
	if s.want("revision 2: update api to sha256:000000000000, web to", 2, 0); s.requests != 1 {
		t.Errorf("%d requests for one tag", s.requests)
	}
	if _, changed, err := s.Master.Apps().PutApp(t.Context(), s.file, apps.Change{By: "test", Reason: "deploy"}); changed || err != nil {
		t.Fatalf("deploying the same file changed the app: %v", err)
	}

	first := s.Master.Apps().Revisions("shop")[1]
	_, _, err := s.Master.Apps().ReviseApp(t.Context(), "shop", apps.Change{By: "test", Reason: "rollback"}, func(a *workload.App) error { *a = first; return nil })
	s.Must(err)
	s.want("no new image", 3, 0)
	for _, a := range s.Master.Apps().Revisions("shop") {
		if (a.ReasonCode == workload.ReasonImageUpdate) != (a.Revision == 2) {
			t.Errorf("revision %d has the code %q", a.Revision, a.ReasonCode)
		}
	}

	// The rollback outlasts unrelated deploys, even once they have displaced the update's revision.
	s.u.tidy(t.Context(), records.Writer{Term: s.term})
	for n := range workload.RevisionsKept + 1 {
		s.file.Services[0].Spec.User = fmt.Sprint(n)
		app, _, err := s.Master.Apps().PutApp(t.Context(), s.file, apps.Change{By: "test", Reason: "deploy"})
		if s.Must(err); app.Service("web").Spec.Image != first.Service("web").Spec.Image {
			t.Fatalf("deploy %d undid the rollback", n)
		}
		s.want("rolled back", app.Revision, 0)
	}
	s.file.Services[1].Spec.PullPolicy = workload.PullAlways
	if s.pull(s.current); !strings.HasSuffix(s.Master.Apps().Standing()[0].Service("web").Spec.Image, s.current.Digest) {
		t.Error("a pull kept the old image")
	}

	s.Must(s.Master.Apps().RemoveApp(t.Context(), "shop", apps.Change{}))
	runtest.Eventually(t, "the sighting is deleted", func() string {
		if left := s.u.seen.Values(); len(left) > 0 {
			return fmt.Sprint(left)
		}
		return ""
	})
}

func TestRefusedUpdateKeepsTheTag(t *testing.T) {
	s := start(t, workload.Rule{Name: "update", Do: workload.DoUpdate})
	s.want("no new image", 1, 0)
	_, err := s.Master.Apps().EditApp(t.Context(), "shop", apps.Change{}, func(r *workload.AppRecord, _ workload.Rollout) error {
		r.Stopped = true
		return nil
	})
	s.Must(err)
	s.current = image(2, "linux/amd64")
	_, err = s.run()
	if pinned, _ := s.Master.Apps().FindImage(tag); !errors.Is(err, action.ErrLater) || pinned.Digest != image(1).Digest {
		t.Fatalf("got %v and the tag at %s, want a refusal and the first image", err, pinned.Digest)
	}

	// The new image already has a record, because the tag has referred to it before.
	for _, n := range []int{2, 1} {
		_, _, err = s.Master.Apps().PutImage(t.Context(), image(n, "linux/amd64"))
		s.Must(err)
	}
	_, _, err = s.Master.Apps().PutApp(t.Context(), s.file, apps.Change{By: "test", Reason: "deploy"})
	s.Must(err)
	s.want("revision 2", 2, 0)
	s.Must(s.Master.Fresh(t.Context()))
	if pinned, _ := s.Master.Apps().FindImage(tag); pinned.Digest != s.current.Digest {
		t.Errorf("the tag is at %s after the update", pinned.Digest)
	}
}

func TestCheckAnnouncesNewImages(t *testing.T) {
	s := start(t, workload.Rule{Name: "check", Do: workload.DoCheck})
	s.current = image(2, "linux/amd64")
	s.want("has had a new image", 1, 2)
	if s.pull(image(3, "linux/amd64")); len(s.u.alerts()) > 0 {
		t.Errorf("an image older than the deployed one is announced: %v", s.u.alerts())
	}

	ref, _ := imageref.Parse(tag)
	s.u.mu.Lock()
	s.requests = 0
	s.Must(s.u.ask(t.Context(), records.Writer{Term: s.term}, ref, false))
	if s.u.mu.Unlock(); s.requests != 0 {
		t.Error("a scheduled run asked again within 15 minutes")
	}

	s.refusal = &images.RetryError{Err: errors.New("rate limit exceeded"), After: time.Hour}
	for range 2 {
		if _, err := s.run(); !errors.Is(err, s.refusal) || s.requests != 1 {
			t.Errorf("got %v after %d requests, want the registry's error after one", err, s.requests)
		}
	}

	s.pull(workload.Image{Ref: tag, Digest: image(4).Digest})
	s.want("is not followed", 3, 0)
}

func TestDeletedTagBlocksNoOtherService(t *testing.T) {
	s := start(t, workload.Rule{Name: "update", Do: workload.DoUpdate})
	s.file.Services[0].Spec.Image = "registry.example/deleted:1"
	s.pull(s.current)
	s.current = image(2, "linux/amd64")
	got, err := s.run()
	if failed, _ := errors.AsType[action.Failures](err); !strings.Contains(got, "update web to") || len(failed) != 1 || failed["api"] == nil {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestRebuildForAnotherArchitecture(t *testing.T) {
	s := start(t, workload.Rule{Name: "update", Do: workload.DoUpdate, Wait: topology.Duration(time.Hour)})
	publish := func(n int, ours string) {
		s.current = image(n, "linux/amd64", "linux/s390x")
		s.current.Builds = map[string][]string{"amd64": {ours}, "s390x": {fmt.Sprint(n)}}
	}
	publish(2, "a")
	s.want("has had a new image", 1, 2)
	s.Skip(2 * time.Hour)
	publish(3, "a")
	s.want("revision 2", 2, 0)
	publish(4, "a")
	s.want("no new image", 2, 0)
	publish(5, "b")
	s.want("has had a new image", 2, 2)
}

func TestRebuildForWindowsIsNoUpdate(t *testing.T) {
	s := start(t)
	publish := func(n int, linux string) {
		s.current = image(n, "windows/amd64", "linux/amd64", "windows/amd64")
		s.current.Builds = map[string][]string{"amd64": {fmt.Sprint("2022-", n), linux, fmt.Sprint("2025-", n)}}
	}
	publish(2, "a")
	s.pull(s.current)
	publish(3, "a")
	s.wantStates(StateCurrent, StateCurrent)
	publish(4, "b")
	s.wantStates(StateOutdated, StateOutdated)
}

func TestImageIsRejectedAfterOwnFailureOrManualRollback(t *testing.T) {
	revision := workload.App{Revision: 2, Services: []workload.Service{{Name: "db"}, {Name: "web"}, {Name: "worker"}}}
	has := func(s *workload.Service) bool { return s.Name != "db" }
	for failure, want := range map[workload.RolloutFailure]verdict{
		{Revision: 1, Service: "db"}:                {rejected: true}, // the user went back from revision 2
		{Revision: 2, Service: "web", Ran: true}:    {rejected: true},
		{Revision: 2, Service: "worker", Ran: true}: {rejected: true},
		{Revision: 2, Service: "web"}:               {misses: 1},
		{Revision: 2, Service: "db", Ran: true}:     {},
	} {
		if got := judgeHistory([]workload.App{revision}, []workload.RolloutFailure{failure}, "web", has); got != want {
			t.Errorf("%+v: got %+v, want %+v", failure, got, want)
		}
	}
}
