package api

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
)

// This file prevents operators from gaining root or accessing other users' apps, whether through what they deploy or
// through shared volumes, networks, files and images. Administrators pass all of these checks.

// A user who is limited to some apps gets only a share of the cluster's limits, so that one user cannot exhaust them.
const maxOwnImages = workload.MaxImages / 4

// HostVolumes tracks volumes even after their apps are removed. It is available only on masters.
type HostVolumes interface {
	// HostVolume reports whether a volume with this Podman name was ever created with a driver or options.
	HostVolume(ctx context.Context, name string) (bool, error)
}

func forbidden(p auth.Principal, format string, args ...any) error {
	return Classify(fmt.Errorf("%w: %s may not do this: %s", auth.ErrDenied, p, fmt.Sprintf(format, args...))).
		WithHint("ask an administrator")
}

func withHostAccess(p auth.Principal, app workload.App) error {
	if !p.Confined() {
		return nil
	}
	if what := app.HostAccess(); what != "" {
		return forbidden(p, "in app %s, %s, which grants host access", app.Name, what)
	}
	return nil
}

// usage holds each app's revisions that are desired, running, or would be restored after a failure.
type usage map[string][]workload.App

// inUse returns the usage of all apps.
func (s *Service) inUse() usage {
	numbers := map[string][]int{}
	for _, a := range s.AppStatus.Apps() {
		numbers[a.Name] = []int{a.Revision, a.Running}
	}
	for _, i := range s.Knowledge.Instances("") {
		numbers[i.App] = append(numbers[i.App], i.Revision)
	}
	out := usage{}
	for app, used := range numbers {
		unused := func(a workload.App) bool { return !slices.Contains(used, a.Revision) }
		out[app] = slices.DeleteFunc(s.AppRecords.Revisions(app), unused)
	}
	return out
}

// mayReach checks that p may change or exec into the app in its current state.
//
// A login service receives the cookies of the websites that use it, and decides who enters them. So p must also be able
// to reach the apps of those websites, even if the login service does not exist yet.
func (u usage) mayReach(p auth.Principal, name string) error {
	if err := u.mayReachItself(p, name); err != nil {
		return err
	}
	for _, user := range u.behindLoginOf(name) {
		if u.mayReachItself(p, user) != nil {
			return forbidden(p, "app %s provides the login of an app that is out of this user's reach", name)
		}
	}
	return nil
}

// behindLoginOf returns the other apps whose websites use a login service of the named app, directly or not.
func (u usage) behindLoginOf(name string) []string {
	found := []string{name}
	for i := 0; i < len(found); i++ {
		usesLogin := func(a workload.App) bool { return a.UsesLoginOf(found[i]) }
		for user, revisions := range u {
			if slices.ContainsFunc(revisions, usesLogin) && !slices.Contains(found, user) {
				found = append(found, user)
			}
		}
	}
	return found[1:]
}

func (u usage) mayReachItself(p auth.Principal, name string) error {
	if !p.Sees(name) {
		return forbidden(p, "access is limited to these apps: %s", strings.Join(p.Rights.Apps, ", "))
	}
	for _, app := range u[name] {
		if err := withHostAccess(p, app); err != nil {
			return err
		}
	}
	return nil
}

// outOfReach returns the sorted names of the apps that p may not change or exec into.
func (u usage) outOfReach(p auth.Principal) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(u)), func(name string) bool { return u.mayReach(p, name) == nil })
}

func (s *Service) mayReach(p auth.Principal, name string) error {
	if !p.Confined() {
		return nil
	}
	return s.inUse().mayReach(p, name)
}

// mayEndSource checks that p may make an app stop following its source, and returns a note if it has one. The source's
// secret would no longer be in use, and it is not reserved while a master of release 1.0 remains.
func (s *Service) mayEndSource(ctx context.Context, p auth.Principal, app string) (notes []string, err error) {
	if p.Confined() {
		if err := s.fresh(ctx); err != nil {
			return nil, err
		}
	}
	switch record, _, _ := s.AppRecords.App(app); {
	case record.Source == nil:
		return nil, nil
	case record.Source.Secret != "" && p.Confined():
		return nil, forbidden(p, "app %s is deployed from Git with a secret", app)
	}
	return []string{"after this deploy, app " + app + " no longer follows its Git repository; " +
		"run `piccolo deploy --from` to follow it again"}, nil
}

// mayEnter checks that p may run a command in a container. It also checks the container itself, which may be left over
// from an earlier app with the same name.
func (s *Service) mayEnter(ctx context.Context, p auth.Principal, node string, c workload.Container) error {
	if !p.Confined() {
		return nil
	}
	app := c.Labels[workload.LabelApp]
	cluster := c.Labels[workload.LabelCluster]
	used := s.inUse()
	if len(used[app]) == 0 || cluster != "" && cluster != s.Knowledge.Topology().ID {
		return forbidden(p, "the container does not belong to an app")
	}
	if err := used.mayReach(p, app); err != nil {
		return err
	}
	if c.Labels[workload.LabelHostAccess] != "" {
		return forbidden(p, "container %s has host access", c.Name)
	}
	// A container that format 1 has created lacks that label.
	plan, err := s.Plans.NodePlan(ctx, node)
	if err != nil {
		return Classify(err)
	}
	isThisInstance := func(x workload.PlanChange) bool { return x.Instance == c.Labels[workload.LabelInstance] }
	if slices.ContainsFunc(plan.Stop, isThisInstance) {
		return forbidden(p, "container %s is being stopped", c.Name)
	}
	return nil
}

// mayRun checks that p may make app the desired revision by a deploy, rollback or scale.
func (s *Service) mayRun(ctx context.Context, p auth.Principal, app workload.App) error {
	if !p.Confined() {
		return nil
	}
	if err := s.fresh(ctx); err != nil {
		return err
	}
	used := s.inUse()
	if err := used.mayReach(p, app.Name); err != nil {
		return err
	}
	if err := withHostAccess(p, app); err != nil {
		return err
	}
	now := used[app.Name] // the app may keep what an administrator has granted it
	for _, service := range app.Services {
		sendsSameLogs := func(a workload.App) bool { return a.SendsLogs(service.Logs) }
		if service.Logs.Remote() && !slices.ContainsFunc(now, sendsSameLogs) {
			return forbidden(p, "service %s sends its logs to a custom address", service.Name)
		}
		if err := used.mayUseLogin(p, app.Name, service); err != nil {
			return err
		}
		if key := newHook(now, service); key != "" && !may(p, auth.ContainersExec) {
			return forbidden(p, "service %s has a new %s hook, which requires the right to exec", service.Name, key)
		}
		for _, r := range service.Rules {
			if r.Do == workload.DoExec && !may(p, auth.ContainersExec) && !runsCommand(now, service.Name, r) {
				return forbidden(p, "rule %s of service %s runs a new command in a container, "+
					"which requires the right to exec", r.Name, service.Name)
			}
		}
	}
	if name := newDelivery(app, s.AppRecords.Revisions(app.Name)); name != "" && !may(p, auth.ContainersExec) {
		return forbidden(p, "the deploy changes the files in %s, which requires the right to exec",
			workload.OwnPath(app.Name, name))
	}
	granted := func(a workload.App) bool { return a.Broker != nil && a.Broker.URL == app.Broker.URL }
	if app.Broker != nil && app.Broker.URL != "" && !slices.ContainsFunc(now, granted) {
		return forbidden(p, "x-piccolo.mqtt connects to a custom address")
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
	for _, check := range s.Quotas {
		if err := check(app); err != nil && p.Limited() {
			return forbidden(p, "%s", err)
		}
	}
	if err := used.mayClaim(p, app); err != nil {
		return err
	}
	return s.mayDisplace(p, app, used)
}

// mayUseLogin rejects a login service out of p's reach, unless the website already has it with the same settings.
// Another address would let p send requests to that service and read the answers, another header could reveal the
// users' tokens, and the login service's rules depend on the host name and on the proxies that may state it.
func (u usage) mayUseLogin(p auth.Principal, app string, service workload.Service) error {
	login, has := service.Web.Login(app)
	if !has || login.App == app || u.mayReach(p, login.App) == nil {
		return nil
	}
	want := service.Web
	same := func(s workload.Service) bool {
		return s.Web != nil && s.Web.Host == want.Host && s.Web.TrustedProxies == want.TrustedProxies &&
			s.Web.Access.ForwardAuth == want.Access.ForwardAuth
	}
	if slices.ContainsFunc(u[app], func(a workload.App) bool { return slices.ContainsFunc(a.Services, same) }) {
		return nil
	}
	return forbidden(p, "service %s has a new or changed forward_auth with a service of app %s",
		service.Name, login.App)
}

// newDelivery returns the name of a writable project path that the app has had before, but not with these files, or "".
func newDelivery(app workload.App, revisions []workload.App) string {
	for name, id := range app.Deliveries() {
		var had []string
		for _, r := range revisions {
			if before, ok := r.Deliveries()[name]; ok {
				had = append(had, before)
			}
		}
		if id != "" && len(had) > 0 && !slices.Contains(had, id) {
			return name
		}
	}
	return ""
}

// runsCommand reports whether a service has an exec rule with the same command and user in one of the revisions.
func runsCommand(revisions []workload.App, service string, rule workload.Rule) bool {
	return slices.ContainsFunc(revisions, func(a workload.App) bool {
		s := a.Service(service)
		sameCommand := func(r workload.Rule) bool {
			return slices.Equal(r.Command, rule.Command) && r.User == rule.User
		}
		return s != nil && slices.ContainsFunc(s.Rules, sameCommand)
	})
}

// newHook returns the key of a hook that the service has in none of the revisions, or "".
func newHook(revisions []workload.App, service workload.Service) string {
	for key, hooks := range service.Spec.Hooks() {
		for _, h := range hooks {
			if !slices.ContainsFunc(revisions, func(a workload.App) bool {
				s := a.Service(service.Name)
				return s != nil && slices.ContainsFunc(s.Spec.Hooks()[key], h.SameCommand)
			}) {
				return key
			}
		}
	}
	return ""
}

// mayDisplace rejects reservations that would stop a service of low priority in an app out of p's reach.
func (s *Service) mayDisplace(p auth.Principal, app workload.App, used usage) error {
	low := func(a workload.App) bool {
		return slices.ContainsFunc(a.Services, func(s workload.Service) bool { return s.Priority.Rank() < 0 })
	}
	others := slices.DeleteFunc(used.outOfReach(p), func(name string) bool {
		return !slices.ContainsFunc(used[name], low)
	})
	if len(others) == 0 {
		return nil
	}
	s.trying.Lock()
	defer s.trying.Unlock()
	app, _ = s.AppRecords.Adapt(app)
	tried, _, err := s.AppStatus.TryApp(app, nil)
	if slices.ContainsFunc(tried.Moves, func(m placement.Move) bool { return slices.Contains(others, m.App) }) {
		return forbidden(p, "the reservations of app %s would stop a service of another app", app.Name)
	}
	return classified(err)
}

// mayClaim rejects ports, host names and names on shared networks that belong to apps out of p's reach. Unlike an
// administrator, an operator cannot take them even while that app is stopped. The app may keep what it already has.
func (u usage) mayClaim(p auth.Principal, app workload.App) error {
	now := u[app.Name]
	claims := slices.DeleteFunc(app.NameClaims(), func(c workload.NameClaim) bool {
		return slices.ContainsFunc(now, func(a workload.App) bool { return a.Claims(c) })
	})
	for _, name := range u.outOfReach(p) {
		for _, other := range u[name] {
			conflict := cmp.Or(portsFree(app, now, other), hostsFree(app, now, other), namesFree(app, claims, other))
			if conflict != nil {
				return Conflictf("deploy %s: %w", app.Name, conflict).
					WithHint("choose a different one, or ask an administrator")
			}
		}
	}
	return nil
}

func portsFree(app workload.App, now []workload.App, other workload.App) error {
	held := portsOf(now...)
	theirs := portsOf(other)
	if len(other.Hosts()) > 0 {
		theirs = append(theirs, workload.WebPorts()...)
	}
	for _, port := range portsOf(app) {
		// A port bound to one node is free on the other nodes, and placement reserves it for a stopped instance.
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

// namesFree also rejects a dotted name, which would shadow a domain or a SERVICE.APP name for the other app.
func namesFree(app workload.App, claims []workload.NameClaim, other workload.App) error {
	for _, c := range claims {
		_, domain, dotted := strings.Cut(c.Name, ".")
		switch {
		case !other.UsesNetwork(c.Network):
		case other.Claims(c):
			return fmt.Errorf("the name %s belongs to another app on network %s", c.Name, c.Network)
		case dotted && domain != app.Name:
			return fmt.Errorf("the name %s would shadow a domain or a service for another app on network %s",
				c.Name, c.Network)
		}
	}
	return nil
}

// mayShare rejects images, volumes and networks of other apps. Podman names can collide: "b-c" in app "a" and "c" in
// app "a-b" get the same name.
func (s *Service) mayShare(ctx context.Context, p auth.Principal, app workload.App, used usage) error {
	now := used[app.Name]
	var others []workload.App
	for _, name := range used.outOfReach(p) {
		others = append(others, s.AppRecords.Revisions(name)...)
	}
	for _, service := range app.Services {
		for _, image := range service.Spec.Images() {
			impersonates := func(o workload.Service) bool { // a local image name contains only a prefix of the digest
				return slices.ContainsFunc(o.Spec.Images(), func(other string) bool {
					sameName := imageref.Local(other) == imageref.Local(image)
					return sameName && digestOf(other) != digestOf(image)
				})
			}
			hasImpersonator := func(a workload.App) bool { return slices.ContainsFunc(a.Services, impersonates) }
			if slices.ContainsFunc(others, hasImpersonator) {
				return forbidden(p, "image %s has the same local name as another app's image", image)
			}
		}
	}
	for key, v := range app.Volumes {
		name := workload.VolumeName(app.Name, key, v)
		has := func(a workload.App) bool { return a.HasVolume(name) }
		switch ofHost, err := s.HostVolumes.HostVolume(ctx, name); {
		case err != nil:
			return Classify(err)
		case ofHost:
			return forbidden(p, "volume %s was created with a driver or driver_opts, which still apply", name)
		case slices.ContainsFunc(others, has):
			return forbidden(p, "volume %s is also used by another app", name)
		}
	}
	for key, n := range app.Networks {
		name := workload.NetworkName(app.Name, key, n)
		uses := func(a workload.App) bool { return a.UsesNetwork(name) }
		switch {
		case slices.ContainsFunc(now, func(a workload.App) bool {
			return uses(a) && a.Networks[a.NetworkNamed(name)].Name == n.Name
		}):
		case slices.ContainsFunc(others, uses):
			return forbidden(p, "network %s is also used by another app", name)
		case n.External || n.Name != "": // root may have created it on a node, with any driver
			known := slices.ContainsFunc(slices.Concat(slices.Collect(maps.Values(used))...), uses)
			if !known && (n.External || strings.HasPrefix(n.Name, "piccolo-")) || p.Limited() {
				return forbidden(p, "network %s does not belong to the app", name)
			}
		}
	}
	return nil
}

func digestOf(image string) string {
	_, digest, _ := strings.Cut(image, "@")
	return digest
}

// mayOwnFile checks that p may change a secret or config, or add it to an app.
func (u usage) mayOwnFile(p auth.Principal, kind workload.FileKind, f workload.File) error {
	switch {
	case !p.Sees(f.App):
		return forbidden(p, "%s %s was not deployed with any of these apps: %s",
			kind, f.Name, strings.Join(p.Rights.Apps, ", "))
	case kind == workload.KindSecret && f.App == "" && strings.HasPrefix(f.Name, imageref.RegistrySecret("")):
		return forbidden(p, "secret %s holds registry credentials", f.Name)
	}
	for _, user := range append(slices.Clone(f.UsedBy), f.App) {
		ofPiccolo := user == workload.UsedByAlerts || user == workload.UsedByLogs ||
			user == workload.UsedBySources || user == workload.UsedByACME
		if ofPiccolo || user != "" && u.mayReach(p, user) != nil {
			if !p.Sees(user) {
				user = "another app"
			}
			return forbidden(p, "%s %s is used by %s", kind, f.Name, user)
		}
	}
	if f.Reserved {
		return forbidden(p, "secret %s holds credentials that Piccolo itself has used", f.Name)
	}
	return nil
}

// mayChangeFile is like mayOwnFile but takes a name. app is the app whose Compose file defines the file, if any.
func (s *Service) mayChangeFile(ctx context.Context, p auth.Principal, kind workload.FileKind, name, app string) error {
	if !p.Confined() {
		return nil
	}
	if err := s.fresh(ctx); err != nil {
		return err
	}
	if app != "" { // each version is stored as a separate file
		return s.mayReach(p, app)
	}
	f, _ := s.FileStore.File(kind, name) // a new file has no users
	f.Name = name
	return s.inUse().mayOwnFile(p, kind, f)
}

// mayPush rejects an image name used by an app out of p's reach, because that app's next deploy would run p's image.
func (s *Service) mayPush(ctx context.Context, p auth.Principal, ref imageref.Ref) error {
	if !p.Confined() {
		return nil
	}
	if err := s.fresh(ctx); err != nil {
		return err
	}
	if p.Limited() && !namedAfterOwnApp(p, ref) {
		return forbidden(p, "the image name must start with the app name, such as %s-web", p.Rights.Apps[0])
	}
	used := s.inUse()
	for _, name := range used.outOfReach(p) {
		usesImage := func(a workload.App) bool { return slices.Contains(imagesOf(a), ref.Tagged()) }
		if slices.ContainsFunc(used[name], usesImage) {
			return forbidden(p, "image %s belongs to another app", ref.Tagged())
		}
	}
	pushed := slices.DeleteFunc(s.ImageIndex.Images(), func(i workload.Image) bool { return i.By != p.String() })
	if p.Limited() && len(pushed) >= maxOwnImages {
		return forbidden(p, "this user has reached the limit of %d images; "+
			"ask an administrator to remove unused images", len(pushed))
	}
	return nil
}

func namedAfterOwnApp(p auth.Principal, ref imageref.Ref) bool {
	namedAfter := func(app string) bool { return ref.Name == app || strings.HasPrefix(ref.Name, app+"-") }
	return slices.ContainsFunc(p.Rights.Apps, namedAfter)
}

// seesImage reports whether one of p's apps uses an image, or p could have pushed it.
func seesImage(p auth.Principal, i workload.Image) bool {
	ref, _ := imageref.Parse(i.Ref)
	return !p.Limited() || slices.ContainsFunc(i.UsedBy, p.Sees) || len(i.UsedBy) == 0 && namedAfterOwnApp(p, ref)
}

func imagesOf(a workload.App) (names []string) {
	for _, service := range a.Services {
		for _, image := range service.Spec.Images() {
			if ref, err := imageref.Parse(image); err == nil && ref.Tag != "" {
				names = append(names, ref.Tagged())
			}
		}
	}
	return names
}
