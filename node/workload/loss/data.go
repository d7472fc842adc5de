package loss

import (
	"cmp"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/inventory"
	"piccolo.io/piccolo/topology/lean"
)

// located is data together with where it is.
type located struct {
	workload.Data
	// app is nil for a protected volume that no app mounts.
	app *workload.App
	// nodes holds the IDs of the nodes that have current files. Each replica has its own.
	nodes []string
	// disk is nil for plain data.
	disk *Disk
	// target is the path in the container of an anonymous volume, and targets lists all written ones of its instance.
	target  string
	targets []string
}

// floating reports whether the user has declared that the data's services may start without it.
func (d located) floating() bool {
	if d.disk != nil {
		return false
	}
	if d.target != "" {
		return !d.app.Service(d.Services[0]).KeepsAnonymous(d.target)
	}
	return inventory.KindOf(d.app, d.Data) == inventory.Floating
}

// Unprotected returns the data of an app, as APP/NAME, that is on the nodes and has neither copies nor backups.
// Floating volumes are expendable.
func Unprotected(app workload.App) (refs []string) {
	for _, d := range app.Data() {
		protected := d.Protection.Mirrored() || d.Protection.Backup.To != ""
		if !protected && !d.Remote && !app.Volumes[d.Source()].Floating {
			refs = append(refs, app.Name+"/"+d.Name)
		}
	}
	return refs
}

// locateData returns the data that is on the nodes, by app.
func (c *Cluster) locateData() map[string][]located {
	versions := c.Inventory()
	all := map[string][]located{}
	for n := range c.Targets {
		app := c.Targets[n].Standing()
		for _, data := range app.Data() {
			if data.Remote {
				continue
			}
			piece := versions.Piece(app, data)
			d := located{Data: data, app: app, disk: c.diskOf(data.Key), nodes: inventory.Nodes(piece.Current())}
			if path := cmp.Or(d.Path, app.Volumes[d.Source()].Bound()); path != "" && d.disk == nil {
				d.nodes = slices.DeleteFunc(d.nodes, func(id string) bool {
					return c.board(id).Shares.Locate(path) != ""
				})
			}
			all[app.Name] = append(all[app.Name], d)
		}
	}
	c.addAnonymous(all)
	for n, disk := range c.Disks {
		for key, name := range disk.Volumes {
			if !slices.ContainsFunc(all[disk.App], func(d located) bool { return d.Key == key }) {
				data := workload.Data{Key: key, App: disk.App, Name: name}
				all[disk.App] = append(all[disk.App], located{
					Data:  data,
					nodes: []string{disk.Writer},
					disk:  &c.Disks[n],
				})
			}
		}
	}
	return all
}

// dataFates returns the fates of the data on the lost nodes, sorted by name. services holds those of the services.
func (s *scenario) dataFates(services map[string]ServiceFate) []DataFate {
	list := []DataFate{}
	for _, all := range s.data {
		for _, d := range all {
			losesCopy := d.disk != nil && slices.ContainsFunc(d.disk.Copies, s.loses)
			if losesCopy || slices.ContainsFunc(d.nodes, s.loses) {
				list = append(list, s.dataFate(d, services))
			}
		}
	}
	lean.SortFunc(list, func(x, y DataFate) int { return strings.Compare(x.Ref(), y.Ref()) })
	return slices.Compact(list)
}

func (s *scenario) dataFate(d located, services map[string]ServiceFate) DataFate {
	fate := DataFate{App: d.App, Name: d.Name}
	backup, known := s.Backups[d.Key]
	noBackupYet := known && backup.At.IsZero()
	target := d.Protection.Backup.To
	losesTarget := !s.outlasts(target)
	if target != "" && !losesTarget && !noBackupYet {
		fate.Backup = target
		fate.BackupAt = backup.At
	}
	if d.disk != nil && s.followDisk(&fate, d, services) {
		return fate
	}
	if d.floating() && target == "" {
		fate.Fate = Empty
		return fate
	}
	fate.Fate = Lost
	fate.Weakness = s.uncopied(d)
	switch {
	case fate.Backup != "":
		fate.Fate = FromBackup
	case target == "":
		fate.Reason += ", and there is no backup"
	case losesTarget:
		fate.LostBackup = target
		fate.Reason += ", and its backups are on " + s.BackupTargets[target]
		fate.Remedy = Remedy{Text: "back it up to a target elsewhere, which `piccolo backup target add` adds"}
	default:
		fate.Reason += ", and there is no backup yet"
		fate.Remedy = run("piccolo backup now " + fate.Ref())
	}
	return fate
}

// outlasts reports whether a backup target is on a server or on a remaining node.
func (s *scenario) outlasts(target string) bool {
	node := s.BackupTargets[target]
	return node == "" || slices.Contains(s.names(s.remaining), node)
}

// followDisk sets the fate of data on a disk, unless no node of the disk remains. It reports whether one does.
func (s *scenario) followDisk(fate *DataFate, d located, services map[string]ServiceFate) bool {
	successor := s.successor(d.disk)
	copies := within(d.disk.Copies, s.remaining)
	switch {
	case slices.Contains(s.remaining, d.disk.Writer):
		fate.Fate = Stays
		fate.Node = s.name(d.disk.Writer)
	case successor != "":
		fate.Fate = Follows
		fate.Node = s.name(successor)
		fate.MaxLoss = d.disk.MaxLoss
		fate.Weakness = s.failoverObstacle(d, services)
		if fate.Cause != "" {
			fate.Fate = Safe
		}
	case len(copies) > 0:
		fate.Fate = Behind
		fate.Node = s.name(copies[0])
		fate.Weakness = s.uncopied(d)
	default:
		return false
	}
	return true
}

// failoverObstacle returns why the services of some data cannot continue on its current copy, if they cannot.
func (s *scenario) failoverObstacle(d located, services map[string]ServiceFate) Weakness {
	for _, name := range d.Services {
		if service := services[d.App+"/"+name]; service.Fate == Down {
			w := service.Weakness
			w.setWhy(workload.Say("service ", name, " cannot fail over: ", w.Why()))
			return w
		}
	}
	if w := s.contested(append([]string{d.disk.Writer}, d.disk.Copies...)); w.Cause != "" {
		return w
	}
	if !s.quorum {
		return s.noQuorum("it cannot fail over: " + s.quorumReason())
	}
	return Weakness{}
}

// addAnonymous adds the anonymous volumes that may have been written to the data of each app.
func (c *Cluster) addAnonymous(all map[string][]located) {
	for _, b := range c.Boards {
		for n := range b.Assigned {
			i := &b.Assigned[n]
			targets := b.Statuses[i.ID].MaybeWritten()
			if len(targets) == 0 {
				continue
			}
			app := c.standing(i.App)
			if app == nil || app.Service(i.Service) == nil {
				continue
			}
			for _, target := range targets {
				data := workload.Data{App: i.App, Name: i.Service + ":" + target, Services: []string{i.Service}}
				d := located{Data: data, app: app, nodes: []string{b.Node.ID}, target: target, targets: targets}
				all[i.App] = append(all[i.App], d)
			}
		}
	}
}

// standing returns the revision that an app runs or is changing to, or nil if the app was removed.
func (c *Cluster) standing(app string) *workload.App {
	for n := range c.Targets {
		if c.Targets[n].Record.Name == app {
			return c.Targets[n].Standing()
		}
	}
	return nil
}
