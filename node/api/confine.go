package api

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
)

// This file keeps an operator from becoming root, and from reaching apps that are not his: by what he deploys, and by
// the volumes, networks, files and images that his apps share with others. For administrators all of it returns nil.

// HostVolumes remembers volumes beyond the apps that made them. Only masters have it.
type HostVolumes interface {
	// HostVolume reports whether a volume of this name on the boards was ever made with a driver or options.
	HostVolume(ctx context.Context, name string) (bool, error)
}

func beyond(p auth.Principal, format string, args ...any) error {
	return Classify(fmt.Errorf("%w: %s may not do this: %s", auth.ErrDenied, p, fmt.Sprintf(format, args...))).WithHint("ask an administrator")
}

func withHostAccess(p auth.Principal, app workload.App) error {
	if !p.Confined() {
		return nil
	}
	if what := app.HostAccess(); what != "" {
		return beyond(p, "in app %s %s, which reaches into the board", app.Name, what)
	}
	return nil
}

// inUse are the revisions of an app that are wanted, or run, or would come back after a failure.
func (s *Service) inUse(name string) []workload.App {
	var numbers []int
	for _, a := range s.AppStatus.Apps() {
		if a.Name == name {
			numbers = append(numbers, a.Revision, a.Running)
		}
	}
	for _, i := range s.Knowledge.Instances(name) {
		numbers = append(numbers, i.Revision)
	}
	return slices.DeleteFunc(s.AppRecords.Revisions(name), func(a workload.App) bool { return !slices.Contains(numbers, a.Revision) })
}

// mayReach refuses an app, as it is now, that p may not change or enter.
func (s *Service) mayReach(p auth.Principal, name string) error {
	if !p.Confined() {
		return nil
	}
	if !p.Sees(name) {
		return beyond(p, "it concerns an app that is not among %s", strings.Join(p.Rights.Apps, ", "))
	}
	for _, app := range s.inUse(name) {
		if err := withHostAccess(p, app); err != nil {
			return err
		}
	}
	return nil
}

// mayEnter is mayReach for a command in a container. Of one that is of no app, or of one that is being removed, nobody
// knows what it reaches.
func (s *Service) mayEnter(p auth.Principal, app string) error {
	if p.Confined() && len(s.inUse(app)) == 0 {
		return beyond(p, "the container is of no app")
	}
	return s.mayReach(p, app)
}

// mayRun refuses a revision that p may not make the wanted one.
func (s *Service) mayRun(ctx context.Context, p auth.Principal, app workload.App) error {
	if !p.Confined() {
		return nil
	}
	if err := s.fresh(ctx); err != nil {
		return err
	}
	if err := s.mayReach(p, app.Name); err != nil {
		return err
	}
	if err := withHostAccess(p, app); err != nil {
		return err
	}
	now := s.inUse(app.Name) // what an administrator has given it, it may keep
	for _, service := range app.Services {
		if service.Logs.Remote() && !slices.ContainsFunc(now, func(a workload.App) bool { return a.SendsLogs(service.Logs) }) {
			return beyond(p, "service %s has the boards send logs to an address of its own", service.Name)
		}
	}
	for _, kind := range []workload.FileKind{workload.KindSecret, workload.KindConfig} {
		for _, f := range s.FileStore.Files(kind) {
			uses := func(a workload.App) bool { return len(a.Uses(kind, f.Name)) > 0 }
			if uses(app) && !slices.ContainsFunc(now, uses) {
				if err := s.mayOwnFile(p, kind, f); err != nil {
					return err
				}
			}
		}
	}
	return s.mayShare(ctx, p, app, now)
}

// mayShare refuses images, volumes and networks of other apps. Their names on the boards can be equal by chance: app a with b-c, and a-b with c.
func (s *Service) mayShare(ctx context.Context, p auth.Principal, app workload.App, now []workload.App) error {
	var others []workload.App
	for _, other := range s.AppStatus.Apps() {
		if s.mayReach(p, other.Name) != nil {
			others = append(others, s.AppRecords.Revisions(other.Name)...)
		}
	}
	for _, service := range app.Services {
		image := service.Spec.Image
		poses := func(o workload.Service) bool { // a board's name for an image has only the beginning of its digest
			return workload.LocalImage(o.Spec.Image) == workload.LocalImage(image) && digestOf(o.Spec.Image) != digestOf(image)
		}
		if slices.ContainsFunc(others, func(a workload.App) bool { return slices.ContainsFunc(a.Services, poses) }) {
			return beyond(p, "boards would take image %s for another app's", image)
		}
	}
	for key, v := range app.Volumes {
		name := workload.VolumeName(app.Name, key, v)
		has := func(a workload.App) bool { return a.HasVolume(name) }
		switch ofHost, err := s.HostVolumes.HostVolume(ctx, name); {
		case err != nil:
			return Classify(err)
		case ofHost:
			return beyond(p, "volume %s was made with a driver or driver_opts, and keeps them", name)
		case slices.ContainsFunc(others, has):
			return beyond(p, "volume %s is another app's, too", name)
		}
	}
	for key, n := range app.Networks {
		name := workload.NetworkName(app.Name, key, n)
		uses := func(a workload.App) bool { return a.UsesNetwork(name) }
		switch {
		case slices.ContainsFunc(now, uses):
		case slices.ContainsFunc(others, uses):
			return beyond(p, "network %s is another app's, too", name)
		case n.External || n.Name != "": // it may be one that root has made on a board, with any driver
			if !slices.ContainsFunc(s.AppStatus.Apps(), func(a workload.AppStatus) bool { return slices.ContainsFunc(s.inUse(a.Name), uses) }) && n.External || p.Limited() {
				return beyond(p, "network %s is not the app's own", name)
			}
		}
	}
	return nil
}

func digestOf(image string) string {
	_, digest, _ := strings.Cut(image, "@")
	return digest
}

// mayOwnFile refuses a secret or a config that p may not change, or give to an app.
func (s *Service) mayOwnFile(p auth.Principal, kind workload.FileKind, f workload.File) error {
	switch {
	case !p.Confined():
		return nil
	case !p.Sees(f.App):
		return beyond(p, "%s %s has not come with the files of %s", kind, f.Name, strings.Join(p.Rights.Apps, ", "))
	case kind == workload.KindSecret && f.App == "" && strings.HasPrefix(f.Name, workload.RegistrySecret("")):
		return beyond(p, "secret %s is a registry's login", f.Name)
	}
	for _, user := range append(slices.Clone(f.UsedBy), f.App) {
		if user == workload.UsedByAlerts || user == workload.UsedByLogs || user != "" && s.mayReach(p, user) != nil {
			return beyond(p, "%s %s is used by %s", kind, f.Name, user)
		}
	}
	return nil
}

// mayChangeFile is mayOwnFile by name; app is the one that brings the file along, if one does.
func (s *Service) mayChangeFile(ctx context.Context, p auth.Principal, kind workload.FileKind, name, app string) error {
	if !p.Confined() {
		return nil
	}
	if err := s.fresh(ctx); err != nil {
		return err
	}
	if app != "" { // each content is a file of its own
		return s.mayReach(p, app)
	}
	f, _ := s.FileStore.File(kind, name) // a new one has no users
	f.Name = name
	return s.mayOwnFile(p, kind, f)
}

// seesFile reports whether a secret or a config is of one of p's apps.
func seesFile(p auth.Principal, f workload.File) bool {
	return p.Sees(f.App) || slices.ContainsFunc(f.UsedBy, p.Sees)
}

// mayPush refuses a name that an app out of p's reach runs: its next deploy would get p's image.
func (s *Service) mayPush(ctx context.Context, p auth.Principal, ref workload.ImageRef) error {
	if !p.Confined() {
		return nil
	}
	if err := s.fresh(ctx); err != nil {
		return err
	}
	if p.Limited() && !namedAfterOwnApp(p, ref) {
		return beyond(p, "the name of an image must begin with that of its app, such as %s-web", p.Rights.Apps[0])
	}
	for _, other := range s.AppStatus.Apps() {
		runs := func(a workload.App) bool { return slices.Contains(imagesOf(a), ref.Tagged()) }
		if slices.ContainsFunc(s.inUse(other.Name), runs) && s.mayReach(p, other.Name) != nil {
			return beyond(p, "image %s is another app's", ref.Tagged())
		}
	}
	return nil
}

func namedAfterOwnApp(p auth.Principal, ref workload.ImageRef) bool {
	return slices.ContainsFunc(p.Rights.Apps, func(app string) bool { return ref.Name == app || strings.HasPrefix(ref.Name, app+"-") })
}

// seesImage reports whether one of p's apps has an image, or p may have pushed it.
func seesImage(p auth.Principal, i workload.Image) bool {
	ref, _ := workload.ParseImageRef(i.Ref)
	return !p.Limited() || slices.ContainsFunc(i.UsedBy, p.Sees) || len(i.UsedBy) == 0 && namedAfterOwnApp(p, ref)
}

func imagesOf(a workload.App) (names []string) {
	for _, service := range a.Services {
		if ref, err := workload.ParseImageRef(service.Spec.Image); err == nil && ref.Tag != "" {
			names = append(names, ref.Tagged())
		}
	}
	return names
}
