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

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/rules/action"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
)

type updater struct {
	h       *feature.Host
	seen    *records.Set[sighting]
	resolve func(context.Context, imageref.Ref) (workload.Image, error)
	// mu lets one action work at a time, and guards asked, which is keyed by tag.
	mu    sync.Mutex
	asked map[string]request
	// answersMu guards answers, which is keyed by tag.
	answersMu sync.Mutex
	answers   map[string]answer
	// checking admits one Check at a time, which bounds the requests that viewers can cause.
	checking chan struct{}
}

// Serve adds the actions update and check, the alert UpdateAvailable and the operations Check and Pull.
func Serve(h *feature.Host, t *action.Table) { serve(h, t) }

func serve(h *feature.Host, t *action.Table) *updater {
	u := &updater{
		h:        h,
		asked:    map[string]request{},
		answers:  map[string]answer{},
		checking: make(chan struct{}, 1),
	}
	u.resolve = func(ctx context.Context, r imageref.Ref) (workload.Image, error) {
		return h.Images().Resolve(ctx, r)
	}
	u.seen = feature.Open[sighting](h, records.Kind{
		Prefix: "sightings",
		Tag:    "sighting",
		Noun:   "followed image",
	})
	t.Do[workload.DoUpdate] = u.act
	t.Do[workload.DoCheck] = u.act
	op.Handle(h.Router, Check, u.check)
	op.Handle(h.Router, Pull, u.pull)
	h.Alerts(u.alerts)
	h.Reconcile(u.tidy, master.AppsChanged|master.NodesChanged, u.seen)
	return u
}

// followed returns a service's image, and false if it does not come from a registry or the user has pinned it.
func (u *updater) followed(s workload.Service) (imageref.Ref, bool) {
	ref, err := imageref.Parse(s.Spec.Image)
	pinned, known := u.h.Images().FindImage(ref.Tagged())
	local := s.Spec.PullPolicy == workload.PullNever || strings.HasPrefix(s.Spec.Image, "localhost/") ||
		known && pinned.Registry == ""
	return ref, err == nil && ref.Tag != "" && !local && s.ImageChoice != workload.ChosenByDigest
}

func (u *updater) act(ctx context.Context, c action.Call) (string, error) {
	if !c.Manual && !wake.Sleep(ctx, rand.N(maxJitter)) {
		return "", ctx.Err()
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.forgetUnusedAnswers()
	var (
		wanted, again = map[string]workload.Image{}, map[string]workload.Image{}
		asked, failed = map[string]bool{}, action.Failures{}
		outcomes      []string
		oldest        time.Time
	)
	for _, r := range c.Rules {
		ref, ok := u.followed(*c.App.Service(r.Service))
		tag := ref.Tagged()
		if !ok {
			outcomes = append(outcomes, tag+" is not followed, because it is pinned or does not come from a registry")
			continue
		}
		err := u.ask(ctx, c.Writer, ref, c.Manual && !asked[tag])
		asked[tag] = true
		if err != nil {
			failed[r.Service] = err
			continue
		}
		s, ok := u.latest(tag)
		v := u.judge(c.App, r.Service, s)
		now := u.h.Now()
		switch {
		case !ok || v.current:
			outcomes = append(outcomes, tag+" has no new image")
		case v.rejected:
			outcomes = append(outcomes, tag+" has no new image since the one that was rolled back")
		case r.Do == workload.DoCheck || r.Wait > 0 && v.tried.IsZero() && now.Sub(s.Since) < time.Duration(r.Wait):
			outcomes = append(outcomes, fmt.Sprintf("%s has had a new image since %s",
				tag, s.Since.Format(time.RFC3339)))
		case v.misses == 0:
			wanted[r.Service] = s.Image
		case !c.Manual && v.paused(now):
		case oldest.IsZero() || v.tried.Before(oldest):
			again = map[string]workload.Image{r.Service: s.Image}
			oldest = v.tried
		case v.tried.Equal(oldest):
			again[r.Service] = s.Image
		}
	}
	message, err := u.adopt(ctx, c, wanted, failed)
	if message == "" && err == nil { // an image that could not be pulled is retried alone, so that it holds up no other
		message, err = u.adopt(ctx, c, again, failed)
	}
	if message == "" && c.Manual {
		message = strings.Join(outcomes, "; ")
	}
	if err == nil && len(failed) > 0 {
		err = failed
	}
	return message, err
}

// adopt creates one revision in which services have the wanted images. It moves those that no node can run to failed.
func (u *updater) adopt(
	ctx context.Context, c action.Call, wanted map[string]workload.Image, failed action.Failures,
) (string, error) {
	next := c.App.Clone()
	var changes []string
	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		service := *next.Service(name)
		if err := u.h.Images().Repin(&service, wanted[name]); err != nil {
			failed[name] = err
			delete(wanted, name)
			continue
		}
		*next.Service(name) = service
		changes = append(changes, fmt.Sprintf("%s to %.19s", name, wanted[name].Digest))
	}
	if len(changes) == 0 {
		return "", nil
	}
	if err := u.mayUpdate(c.App.Name, c.Manual); err != nil {
		return "", err
	}
	tags := map[string]workload.Image{} // they move too, as with `deploy --pull always`
	for _, image := range wanted {
		image.By = c.By
		tags[image.Ref] = image
	}
	reason := "update " + strings.Join(changes, ", ")
	change := c.Change(reason)
	change.Code = workload.ReasonImageUpdate
	change.Tags = slices.Collect(maps.Values(tags))
	next, _, err := u.h.Deployer().ReviseApp(ctx, c.App.Name, change, func(app *workload.App) error {
		if record, _, _ := u.h.Rollout(app.Name); app.Revision != c.App.Revision || record.Stopped {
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

// mayUpdate returns an error during an upgrade or a rollout of the app. Only a manual update runs beside that
// of another app.
func (u *updater) mayUpdate(name string, manual bool) error {
	if u.h.Upgrading() {
		return action.Later("the cluster is being upgraded")
	}
	for _, s := range u.h.Status().States() {
		switch own := s.Record.Name == name; {
		case own && s.RollingOut():
			return action.Later("the app is being rolled out")
		case own && s.Rollout.Paused():
			return fmt.Errorf("revision %d has failed and is paused: deploy the app again, or roll it back",
				s.Record.Revision)
		case !manual && s.RollingOut() && !s.Record.Stopped && s.App.IsImageUpdate():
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
	for _, state := range u.h.Status().States() {
		app := state.App
		for _, service := range app.Services {
			if !slices.ContainsFunc(service.Rules, announces) {
				continue
			}
			ref, followed := u.followed(service)
			if s, ok := u.latest(ref.Tagged()); ok && followed && u.judge(app, service.Name, s).available() {
				out = append(out, workload.Alert{
					ID:       app.Name + "." + service.Name,
					Kind:     "UpdateAvailable",
					App:      app.Name,
					Severity: workload.SeverityInfo,
					Message: fmt.Sprintf("service %s/%s: %s has a new image, %.19s",
						app.Name, service.Name, ref.Tagged(), s.Image.Digest),
					Hint: fmt.Sprintf("run `piccolo app update %s/%s` to deploy it now", app.Name, service.Name),
				})
			}
		}
	}
	return out
}

// tidy deletes the sightings that no rule needs. In the others, it notes which services were rolled back.
func (u *updater) tidy(ctx context.Context, w records.Writer) (again time.Duration) {
	u.mu.Lock()
	defer u.mu.Unlock()
	hasRules := len(u.seen.All())+len(u.asked) > 0
	if !hasRules {
		return 0
	}
	tags := map[string]bool{}
	rejected := map[string][]string{}
	for _, app := range u.h.Apps() {
		for _, s := range app.Services {
			if !s.Does(workload.DoUpdate) && !s.Does(workload.DoCheck) {
				continue
			}
			if ref, ok := u.followed(s); ok {
				tags[ref.Tagged()] = true
				if row, ok := u.seen.Get(keyOf(ref.Tagged())); ok && u.judge(app, s.Name, row.Value).rejected {
					rejected[row.Key] = append(rejected[row.Key], app.Name+"/"+s.Name)
				}
			}
		}
	}
	maps.DeleteFunc(u.asked, func(tag string, _ request) bool { return !tags[tag] })
	for _, row := range u.seen.All() {
		var err error
		list := slices.Sorted(slices.Values(rejected[row.Key]))
		if !tags[row.Value.Image.Ref] {
			err = w.Commit(ctx, u.seen.Delete(row.Key, row.Revision))
		} else if !slices.Equal(list, row.Value.Rejected) {
			row.Value.Rejected = list
			err = w.Commit(ctx, u.seen.Put(row.Key, row.Revision, row.Value))
		}
		if err != nil {
			again = time.Minute
		}
	}
	return again
}
