package update

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/rules/action"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
)

// reasonPrefix begins the Reason of the revisions that updates create.
const reasonPrefix = "update "

type updater struct {
	h       *feature.Host
	seen    *records.Set[sighting]
	resolve func(context.Context, workload.ImageRef) (workload.Image, error)
	// mu lets one action work at a time, and guards asked, which is keyed by tag.
	mu    sync.Mutex
	asked map[string]request
}

// Serve adds the actions update and check, and the alert UpdateAvailable.
func Serve(h *feature.Host, t *action.Table) { serve(h, t) }

func serve(h *feature.Host, t *action.Table) *updater {
	u := &updater{h: h, asked: map[string]request{}}
	u.resolve = func(ctx context.Context, r workload.ImageRef) (workload.Image, error) {
		return h.Manager().Resolve(ctx, r)
	}
	u.seen = feature.Open[sighting](h, records.Kind{Prefix: "sightings", Tag: "sighting", Noun: "followed image", Format: 2})
	t.Do[workload.DoUpdate], t.Do[workload.DoCheck] = u.act, u.act
	h.Alerts(u.alerts)
	h.Reconcile(master.AppsChanged, u.tidy)
	return u
}

// followed returns a service's image, and false if it does not come from a registry.
func (u *updater) followed(s workload.Service) (workload.ImageRef, bool) {
	ref, err := workload.ParseImageRef(s.Spec.Image)
	pinned, known := u.h.Manager().FindImage(ref.Tagged())
	local := s.Spec.PullPolicy == workload.PullNever || strings.HasPrefix(s.Spec.Image, "localhost/") || known && pinned.Registry == ""
	return ref, err == nil && ref.Tag != "" && !local
}

// available returns the sighting of a tag, and false if a kept revision gives the service that digest. So a failed
// update is not retried, and a rollback stands.
func (u *updater) available(app, service, tag string) (sighting, bool) {
	s, ok := u.latest(tag)
	return s, ok && !slices.ContainsFunc(u.h.Manager().Revisions(app), func(a workload.App) bool {
		have := a.Service(service)
		return have != nil && strings.HasSuffix(have.Spec.Image, "@"+s.Image.Digest)
	})
}

func (u *updater) act(ctx context.Context, c action.Call) (string, error) {
	if !c.Manual && !wake.Sleep(ctx, rand.N(maxJitter)) {
		return "", ctx.Err()
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	wanted, asked := map[string]workload.Image{}, map[string]bool{}
	var outcomes []string
	for _, r := range c.Rules {
		ref, ok := u.followed(*c.App.Service(r.Service))
		if !ok {
			outcomes = append(outcomes, ref.Tagged()+" is not followed, because it does not come from a registry")
			continue
		}
		if err := u.ask(ctx, c.Term, ref, c.Manual && !asked[ref.Tagged()]); err != nil {
			return "", err
		}
		asked[ref.Tagged()] = true
		switch s, ok := u.available(c.App.Name, r.Service, ref.Tagged()); {
		case !ok:
			outcomes = append(outcomes, ref.Tagged()+" has no new image")
		case r.Do == workload.DoCheck || r.Wait > 0 && u.h.Now().Sub(s.Since) < time.Duration(r.Wait):
			outcomes = append(outcomes, fmt.Sprintf("%s has had a new image since %s", ref.Tagged(), s.Since.Format(time.RFC3339)))
		default:
			wanted[r.Service] = s.Image
		}
	}
	switch {
	case len(wanted) > 0:
		return u.adopt(ctx, c, wanted)
	case c.Manual:
		return strings.Join(outcomes, "; "), nil
	}
	return "", nil
}

// adopt creates one revision in which services have the wanted images.
func (u *updater) adopt(ctx context.Context, c action.Call, wanted map[string]workload.Image) (string, error) {
	if err := u.mayUpdate(c.App.Name); err != nil {
		return "", err
	}
	m, next := u.h.Manager(), c.App.Clone()
	var changes []string
	for _, service := range slices.Sorted(maps.Keys(wanted)) {
		if err := m.Repin(next.Service(service), wanted[service]); err != nil {
			return "", err
		}
		changes = append(changes, fmt.Sprintf("%s to %.19s", service, wanted[service].Digest))
	}
	tags := map[string]workload.Image{} // they move too, or the next deploy would return to the old digest
	for _, image := range wanted {
		image.By = c.By
		tags[image.Ref] = image
	}
	ctx = apps.WithTags(ctx, slices.Collect(maps.Values(tags)))
	reason := reasonPrefix + strings.Join(changes, ", ")
	next, _, err := m.ReviseApp(ctx, c.App.Name, c.By, reason, func(app *workload.App) error {
		if record, _, _ := m.Rollout(app.Name); app.Revision != c.App.Revision || record.Stopped {
			return action.Later("the app has just changed")
		}
		*app = next
		return nil
	})
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("revision %d: %s", next.Revision, reason), nil
}

// mayUpdate returns an error during an upgrade, a rollout of the app, or the update of another app.
func (u *updater) mayUpdate(name string) error {
	if u.h.Upgrading() {
		return action.Later("the cluster is being upgraded")
	}
	for _, s := range u.h.Manager().States() {
		switch own := s.Record.Name == name; {
		case own && s.RollingOut():
			return action.Later("the app is being rolled out")
		case own && s.Rollout.State == workload.RolloutPaused:
			return fmt.Errorf("revision %d has failed and is paused: deploy the app again, or roll it back", s.Record.Revision)
		case s.RollingOut() && !s.Record.Stopped && strings.HasPrefix(s.App.Reason, reasonPrefix):
			return action.Later("another app is being updated")
		}
	}
	return nil
}

// announces reports whether a rule leaves a new image unused for some time.
func announces(r workload.Rule) bool {
	return r.Do == workload.DoCheck || r.Do == workload.DoUpdate && r.Wait > 0
}

func (u *updater) alerts() (out []workload.Alert) {
	for _, state := range u.h.Manager().States() {
		app := state.App
		for _, service := range app.Services {
			if !slices.ContainsFunc(service.Rules, announces) {
				continue
			}
			ref, followed := u.followed(service)
			if s, ok := u.available(app.Name, service.Name, ref.Tagged()); ok && followed {
				out = append(out, workload.Alert{
					ID: app.Name + "." + service.Name, Kind: "UpdateAvailable", App: app.Name, Severity: workload.SeverityInfo,
					Message: fmt.Sprintf("service %s/%s: %s has a new image, %.19s", app.Name, service.Name, ref.Tagged(), s.Image.Digest),
					Hint:    "run `piccolo deploy --pull always` to deploy it now",
				})
			}
		}
	}
	return out
}

// tidy deletes the sightings that no rule needs, and reverts the tags of updates that were rolled back.
func (u *updater) tidy(ctx context.Context, term store.Term) (again time.Duration) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(u.seen.All())+len(u.asked) == 0 {
		return 0
	}
	all, tags, used := u.h.Apps(), map[string]bool{}, map[string]bool{}
	for _, app := range all {
		for _, s := range app.Services {
			used[s.Spec.Image] = true
			if ref, ok := u.followed(s); ok && (s.Does(workload.DoUpdate) || s.Does(workload.DoCheck)) {
				tags[ref.Tagged()] = true
			}
		}
	}
	maps.DeleteFunc(u.asked, func(tag string, _ request) bool { return !tags[tag] })
	for _, row := range u.seen.All() {
		remove := u.seen.Collection.OpDelete(row.Key, row.Revision, store.WithTerm(term))
		if !tags[row.Value.Image.Ref] && u.seen.Commit(ctx, remove) != nil {
			again = time.Minute
		}
	}
	for _, app := range all {
		if u.revert(ctx, term, app, used) != nil {
			again = time.Minute
		}
	}
	return again
}

// revert points the tags of a rolled-back update at the images of good again. Otherwise the next deploy of any app with
// such a tag would get the image that failed. It skips tags whose new image is in use or was deployed again since.
func (u *updater) revert(ctx context.Context, term store.Term, good workload.App, used map[string]bool) error {
	m := u.h.Manager()
	_, failed, err := m.App(good.Name)
	if err != nil || failed.Revision == good.Revision || !strings.HasPrefix(failed.Reason, reasonPrefix) {
		return nil
	}
	for _, s := range good.Services {
		ref, _ := workload.ParseImageRef(s.Spec.Image)
		pinned, _ := m.FindImage(ref.Tagged())
		bad, tried := pinned.Ref+"@"+pinned.Digest, failed.Service(s.Name)
		old, known := m.Image(ref)
		if known && tried != nil && tried.Spec.Image == bad && !used[bad] && !pinned.PushedAt.After(failed.CreatedAt) {
			if err := m.PutImageInTerm(ctx, term, old); err != nil {
				return err
			}
		}
	}
	return nil
}
