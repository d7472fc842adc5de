package loss

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

const (
	// safeMasters is the least number of masters that keep their quorum without one of them.
	safeMasters = 3
	// leastReservation is the smallest amount of memory that a remedy suggests, in bytes.
	leastReservation = 16 << 20
)

// plainWord matches text that needs no quotes in a shell.
var plainWord = lean.Regexp(`^[A-Za-z0-9][A-Za-z0-9._/-]*$`)

// Why returns the reason with its marks.
func (w Weakness) Why() workload.Text { return workload.Text{Plain: w.Reason, Marks: w.Marks} }

func (w *Weakness) setWhy(t workload.Text) {
	w.Reason = t.Plain
	w.Marks = t.Marks
}

func run(command string) Remedy { return Remedy{Text: "run `" + command + "`", Command: command} }

func set(line, service string) Remedy {
	return Remedy{Text: "set `" + line + "` on service " + service, Compose: line}
}

// combine returns the first weakness with the remedies of all, since removing only some would change nothing.
func combine(all []Weakness) (first Weakness) {
	var texts, commands []string
	for _, w := range all {
		if w.Cause == "" || slices.Contains(texts, w.Remedy.Text) {
			continue
		}
		first = cmp.Or(first, w)
		if first.Remedy.Compose == "" {
			first.Remedy.Compose = w.Remedy.Compose
			first.Remedy.TopLevel = w.Remedy.TopLevel
		}
		texts = append(texts, w.Remedy.Text)
		if w.Remedy.Command != "" {
			commands = append(commands, w.Remedy.Command)
		}
	}
	first.Remedy.Text = strings.Join(texts, ", and ")
	first.Remedy.Command = strings.Join(commands, " && ")
	return first
}

// obstacles returns what keeps a service without a ready replica from moving. The quorum comes last, so the cause
// NoQuorum means that nothing else is in the way.
func (s *scenario) obstacles(o placement.Outcome) []Weakness {
	if len(s.Boards) == 1 { // no line of Compose helps
		return []Weakness{s.noQuorum("there is no other node")}
	}
	all := []Weakness{s.contested(slices.Concat(o.Before, o.After))}
	if len(o.After) == 0 {
		ties := s.ties(o)
		all = append(all, ties...)
		if len(ties) == 0 || len(o.Eligible) == 0 && o.Service.Placement.Node == "" {
			all = append(all, s.unplaced(o))
		}
	}
	if !s.quorum {
		all = append(all, s.noQuorum(s.quorumReason()))
	}
	return all
}

// dataOf returns the data that a service mounts.
func (s *scenario) dataOf(o placement.Outcome) (list []located) {
	for _, d := range s.data[o.App.Name] {
		if slices.Contains(d.Services, o.Service.Name) {
			list = append(list, d)
		}
	}
	return list
}

// ties returns what binds a service to the lost nodes.
func (s *scenario) ties(o placement.Outcome) (all []Weakness) {
	for _, d := range s.dataOf(o) {
		follows := d.disk != nil && s.successor(d.disk) != ""
		if slices.ContainsFunc(d.nodes, s.loses) && !follows && !d.floating() {
			all = append(all, s.uncopied(d))
		}
	}
	name := o.Service.Name
	pin := o.Service.Placement.Node
	pinned := pin != "" && slices.ContainsFunc(o.Before, s.loses)
	// Copies also remove a pin that only records where the service's directories are.
	pinnedForData := len(all) > 0 && placement.PinnedForData(*o.Service)
	switch {
	case pinned && !pinnedForData:
		all = append(all, Weakness{Cause: Pinned, Reason: "it is pinned to " + pin, Remedy: unpin(o)})
	case len(all) > 0:
	case o.Path != "":
		all = append(all, Weakness{
			Cause:  NoCopy,
			Reason: "it uses the files in " + o.Path,
			Remedy: Remedy{Text: "replace " + o.Path + " in service " + name + " with a named volume that has copies"},
		})
	case o.Beside != "":
		all = append(all, dependsOn(o.Beside, "it must run on the same node as "+o.Beside))
	}
	return all
}

// unpin returns the remedy for a pin. A deploy adds one by itself for a host path or a node's address.
func unpin(o placement.Outcome) Remedy {
	remove := func(what string) Remedy {
		return Remedy{Text: "remove " + what + " from service " + o.Service.Name}
	}
	for _, m := range o.Service.Spec.Mounts {
		if path := m.HostPath(o.App.Volumes); path != "" {
			return remove("the host path " + path + " and any `x-piccolo.pin`")
		}
	}
	for _, port := range o.Service.Spec.Ports {
		if port.HostIP != "" && port.HostIP != "0.0.0.0" {
			return remove("the address " + port.HostIP + " and any `x-piccolo.pin`")
		}
	}
	return remove("`x-piccolo.pin`")
}

func dependsOn(service, reason string) Weakness {
	return Weakness{Cause: Dependency, Reason: reason, Remedy: Remedy{Text: "apply the remedy for service " + service}}
}

// uncopied returns the weakness of data that has no current copy on a remaining node.
func (s *scenario) uncopied(d located) Weakness {
	if d.target != "" {
		reason := "the anonymous volume at " + d.target + " has no copy"
		return Weakness{Cause: NoCopy, Reason: reason, Remedy: protectOrDispose(d)}
	}
	if d.disk == nil || !d.disk.Mirrored {
		return Weakness{Cause: NoCopy, Reason: "volume " + d.Name + " has no copy", Remedy: s.protect(d)}
	}
	w := Weakness{Cause: CopyBehind, Reason: "volume " + d.Name + " has no current copy"}
	ref := d.App + "/" + d.Name
	absent := without(append([]string{d.disk.Writer}, d.disk.Copies...), slices.Concat(s.lost, s.remaining))
	switch {
	case len(absent) > 0:
		w.Remedy.Text = "bring " + s.list(absent) + " back"
	case len(d.disk.Copies) > 0 && len(without(d.disk.Copies, s.lost)) == 0:
		w.Cause = NoCopy
		w.Reason = "all copies of volume " + d.Name + " are at this site"
		w.Remedy.Text = "move it to another site with `piccolo volume move " + ref + " NODE`, or back it up there"
	default:
		w.Remedy.Text = "wait for the copy, whose progress `piccolo volume show " + ref + "` shows"
	}
	return w
}

// protectOrDispose returns the remedy for the anonymous volumes of a service. Only the user knows which half applies.
func protectOrDispose(d located) Remedy {
	service := d.app.Service(d.Services[0])
	targets := slices.Compact(slices.Sorted(slices.Values(slices.Concat(service.Disposable, d.targets))))
	remedy := set(workload.DisposableLine(targets...), service.Name)
	remedy.Text = "mount a named volume with copies there, which gets the files; or, for a cache, " + remedy.Text
	return remedy
}

// protect returns the change that keeps data without copies: copies if a deploy would accept them, or else a backup.
func (s *scenario) protect(d located) Remedy {
	if d.app == nil {
		return Remedy{Text: "save it with `piccolo volume export`"}
	}
	service := d.app.Service(d.Services[0])
	if service.Mode == workload.ModeGlobal || service.Replicas > 1 {
		return Remedy{
			Text: "keep it on a file server, because the data of several instances can have no copies or backups",
		}
	}
	mirrored := *d.app
	mirrored.Protections = map[string]workload.Protection{d.Source(): {Copies: new(1)}}
	if len(s.remaining) > 0 && len(mirrored.ProtectionProblems()) == 0 {
		if d.disk != nil {
			return Remedy{Text: "change `copies: 0` to `copies: 1` for " + d.Name}
		}
		if d.Path != "" && !workload.PathWithin(d.Path, workload.AppsDir) { // a service's line covers only the project
			line := fmt.Sprintf("x-piccolo: {paths: {%q: {copies: 1}}}", d.Path)
			return Remedy{Text: "set `" + line + "` at the top level of app " + d.App, Compose: line, TopLevel: true}
		}
		return set("x-piccolo: {copies: 1}", service.Name)
	}
	if d.Protection.Backup.To != "" {
		return Remedy{Text: "keep it on a file server"}
	}
	var targets []string
	for target := range s.BackupTargets {
		if s.outlasts(target) {
			targets = append(targets, target)
		}
	}
	if len(targets) == 0 {
		return Remedy{
			Text: "add a target with `piccolo backup target add`, and name it in the volume's `x-piccolo.backup`",
		}
	}
	return set("x-piccolo: {backup: "+slices.Min(targets)+"}", service.Name)
}

// unplaced returns why no remaining node runs a service that is free to move.
func (s *scenario) unplaced(o placement.Outcome) Weakness {
	isLocal := o.Service.Spec.PullPolicy == workload.PullNever || strings.HasPrefix(o.Image, "localhost/")
	if o.Image != "" && !isLocal { // see Cluster.MissingImages
		reason := "no node that could run it has the image " + imageref.DisplayName(o.Image) +
			", and a pull may need the DNS server that is lost"
		advice := "wait for the other nodes to pull the image, or read why they cannot in `journalctl -u piccolo`"
		return Weakness{Cause: NoImage, Reason: reason, Remedy: Remedy{Text: advice}}
	}
	if o.Image != "" {
		remedy := run("piccolo image push " + o.Image)
		holder := s.board(o.Before[0]).Node
		remedy.Text += " on " + holder.Name
		if holder.Role != topology.RoleMaster {
			remedy.Text += " after `piccolo login` to a master"
		}
		remedy.Text += ", then deploy again"
		return Weakness{Cause: NoImage, Reason: "no node that could run it has the image " + o.Image, Remedy: remedy}
	}
	if o.Displaced {
		return Weakness{Cause: NoRoom, Reason: "a service with a higher priority takes its room", Remedy: makeRoom(o)}
	}
	w := Weakness{Cause: NoNode}
	w.setWhy(cmp.Or(o.Why, workload.Say("no other node can run it")))
	if o.Why.Code == workload.ReasonNoRoom {
		w.Cause = NoRoom
		w.Remedy = makeRoom(o)
	} else {
		w.Remedy = s.provideNode(o)
	}
	return w
}

// makeRoom returns the remedy for a service whose reservations fit nowhere.
func makeRoom(o placement.Outcome) Remedy {
	want := o.Service.Spec.Reservations
	cpus := math.Floor(o.Room.CPU*100) / 100
	lacksMemory := want.Memory > o.Room.Memory
	lacksCPU := want.CPU > o.Room.CPU
	if lacksMemory && o.Room.Memory < leastReservation || lacksCPU && cpus <= 0 {
		return Remedy{Text: "add a node, or remove the reservations of service " + o.Service.Name}
	}
	var amounts []string
	if want.Memory > 0 {
		amounts = append(amounts, fmt.Sprintf("memory: %dM", min(want.Memory, o.Room.Memory)>>20))
	}
	if want.CPU > 0 {
		amounts = append(amounts, fmt.Sprintf("cpus: '%g'", min(want.CPU, cpus)))
	}
	remedy := set("deploy: {resources: {reservations: {"+strings.Join(amounts, ", ")+"}}}", o.Service.Name)
	remedy.Text = "add a node, or " + remedy.Text + " if that is enough"
	return remedy
}

// provideNode returns the smallest change after which another node may run a service.
func (s *scenario) provideNode(o placement.Outcome) Remedy {
	var back, label, relax, attach Remedy
	for _, b := range s.Boards {
		if !s.mayReceive(o, b.Node.ID) {
			continue
		}
		unconstrained := *o.Service
		unconstrained.Placement.Constraints = nil
		deviceless := *o.Service
		deviceless.Spec.Devices = nil
		deviceless.Spec.CDI = nil
		suited := b.Unsuited(o.Service) == ""
		ready := !b.Lost && b.Node.Status == topology.StatusReady
		switch name := b.Node.Name; {
		case suited && !b.Lost && b.Node.Status == topology.StatusMaintenance:
			return run("piccolo node resume " + name)
		case suited && !ready:
			back = Remedy{Text: "make " + name + " Ready again"}
		case suited, !ready:
		case b.Unsuited(&unconstrained) == "":
			if remedy := meetConstraints(o.Service, b.Node); remedy.Command != "" {
				label = cmp.Or(label, remedy)
			} else {
				relax = cmp.Or(relax, remedy)
			}
		case b.Unsuited(&deviceless) == "":
			attach = Remedy{Text: "attach the same devices to " + name}
		}
	}
	return cmp.Or(back, label, relax, attach, Remedy{Text: "add a node that can run service " + o.Service.Name})
}

// mayReceive reports whether a node outlasts the loss, and is the one that takes over the service's disk if there is
// one.
func (s *scenario) mayReceive(o placement.Outcome, node string) bool {
	for _, d := range s.dataOf(o) {
		if d.disk != nil && s.successor(d.disk) != "" {
			return node == s.successor(d.disk)
		}
	}
	return !s.loses(node)
}

// meetConstraints returns the change after which a node meets a service's constraints.
func meetConstraints(service *workload.Service, n topology.Node) Remedy {
	var unmet, labels []string
	for _, c := range service.Placement.Constraints {
		if placement.Permits(workload.Placement{Constraints: []workload.Constraint{c}}, n) {
			continue
		}
		if c.Key == "node.platform.arch" { // a deploy adds it for an image that does not fit all nodes
			return Remedy{
				Text: "give service " + service.Name + " an image for " + n.Platform.Arch +
					", and allow that architecture",
			}
		}
		unmet = append(unmet, "`"+c.String()+"`")
		// Changing a label could move other services away. The text comes from a user, and must be safe in a shell.
		key, isLabel := strings.CutPrefix(c.Key, "node.labels.")
		if isLabel && !c.Not && n.Labels[key] == "" && plainWord.MatchString(key+c.Value) {
			labels = append(labels, key+"="+c.Value)
		}
	}
	if len(labels) == len(unmet) {
		return run("piccolo node label " + n.Name + " " + strings.Join(labels, " "))
	}
	return Remedy{Text: "remove the constraint " + strings.Join(unmet, " and ") + " from service " + service.Name}
}

// contested returns a weakness if one of the nodes does not apply the masters' plans.
func (s *scenario) contested(nodes []string) Weakness {
	for _, id := range nodes {
		if n := &s.board(id).Node; n.Contested {
			return Weakness{
				Cause:  Contested,
				Reason: n.Name + " keeps a plan that the masters have lost",
				Remedy: Remedy{Text: "choose a plan with `piccolo node plan --all`"},
			}
		}
	}
	return Weakness{}
}

func (s *scenario) quorumReason() string {
	return "the masters have no quorum without " + s.list(s.lost)
}

func (s *scenario) noQuorum(reason string) Weakness {
	return Weakness{Cause: NoQuorum, Reason: reason, Remedy: s.quorumRemedy}
}

// keepQuorum returns the change after which the masters keep their quorum.
func (s *scenario) keepQuorum() Remedy {
	var masters, absent, subs []string
	for _, b := range s.Boards {
		switch id := b.Node.ID; {
		case b.Node.Role == topology.RoleMaster && b.Lost:
			absent = append(absent, id)
		case b.Node.Role == topology.RoleMaster:
			masters = append(masters, id)
		case !b.Lost && !s.loses(id):
			subs = append(subs, id)
		}
	}
	// Masters belong at one site, because every change waits for the links between them.
	site := s.board(s.lost[0]).Node.Site()
	near := slices.DeleteFunc(slices.Clone(subs), func(id string) bool { return s.board(id).Node.Site() != site })
	missing := safeMasters - len(masters)
	switch {
	case len(within(masters, s.lost)) > 1:
		return Remedy{Text: "keep fewer than half of the masters at this site"}
	case len(absent) > 0:
		return Remedy{Text: "bring " + s.list(absent) + " back"}
	case missing <= 0:
		return Remedy{Text: "wait until the new masters have joined"}
	case len(subs) < missing:
		return Remedy{Text: "add nodes, and make three of them masters with `piccolo node promote`"}
	}
	var commands []string
	for _, name := range slices.Concat(s.names(near), s.names(without(subs, near)))[:missing] {
		commands = append(commands, "piccolo node promote "+name)
	}
	return run(strings.Join(commands, " && "))
}
