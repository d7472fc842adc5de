package update

import (
	"errors"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/images"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/workload"
)

// wantStates checks for updates as a viewer, and compares the states of the services api and web.
func (s *shop) wantStates(ofAPI, ofWeb ImageState) []ServiceImage {
	s.t.Helper()
	list, err := Check.Call(s.t.Context(), s.As(auth.RoleViewer), op.None{})
	s.Must(err)
	if len(list) != 2 || list[0].State != ofAPI || list[1].State != ofWeb {
		s.t.Fatalf("got %+v, want the states %s and %s", list, ofAPI, ofWeb)
	}
	return list
}

func (s *shop) update(services ...string) error {
	_, err := Pull.Call(s.t.Context(), s.As(auth.RoleOperator), PullRequest{App: "shop", Services: services})
	return err
}

func TestNewImageIsDownloadedOnceForAllChecksAndUpdates(t *testing.T) {
	s := start(t)
	s.wantStates(StateCurrent, StateCurrent)
	if s.requests != 1 || s.downloads != 0 {
		t.Errorf("an unchanged tag cost %d requests and %d downloads, want 1 and 0", s.requests, s.downloads)
	}

	s.current = image(2, "linux/amd64")
	s.wantStates(StateOutdated, StateOutdated)
	s.wantStates(StateOutdated, StateOutdated)
	s.Must(s.update("web"))
	s.wantStates(StateOutdated, StateCurrent)
	s.Must(s.update())
	s.wantStates(StateCurrent, StateCurrent)
	if s.downloads != 1 {
		t.Errorf("a new image cost %d downloads, want 1", s.downloads)
	}
	if got, _ := s.Master.Apps().FindImage(tag); len(got.Platforms) != 1 {
		t.Errorf("platforms of the new image = %v, want linux/amd64", got.Platforms)
	}
}

func TestFailingRegistryAffectsOnlyItsServices(t *testing.T) {
	s := start(t)
	other := workload.Image{Ref: "other.example/api:1", Registry: "other.example", Digest: image(7).Digest}
	s.file.Services[0].Spec.Image = other.Ref
	s.pull(other)
	s.current = image(2, "linux/amd64")
	if got := s.wantStates(StateUnknown, StateOutdated)[0]; got.Registry != other.Registry || got.Reason == "" {
		t.Errorf("got %+v, want the registry %s and a reason", got, other.Registry)
	}
	s.Must(s.update("web"))
	s.wantStates(StateUnknown, StateCurrent)
}

func TestCheckAndPullRespectRetryAfter(t *testing.T) {
	s := start(t)
	s.refusal = &images.RetryError{Err: errors.New("rate limit exceeded"), After: time.Hour}
	s.wantStates(StateUnknown, StateUnknown)
	s.wantStates(StateUnknown, StateUnknown)
	s.WantError(s.update(), api.KindUnavailable, "rate limit exceeded")
	if s.requests != 1 {
		t.Errorf("got %d requests, want 1", s.requests)
	}
}

func TestPinnedAndPushedImagesAreNotLookedUp(t *testing.T) {
	s := start(t)
	s.file.Services[0].Spec.Image = tag + "@" + image(9).Digest
	s.file.Services[1].Spec.Image = "built:1"
	s.pull(workload.Image{Ref: "built:1", Digest: image(3).Digest})
	if got := s.wantStates(StatePinned, StateLocal)[1].Reason; got != "" {
		t.Errorf("reason for the latest push = %q, want none", got)
	}
	s.WantError(s.update("api"), api.KindConflict, "pinned to a digest")
	s.WantError(s.update("web"), api.KindConflict, "not from a registry")
	s.WantError(s.update("db"), api.KindNotFound, `no service "db"`)

	_, _, err := s.Master.Apps().PutImage(t.Context(), workload.Image{Ref: "built:1", Digest: image(4).Digest})
	s.Must(err)
	if got := s.wantStates(StatePinned, StateLocal)[1].Reason; !strings.Contains(got, "a newer image was pushed") {
		t.Errorf("reason after another push = %q, want it to name the push", got)
	}
	if s.requests != 0 {
		t.Errorf("got %d requests, want none", s.requests)
	}
}

func TestUnresolvedAndIncompatibleImagesAreNotOutdated(t *testing.T) {
	s := start(t)
	s.file.Services[0].Spec.Image = "other.example/api:1"
	s.pull(s.current)
	s.current = image(2, "linux/s390x")
	s.wantStates(StateUnresolved, StateIncompatible)
}

func TestLimitedKeyChecksOnlyItsApps(t *testing.T) {
	s := start(t)
	limited := s.As(auth.RoleOperator, "blog")
	list, err := Check.Call(t.Context(), limited, op.None{})
	s.Must(err)
	if len(list) != 0 || s.requests != 0 {
		t.Errorf("got %+v after %d requests, want no services and no requests", list, s.requests)
	}
	_, err = Pull.Call(t.Context(), limited, PullRequest{App: "shop", Services: []string{"web"}})
	s.WantError(err, api.KindDenied, "")
}

func TestAnswersOfRemovedAppsAreForgotten(t *testing.T) {
	s := start(t)
	s.wantStates(StateCurrent, StateCurrent)
	s.Must(s.Master.Apps().RemoveApp(t.Context(), "shop", apps.Change{}))
	_, err := Check.Call(t.Context(), s.As(auth.RoleViewer), op.None{})
	s.Must(err)
	if len(s.u.answers) != 0 {
		t.Errorf("answers = %v, want none", s.u.answers)
	}
}

func TestFailedUpdateWithoutRuleRevertsTheTag(t *testing.T) {
	t.Run("steady clock", func(t *testing.T) { testFailedUpdate(t, 0) })
	t.Run("clock set back", func(t *testing.T) { testFailedUpdate(t, -time.Hour) })
}

func testFailedUpdate(t *testing.T, clockStep time.Duration) {
	s := start(t)
	good, bad := s.current, image(2, "linux/amd64")
	s.Main.Run().Report(func(p workload.Plan, r *workload.Report) {
		for _, i := range p.Instances {
			status := workload.InstanceStatus{ID: i.ID, App: i.App, Service: i.Service, Slot: i.Slot}
			status.Revision = i.Revision
			status.State = workload.StateHealthy
			status.Container = i.ID
			if strings.HasSuffix(i.Spec.Image, bad.Digest) {
				status.State = workload.StateFailed
			}
			r.Instances = append(r.Instances, status)
		}
	})
	s.file.Services[1].Replicas = 1
	s.file.Services[1].Update.FailureAction = workload.FailureRollback
	s.pull(good)
	runtest.Until(t, "revision 2 runs", func() bool { return s.Master.Apps().Apps()[0].Running == 2 })

	s.Skip(clockStep)
	s.current = bad
	s.Must(s.update("web"))
	runtest.Until(t, "the update is rolled back", func() bool {
		record, rollout, _ := s.Master.Apps().Rollout("shop")
		return rollout.WentBack(record)
	})
	// The user's next command may come at once, and replace or remove the failed revision.
	s.Must(s.Master.Fresh(t.Context()))
	if pinned, _ := s.Master.Apps().FindImage(tag); pinned.Digest != good.Digest {
		t.Errorf("after the rollback, the tag refers to %s, want %s", pinned.Digest, good.Digest)
	}
	s.wantStates(StateOutdated, StateRolledBack)
}
