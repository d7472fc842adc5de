package inventory

import (
	"fmt"
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/topology"
)

// Edit is the change from an app's revision to the next.
type Edit struct {
	// Before is zero for a new app.
	Before, After workload.App
	// Forbids returns why a service's placement rules exclude a node, or "". The text follows the node's name.
	Forbids func(*workload.Service, *topology.Node) string
}

// AnyVolume stands for an anonymous volume in a hint. Only its node knows its name.
const AnyVolume = "APP/VOLUME"

// Parting is a way in which an edit would part a service from its data.
type Parting struct {
	// Piece is the data, and Version the version that the service would lose.
	Piece   Piece
	Version Version
	// Problem and Hint are for the user.
	Problem, Hint string
	// Replacement, if set, is mounted instead. The edit is harmless if ReplacementNode already has files of it.
	Replacement     *workload.Data
	ReplacementNode string
	// EvenIfBlank means that the edit is harmful although the version has no files yet.
	EvenIfBlank bool
}

// Check returns the ways in which an edit would part services from their data.
func (c *Cluster) Check(e Edit) []Parting {
	k := &checker{Cluster: c, Edit: e, had: e.Before.Data(), has: e.After.Data()}
	for n := range e.After.Services {
		s := &e.After.Services[n]
		was := k.predecessor(s)
		pieces := k.piecesOf(s, was)
		for _, p := range pieces {
			k.checkPlacement(s, was, p)
			k.checkScale(s, was, p)
		}
		k.checkTogether(s, was, pieces)
		if was != nil {
			k.checkMounts(s, was)
			k.checkAnonymous(s, was)
		}
	}
	return k.partings
}

// checker holds the state of one call to Check. In its methods, s is a service after the edit, and was is the same
// service before it, or nil.
type checker struct {
	*Cluster
	Edit
	// had and has are the data before and after the edit.
	had, has []workload.Data
	partings []Parting
}

// predecessor returns the service that s continues, or nil. After a rename, that is a removed service with the same
// data or image.
func (k *checker) predecessor(s *workload.Service) *workload.Service {
	if same := k.Before.Service(s.Name); same != nil {
		return same
	}
	image, _ := imageref.Parse(s.Spec.Image) // it has been validated
	written := s.Spec.Writes(k.After.Name, k.After.Volumes)
	var sameImage *workload.Service
	for n := range k.Before.Services {
		was := &k.Before.Services[n]
		if k.After.Service(was.Name) != nil {
			continue
		}
		if was.Spec.Writes(k.Before.Name, k.Before.Volumes).Overlaps(written) {
			return was
		}
		if own, _ := imageref.Parse(was.Spec.Image); own.Name == image.Name && sameImage == nil {
			sameImage = was
		}
	}
	return sameImage
}

// piecesOf returns the pieces that s needs on its node.
func (k *checker) piecesOf(s, was *workload.Service) (pieces []Piece) {
	for _, d := range k.has {
		if !slices.Contains(d.Services, s.Name) {
			continue
		}
		if p := k.Piece(&k.After, d); p.Kind != Floating {
			pieces = append(pieces, p)
		}
	}
	for _, p := range k.anonymousOf(was) {
		_, replaced := s.Spec.MountAt(p.Target)
		if !replaced && !slices.Contains(s.Disposable, p.Target) {
			pieces = append(pieces, p)
		}
	}
	return pieces
}

// anonymousOf returns the anonymous volumes that hold data of a service before the edit. The service may be nil.
func (k *checker) anonymousOf(was *workload.Service) []Piece {
	if was == nil {
		return nil
	}
	return slices.DeleteFunc(k.Anonymous(k.Before.Name, was), func(p Piece) bool {
		_, replaced := was.Spec.MountAt(p.Target)
		return replaced
	})
}

// filled returns the live versions on members that have, or may have, files.
func filled(p Piece) []Version {
	return slices.DeleteFunc(p.Current(), func(v Version) bool { return v.unconfirmed })
}

// versionsOf returns the filled versions that a service uses.
func (k *checker) versionsOf(was *workload.Service, p Piece) []Version {
	return slices.DeleteFunc(filled(p), func(v Version) bool { return was == nil || !v.usedBy(k.Before.Name, was.Name) })
}

// staysInUse reports whether a service that uses the version still mounts the piece after the edit.
func staysInUse(p Piece, v Version) bool {
	return slices.ContainsFunc(p.Services, func(service string) bool { return v.usedBy(p.App, service) })
}

// share returns the source of the file server on which a version is, or "".
func (k *checker) share(p Piece, node string) string {
	if p.Path == "" {
		return ""
	}
	return k.node(node).Shares.Locate(p.Path)
}

// reaches reports whether a service may run on a node that has the files of a version.
func (k *checker) reaches(s *workload.Service, p Piece, v Version) bool {
	share := k.share(p, v.Node)
	return slices.ContainsFunc(k.Nodes, func(n Node) bool {
		hasFiles := n.ID == v.Node || share != "" && k.share(p, n.ID) == share
		return hasFiles && k.Forbids(s, n.Node) == ""
	})
}

// checkPlacement finds placement rules that newly exclude the node of a piece.
func (k *checker) checkPlacement(s, was *workload.Service, p Piece) {
	protected := p.Protection.Copies != nil
	mayLeavePath := p.Disposable && p.Path != "" && !p.Located && s.Placement.Node != ""
	if s.Mode == workload.ModeGlobal || mayLeavePath || protected && was == nil {
		return
	}
	// The scheduler lets a service follow a Location despite its pin, which is often only where it was first deployed.
	rules := *s
	var formerRules workload.Service
	if was != nil {
		formerRules = *was
	}
	hasNewPin := was != nil && was.Placement.Node != s.Placement.Node
	if p.Located && !hasNewPin {
		rules.Placement.Node = ""
		formerRules.Placement.Node = ""
	}

	needed := k.versionsOf(was, p)
	if p.Volume != "" && was != nil { // the scheduler keeps a slot with a volume that it has only planned, too
		needed = slices.DeleteFunc(p.Current(), func(v Version) bool { return !v.usedBy(k.Before.Name, was.Name) })
	}
	if len(needed) == 0 { // any version will do
		needed = filled(p)
		reached := func(v Version) bool { return k.reaches(&rules, p, v) }
		ofAnotherService := func(v Version) bool { return p.Path != "" && staysInUse(p, v) }
		if slices.ContainsFunc(needed, reached) || slices.ContainsFunc(needed, ofAnotherService) {
			return
		}
	}
	for _, v := range needed {
		why := k.Forbids(&rules, k.node(v.Node).Node)
		acceptedBefore := was != nil && k.Forbids(&formerRules, k.node(v.Node).Node) == why
		if k.reaches(&rules, p, v) || acceptedBefore {
			continue
		}
		k.add(Parting{
			Piece: p, Version: v, EvenIfBlank: p.Path == "" && p.Target == "" || p.Located,
			Problem: fmt.Sprintf("%s cannot move: %s is on %s, which %s", s.Name, p.subject(), v.Place, why),
			Hint:    k.moveHint(p, v),
		})
	}
}

// moveHint says how to bring a piece to the node that an edit asks for.
func (k *checker) moveHint(p Piece, v Version) string {
	name := p.Ref()
	if p.Target != "" {
		name = AnyVolume
	}
	isMounted := slices.ContainsFunc(k.had, func(d workload.Data) bool { return d.Key == p.Key })
	switch {
	case v.Lost:
		return "bring " + v.Place + " back, or see `piccolo volume show " + name + "` for other versions of the data"
	case !isMounted && p.Target == "":
		return "deploy it on " + v.Place + " first, and then run `piccolo volume move " + name + " NODE`"
	case v.unconfirmed:
		return "first run `piccolo volume move " + name + " NODE --no-copy`, while the service is allowed on both nodes"
	}
	return "first run `piccolo volume move " + name + " NODE`, while the service is allowed on both nodes"
}

// checkScale finds a piece that only one of a service's new instances would have.
func (k *checker) checkScale(s, was *workload.Service, p Piece) {
	scalesOut := hasSeveralInstances(s) && (was == nil || !hasSeveralInstances(was))
	versions := p.Where(func(v Version) bool { return v.Source != Old && !v.Removed && !v.unconfirmed })
	if !scalesOut || p.Kind == Foreign || len(versions) != 1 {
		return
	}
	v := versions[0]
	mount := k.mountOf(s, p)
	isGivenUp := slices.Contains(s.Disposable, mount.Target) && !p.Located
	if isGivenUp || k.share(p, v.Node) != "" {
		return
	}

	allOnItsNode := p.Located && s.Mode != workload.ModeGlobal || !slices.ContainsFunc(k.Nodes, func(n Node) bool {
		return n.ID != v.Node && k.Forbids(s, n.Node) == ""
	})
	wasOnlyWriter := !mount.ReadOnly && was != nil && v.usedBy(k.Before.Name, was.Name)
	joinsAnotherService := was == nil && p.Path != "" && staysInUse(p, v)
	sharesFiles := allOnItsNode && p.Target == ""
	effect := "would start without it"
	switch {
	case sharesFiles && wasOnlyWriter:
		effect = "would write to the same files"
	case sharesFiles, joinsAnotherService:
		return
	}
	hint := "run one instance, or set `" + disposable(s, mount.Target) + "` on the service to accept that"
	if l, _ := k.Location(p.Key); l.OnDisk || p.Located && len(p.Services) > 1 {
		hint = "run one instance, or give the service a volume with another name"
	}
	k.add(Parting{
		Piece: p, Version: v, EvenIfBlank: p.Located, Hint: hint,
		Problem: fmt.Sprintf("%s cannot run several instances: %s is on %s, and the others %s",
			s.Name, p.subject(), v.Place, effect),
	})
}

// mountOf returns the mount by which a service has a piece.
func (k *checker) mountOf(s *workload.Service, p Piece) workload.Mount {
	for _, m := range s.Spec.Mounts {
		if p.Target == "" && m.Source == p.Source() {
			return m
		}
	}
	return workload.Mount{Target: p.Target}
}

// checkTogether finds a piece that a service newly mounts, although its other data is on another node.
func (k *checker) checkTogether(s, was *workload.Service, pieces []Piece) {
	var own, added []Piece
	for _, p := range pieces {
		versions := filled(p)
		movesByItself := p.Protection.Copies != nil
		if p.Kind != Single || movesByItself || len(versions) != 1 || k.share(p, versions[0].Node) != "" {
			continue
		}
		mayRunApart := p.Path != "" && s.Placement.Node != "" && staysInUse(p, versions[0])
		if len(k.versionsOf(was, p)) > 0 || k.mountedBefore(was, p) {
			own = append(own, p)
		} else if !mayRunApart {
			added = append(added, p)
		}
	}
	if k.Before.Name == "" || len(added) == 0 { // the data of a removed app can be moved only after its deploy
		return
	}
	first := slices.Concat(own, added)[0]
	with := filled(first)[0]
	for _, p := range added {
		if v := filled(p)[0]; v.Node != with.Node {
			k.add(Parting{
				Piece: p, Version: v, EvenIfBlank: true,
				Problem: fmt.Sprintf("%s cannot have all its data: %s is on %s, but %s is on %s",
					s.Name, p.subject(), v.Place, first.subject(), with.Place),
				Hint: fmt.Sprintf("run `piccolo volume move %s %s` first", p.Ref(), with.Place),
			})
		}
	}
}

func (k *checker) mountedBefore(was *workload.Service, p Piece) bool {
	return was != nil && slices.ContainsFunc(k.had, func(d workload.Data) bool {
		return d.Key == p.Key && slices.Contains(d.Services, was.Name)
	})
}

// checkMounts finds data in whose place a service gets something else that has no files.
func (k *checker) checkMounts(s, was *workload.Service) {
	for _, now := range s.Spec.Only(0).Mounts {
		isAnonymous := now.Type == workload.MountVolume && now.Source+now.Scratch == ""
		if !now.HoldsData() && !isAnonymous || slices.Contains(s.Disposable, now.Target) {
			continue
		}
		old, mounted := was.Spec.MountAt(now.Target)
		if !mounted || old.ReadOnly || !old.HoldsData() {
			continue
		}
		key := old.DataKey(k.Before.Name, k.Before.Volumes)
		at := slices.IndexFunc(k.had, func(d workload.Data) bool { return d.Key == key })
		stillMounted := slices.ContainsFunc(k.has, func(d workload.Data) bool {
			return d.Key == key && slices.Contains(d.Services, s.Name)
		})
		if at < 0 || stillMounted {
			continue
		}
		p := k.Piece(&k.Before, k.had[at])
		hint := "mount " + p.Path + " again, or copy its files to the new place first"
		if p.Volume != "" {
			hint = "to keep it, give the new volume `name: " + p.Volume + "`"
		}
		k.addReplacement(s, p, now, hint)
	}
}

// addReplacement adds a parting, unless the mount that takes the place of a piece has data of its own.
func (k *checker) addReplacement(s *workload.Service, p Piece, now workload.Mount, keepHint string) {
	versions := filled(p)
	if p.Kind == Floating || len(versions) == 0 {
		return
	}
	parting := Parting{
		Piece: p, Version: versions[0],
		Problem: fmt.Sprintf("%s would start empty at %s: %s is on %s, and is no longer mounted",
			s.Name, now.Target, p.subject(), versions[0].Place),
		Hint: keepHint + "; to start empty, set `" + disposable(s, now.Target) + "` on the service",
	}
	for n, d := range k.has {
		if d.Source() != now.Source {
			continue
		}
		next := k.Piece(&k.After, d)
		existing := filled(next)
		if next.Kind == Foreign || len(existing) > 0 && (d.Protection.Copies != nil || staysInUse(next, existing[0])) {
			return
		}
		parting.Replacement = &k.has[n]
		parting.ReplacementNode = slices.Concat(existing, versions)[0].Node
	}
	k.add(parting)
}

// checkAnonymous finds anonymous volumes that a service would lose. Such a volume belongs to the service's instance, so
// neither another name nor a later instance gets it.
func (k *checker) checkAnonymous(s, was *workload.Service) {
	for _, p := range k.anonymousOf(was) {
		versions := filled(p)
		if len(versions) == 0 || slices.Contains(s.Disposable, p.Target) {
			continue
		}
		now, replaced := s.Spec.MountAt(p.Target)
		isCopied := k.After.ProtectsPath(s.Name, p.Target) || k.After.Volumes[now.Source].Adopted
		hint := ""
		switch {
		case s.Name != was.Name:
			hint = "keep the name " + was.Name
		case s.Mode != workload.ModeGlobal && s.Replicas == 0 && !s.ScaledByRules():
			hint = "run `piccolo app stop " + p.Ref() + "` instead"
		case replaced && now.HoldsData() && !isCopied:
			k.addReplacement(s, p, now, "to keep it, run `piccolo volume export "+AnyVolume+" FILE` now, "+
				"and `piccolo volume import` after an empty start")
			continue
		default:
			continue
		}
		k.add(Parting{
			Piece: p, Version: versions[0],
			Problem: fmt.Sprintf("%s has data in its anonymous volume at %s, and would start again without it",
				was.Name, p.Target),
			Hint: hint + ", or give up those files with `" + disposable(s, p.Target) + "`",
		})
	}
}

func (k *checker) add(p Parting) { k.partings = append(k.partings, p) }

// subject names a piece in a sentence about its service.
func (p Piece) subject() string {
	if p.Target != "" {
		return "its anonymous volume at " + p.Target
	}
	return "its volume " + p.Ref()
}

// disposable returns the line that adds a path to those that a service may start without.
func disposable(s *workload.Service, target string) string {
	return workload.DisposableLine(append(slices.Clone(s.Disposable), target)...)
}
