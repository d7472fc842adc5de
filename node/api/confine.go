package api

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// This file keeps an operator from becoming root, and from reaching apps that are not his: by what he deploys, and by
// the volumes, networks, files and images that his apps share with others. For administrators all of it returns nil.

// A user who is limited to apps has a share of the cluster's limits, so that he cannot use them up.
const (
	maxOwnImages   = workload.MaxImages / 4
	maxOwnSilences = alerting.MaxSilences / 4
)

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

// usage has the revisions of each app that are wanted, or run, or would come back after a failure.
type usage map[string][]workload.App

// inUse returns the usage of one app, or of all for "".
func (s *Service) inUse(name string) usage {
	numbers := map[string][]int{}
	for _, a := range s.AppStatus.Apps() {
		if name == "" || a.Name == name {
			numbers[a.Name] = []int{a.Revision, a.Running}
		}
	}
	for _, i := range s.Knowledge.Instances(name) {
		numbers[i.App] = append(numbers[i.App], i.Revision)
	}
	out := usage{}
	for app, used := range numbers {
		out[app] = slices.DeleteFunc(s.AppRecords.Revisions(app), func(a workload.App) bool { return !slices.Contains(used, a.Revision) })
	}
	return out
}

// mayReach refuses an app, as it is now, that p may not change or enter.
func (u usage) mayReach(p auth.Principal, name string) error {
	if !p.Sees(name) {
		return beyond(p, "it concerns an app that is not among %s", strings.Join(p.Rights.Apps, ", "))
	}
	for _, app := range u[name] {
		if err := withHostAccess(p, app); err != nil {
			return err
		}
	}
	return nil
}

// outOfReach returns the names of the apps that p may not change or enter, sorted.
func (u usage) outOfReach(p auth.Principal) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(u)), func(name string) bool { return u.mayReach(p, name) == nil })
}

func (s *Service) mayReach(p auth.Principal, name string) error {
	if !p.Confined() {
		return nil
	}
	return s.inUse(name).mayReach(p, name)
}

// mayEnter refuses a command in a container of a node. The container may be left from an earlier app of the same name,
// so it is judged itself, too.
func (s *Service) mayEnter(ctx context.Context, p auth.Principal, node string, c workload.Container) error {
	if !p.Confined() {
		return nil
	}
	app, cluster := c.Labels[workload.LabelApp], c.Labels[workload.LabelCluster]
	used := s.inUse(app)
	if len(used[app]) == 0 || cluster != "" && cluster != s.Knowledge.Topology().ID {
		return beyond(p, "the container is of no app")
	}
	if err := used.mayReach(p, app); err != nil {
		return err
	}
	if c.Labels[workload.LabelHostAccess] != "" {
		return beyond(p, "container %s reaches into the board", c.Name)
	}
	// Nodes of format 1 set no such label.
	plan, err := s.Plans.NodePlan(ctx, node)
	if err != nil {
		return Classify(err)
	}
	if slices.ContainsFunc(plan.Stop, func(x workload.PlanChange) bool { return x.Instance == c.Labels[workload.LabelInstance] }) {
		return beyond(p, "container %s is being stopped", c.Name)
	}
	return nil
}

// mayRun refuses a revision that p may not make the wanted one, whether by a deploy, a rollback or a scale.
func (s *Service) mayRun(ctx context.Context, p auth.Principal, app workload.App) error {
	if !p.Confined() {
		return nil
	}
	if err := s.fresh(ctx); err != nil {
		return err
	}
	used := s.inUse("")
	if err := used.mayReach(p, app.Name); err != nil {
		return err
	}
	if err := withHostAccess(p, app); err != nil {
		return err
	}
	now := used[app.Name] // what an administrator has given it, it may keep
	for _, service := range app.Services {
		if service.Logs.Remote() && !slices.ContainsFunc(now, func(a workload.App) bool { return a.SendsLogs(service.Logs) }) {
			return beyond(p, "service %s has the boards send logs to an address of its own", service.Name)
		}
	}
	for _, kind := range []workload.FileKind{workload.KindSecret, workload.KindConfig} {
		for _, f := range s.FileStore.Files(kind) {
			uses := func(a workload.App) bool { return len(a.Uses(kind, f.Name)) > 0 }
			if uses(app) && !slices.ContainsFunc(now, uses) {
				if err := used.mayOwnFile(p, kind, f); err != nil {
					return err
				}
			}
		}
	}
	if err := s.mayShare(ctx, p, app, used); err != nil {
		return err
	}
	return used.mayClaim(p, app)
}

// mayClaim refuses the ports, host names and names on shared networks of apps that are out of p's reach. Unlike an
// administrator, an operator does not get them while that app is stopped. What the app has now, it may keep.
func (u usage) mayClaim(p auth.Principal, app workload.App) error {
	now := u[app.Name]
	claims := slices.DeleteFunc(app.NameClaims(), func(c workload.NameClaim) bool {
		return slices.ContainsFunc(now, func(a workload.App) bool { return a.Claims(c) })
	})
	for _, name := range u.outOfReach(p) {
		for _, other := range u[name] {
			if err := cmp.Or(portsFree(app, now, other), hostsFree(app, now, other), namesFree(app, claims, other)); err != nil {
				return Conflictf("deploy %s: %w", app.Name, err).WithHint("use another one, or ask an administrator")
			}
		}
	}
	return nil
}

func portsFree(app workload.App, now []workload.App, other workload.App) error {
	held, theirs := portsOf(now...), portsOf(other)
	if len(other.Hosts()) > 0 {
		theirs = append(theirs, workload.WebPorts()...)
	}
	for _, port := range portsOf(app) {
		// A port of a single board can be used on the others, and placement keeps it for a stopped instance.
		collides := func(o workload.PublishedPort) bool { return port.Meets(o) && (!port.OwnNode || !o.OwnNode) }
		if slices.ContainsFunc(theirs, collides) && !slices.ContainsFunc(held, port.Meets) {
			return fmt.Errorf("%w: %s belongs to another app", topology.ErrPortTaken, port)
		}
	}
	return nil
}

func portsOf(apps ...workload.App) (ports []workload.PublishedPort) {
	for _, a := range apps {
		for _, s := range a.Services {
			ports = append(ports, s.Spec.Ports...)
		}
	}
	return ports
}

func hostsFree(app workload.App, now []workload.App, other workload.App) error {
	for _, host := range app.Hosts() {
		has := func(a workload.App) bool { return slices.Contains(a.Hosts(), host) }
		if slices.ContainsFunc(now, has) {
			continue
		}
		if has(other) {
			return fmt.Errorf("%w: %s belongs to another app", topology.ErrHostTaken, host)
		}
		for _, port := range workload.WebPorts() {
			if slices.ContainsFunc(portsOf(other), port.Meets) {
				return fmt.Errorf("%w: %s needs %s, which belongs to another app", topology.ErrPortTaken, host, port)
			}
		}
	}
	return nil
}

// namesFree also refuses a name with a dot, which would hide a domain or a SERVICE.APP from the other app.
func namesFree(app workload.App, claims []workload.NameClaim, other workload.App) error {
	for _, c := range claims {
		_, domain, dotted := strings.Cut(c.Name, ".")
		switch {
		case !other.UsesNetwork(c.Network):
		case other.Claims(c):
			return fmt.Errorf("the name %s belongs to another app on network %s", c.Name, c.Network)
		case dotted && domain != app.Name:
			return fmt.Errorf("the name %s would hide a domain or a service from another app on network %s", c.Name, c.Network)
		}
	}
	return nil
}

// mayShare refuses images, volumes and networks of other apps. Their names on the boards can be equal by chance: app a with b-c, and a-b with c.
func (s *Service) mayShare(ctx context.Context, p auth.Principal, app workload.App, used usage) error {
	now := used[app.Name]
	var others []workload.App
	for _, name := range used.outOfReach(p) {
		others = append(others, s.AppRecords.Revisions(name)...)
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
		case slices.ContainsFunc(now, func(a workload.App) bool { return uses(a) && a.Networks[a.NetworkNamed(name)].Name == n.Name }):
		case slices.ContainsFunc(others, uses):
			return beyond(p, "network %s is another app's, too", name)
		case n.External || n.Name != "": // it may be one that root has made on a board, with any driver
			known := slices.ContainsFunc(slices.Concat(slices.Collect(maps.Values(used))...), uses)
			if !known && (n.External || strings.HasPrefix(n.Name, "piccolo-")) || p.Limited() {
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
func (u usage) mayOwnFile(p auth.Principal, kind workload.FileKind, f workload.File) error {
	switch {
	case !p.Sees(f.App):
		return beyond(p, "%s %s has not come with the files of %s", kind, f.Name, strings.Join(p.Rights.Apps, ", "))
	case kind == workload.KindSecret && f.App == "" && strings.HasPrefix(f.Name, workload.RegistrySecret("")):
		return beyond(p, "secret %s is a registry's login", f.Name)
	}
	for _, user := range append(slices.Clone(f.UsedBy), f.App) {
		if user == workload.UsedByAlerts || user == workload.UsedByLogs || user != "" && u.mayReach(p, user) != nil {
			if !p.Sees(user) {
				user = "another app"
			}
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
	return s.inUse("").mayOwnFile(p, kind, f)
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
	used := s.inUse("")
	for _, name := range used.outOfReach(p) {
		if slices.ContainsFunc(used[name], func(a workload.App) bool { return slices.Contains(imagesOf(a), ref.Tagged()) }) {
			return beyond(p, "image %s is another app's", ref.Tagged())
		}
	}
	pushed := slices.DeleteFunc(s.ImageIndex.Images(), func(i workload.Image) bool { return i.By != p.String() })
	if p.Limited() && len(pushed) >= maxOwnImages {
		return beyond(p, "the cluster has %d images from this user, which is the limit; `piccolo image prune` removes the unused ones", len(pushed))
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
