package update

import (
	"slices"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/topology/doubling"
)

// verdict is what an app's history says about an image for one service.
type verdict struct {
	// current means that the service has the image. rejected means that the image ran and failed, or that the user went
	// back from it.
	current, rejected bool
	// tried is when the newest revision with the image was created, or zero.
	tried time.Time
	// misses counts the revisions that failed because the image got no container.
	misses int
}

func (v verdict) available() bool { return !v.current && !v.rejected }

// paused reports whether it is too early to try the image again. The pause doubles, because each attempt displaces a
// revision. It ends if the clock is set back.
func (v verdict) paused(now time.Time) bool {
	elapsed := now.Sub(v.tried)
	return 0 <= elapsed && elapsed < doubling.Nth(askEvery/2, 0, v.misses)
}

// judge returns the verdict for a service of the app's standing revision.
func (u *updater) judge(app workload.App, service string, seen sighting) verdict {
	has := func(s *workload.Service) bool {
		if s == nil {
			return false
		}
		ref, _ := imageref.Parse(s.Spec.Image)
		image, _ := u.h.Images().Image(ref)
		image.Digest = ref.Digest // also if it has no record
		return u.h.Images().SameImage(image, seen.Image)
	}
	if has(app.Service(service)) {
		return verdict{current: true}
	}
	_, rollout, _ := u.h.Rollout(app.Name)
	v := judgeHistory(u.h.Revisions().Revisions(app.Name), rollout.Failures, service, has)
	if v.tried.IsZero() {
		v.rejected = slices.Contains(seen.Rejected, app.Name+"/"+service)
	}
	return v
}

// judgeHistory judges an image that a service does not have now. has reports whether a service has that image.
func judgeHistory(
	newestFirst []workload.App, failures []workload.RolloutFailure, service string, has func(*workload.Service) bool,
) (v verdict) {
	for _, a := range newestFirst {
		if !has(a.Service(service)) {
			continue
		}
		if v.tried.IsZero() {
			v.tried = a.CreatedAt
		}
		failedInService := func(f workload.RolloutFailure) bool { return f.Revision == a.Revision && f.Service != "" }
		switch i := slices.IndexFunc(failures, failedInService); {
		case i >= 0 && !has(a.Service(failures[i].Service)): // another image was at fault
		case i >= 0 && !failures[i].Ran:
			v.misses++
		default:
			v.rejected = true
		}
	}
	return v
}
