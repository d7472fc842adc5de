package workload

import (
	"maps"
	"slices"
)

// A user who replaces a secret may do so because it has leaked, so an unrelated rollback must not bring it back. But a
// bad value must be as easy to undo as any other change. A rollback therefore restores a secret only if every revision
// that it undoes has replaced that secret.

// Rollback is the result of returning an app to an earlier revision.
type Rollback struct {
	// App is the revision to deploy.
	App App
	// Kept and Restored name the secrets that were replaced since that revision, sorted. The former keep their current
	// value, and the latter get the earlier one.
	Kept, Restored []string
}

// secretID identifies a secret across revisions.
type secretID struct {
	name string
	// own means that the secret is deployed with the app, which stores each value under another name.
	own bool
}

// secretValue identifies one value of a secret. version is from App.FileVersions.
type secretValue struct{ name, version string }

// RollBackTo returns the rollback from a to target. revisions lists the app's revisions, newest first. Like target,
// they must have Failed set. of returns the File.Of of a secret.
func (a App) RollBackTo(target App, revisions []App, of func(secret string) string) Rollback {
	current := a.secretValues(of)
	var undone []map[secretID]secretValue
	if target.Revision < a.Revision {
		undone = append(undone, current)
	}
	for _, r := range revisions {
		if target.Revision < r.Revision && r.Revision < a.Revision && !r.Failed {
			undone = append(undone, r.secretValues(of))
		}
	}

	out := Rollback{App: target.Clone()}
	for id, earlier := range target.secretValues(of) {
		latest := earlier
		if _, inUse := current[id]; !inUse && !id.own {
			latest.version = ""
		} else if i := slices.IndexFunc(undone, id.isIn); i >= 0 {
			latest = undone[i][id]
		}
		switch {
		case latest == earlier:
		case !target.Failed && id.isReplacedByEach(undone, earlier):
			out.Restored = append(out.Restored, id.name)
		default:
			out.Kept = append(out.Kept, id.name)
			out.App = out.App.withSecretValue(earlier, latest)
		}
	}
	slices.Sort(out.Kept)
	slices.Sort(out.Restored)
	return out
}

func (id secretID) isIn(values map[secretID]secretValue) bool {
	_, ok := values[id]
	return ok
}

// isReplacedByEach reports whether each revision, listed newest first, has another value than the one before it.
func (id secretID) isReplacedByEach(revisions []map[secretID]secretValue, before secretValue) bool {
	for _, values := range slices.Backward(revisions) {
		if !id.isIn(values) || values[id] == before {
			return false
		}
		before = values[id]
	}
	return len(revisions) > 0
}

// secretValues omits the files of the project, which belong to their revision.
func (a App) secretValues(of func(secret string) string) map[secretID]secretValue {
	values := map[secretID]secretValue{}
	addIfOwn := func(name string) bool {
		declared := of(name)
		if declared != "" {
			values[secretID{name: declared, own: true}] = secretValue{name: name}
		}
		return declared != ""
	}
	for _, s := range a.Services {
		for _, use := range s.Spec.Secrets {
			if !a.Uploaded(use.Name) && !addIfOwn(use.Name) {
				values[secretID{name: use.Name}] = secretValue{use.Name, a.FileVersions[FileRef(KindSecret, use.Name)]}
			}
		}
		// Websites and the broker always get the current value of a shared secret.
		if s.Web != nil {
			addIfOwn(s.Web.Access.BasicAuth)
		}
	}
	if a.Broker != nil {
		addIfOwn(a.Broker.Secret)
	}
	return values
}

func (a App) withSecretValue(from, to secretValue) App {
	a = a.Renamed(KindSecret, from.name, to.name)
	ref := FileRef(KindSecret, to.name)
	versions := map[string]string{}
	maps.Copy(versions, a.FileVersions)
	versions[ref] = to.version
	if to.version == "" {
		delete(versions, ref)
	}
	a.FileVersions = versions
	return a
}
