package deploy

import (
	"maps"
	"path"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
)

// An app that the user has not named is named after its project's folder. This file recognizes the two ways in which
// that name is wrong: the folder was renamed, or another project has a folder of the same name.

// ResemblesApp reports whether a new app looks like another one under a new name, so that it would start without the
// other's data, or write to it at the same time. An edit that only adds or only removes something does not hide that.
// anonymous lists the other app's services that have data in anonymous volumes.
func ResemblesApp(app, other workload.App, anonymous []string) bool {
	ours, theirs := features(app), features(other)
	sharesData := slices.ContainsFunc(ours, func(f feature) bool { return f.data != "" && slices.Contains(theirs, f) })
	sharesAnonymousData := slices.ContainsFunc(anonymous, func(name string) bool {
		s, was := app.Service(name), other.Service(name)
		return s != nil && was != nil && repository(s.Spec.Image) == repository(was.Spec.Image)
	})
	return (sharesData || sharesAnonymousData) && (containsAll(ours, theirs) || containsAll(theirs, ours))
}

// feature is a service, or its use of data. Data is named as in the volume commands, whatever its kind.
type feature struct{ service, data string }

func features(app workload.App) (all []feature) {
	for _, s := range app.Services {
		all = append(all, feature{service: s.Name})
	}
	for _, d := range app.Data() {
		for _, service := range d.Services {
			all = append(all, feature{service: service, data: d.Name})
		}
	}
	return all
}

func containsAll(all, some []feature) bool {
	return !slices.ContainsFunc(some, func(f feature) bool { return !slices.Contains(all, f) })
}

// ResemblesRemoved returns the name of a removed app that has left all the volumes and project paths that a new app
// would create, or "". leftovers has the Podman names and host paths of the data that no app defines.
func ResemblesRemoved(app workload.App, leftovers []string) string {
	owners := map[string]int{}
	wanted := 0
	for _, d := range app.Data() {
		prefix, suffix := workload.AppsDir+"/", "/"+path.Base(d.Path)
		if d.Path == "" {
			prefix, suffix, _ = strings.Cut(workload.VolumeName("*", d.Name, workload.Volume{}), "*")
		}
		name := d.Volume + d.Path
		if name != prefix+app.Name+suffix { // it does not depend on the app's name
			continue
		}
		if slices.Contains(leftovers, name) { // the app was removed itself, and gets its data back
			return ""
		}
		wanted++
		for _, leftover := range slices.Compact(slices.Sorted(slices.Values(leftovers))) {
			rest, hasPrefix := strings.CutPrefix(leftover, prefix)
			if owner, hasSuffix := strings.CutSuffix(rest, suffix); hasPrefix && hasSuffix {
				owners[owner]++
			}
		}
	}
	for _, owner := range slices.Sorted(maps.Keys(owners)) {
		if owners[owner] == wanted {
			return owner
		}
	}
	return ""
}

// Replaced returns the services of a running app that a deploy would remove or give another program, if they are at
// least half of them. The deploy then looks like that of another project.
func Replaced(running workload.App, next compose.Result) (services []string) {
	for _, s := range running.Services {
		now := next.App.Service(s.Name)
		isBuilt := slices.ContainsFunc(next.Builds, func(b compose.Build) bool { return b.Service == s.Name })
		stays := now != nil && (isBuilt || repository(now.Spec.Image) == repository(s.Spec.Image))
		if !stays && !slices.Contains(next.Disabled, s.Name) {
			services = append(services, s.Name)
		}
	}
	if 2*len(services) < len(running.Services) {
		return nil
	}
	return services
}

// repository returns the last element of an image's name, which stays if the image moves to another registry.
func repository(image string) string {
	name, _, _ := strings.Cut(image, "@")
	name, _, _ = strings.Cut(path.Base(name), ":")
	return name
}
