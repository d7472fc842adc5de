package workload

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// Protection is how the user wants a volume or a host directory to be protected. The zero value is no protection.
type Protection struct {
	// Copies is the number of other nodes that mirror the data. It is nil for plain data; 0 keeps only a history.
	Copies *int `json:"copies,omitempty"`
	// MaxLoss is the age of the acknowledged writes that a failover may lose.
	MaxLoss topology.Duration `json:"max_loss,omitempty"`
	// Size is a quota, and History is the room for earlier states, in bytes. 0 selects the default.
	Size    int64        `json:"size,omitempty"`
	History int64        `json:"history,omitempty"`
	Backup  BackupPolicy `json:"backup,omitzero"`
}

// Mirrored reports whether other nodes keep copies of the data.
func (p Protection) Mirrored() bool { return p.Copies != nil && *p.Copies > 0 }

// BackupPolicy configures the backups of data. Every and Keep are 0 if the user did not set them.
type BackupPolicy struct {
	// To is the name of a backup target, or empty for no backups.
	To    string            `json:"to"`
	Every topology.Duration `json:"every,omitempty"`
	Keep  topology.Duration `json:"keep,omitempty"`
	// Stop stops the services that use the data for the last step of a backup, instead of pausing them.
	Stop bool `json:"stop,omitempty"`
}

// Data is a named volume or a writable bind mount of an app.
type Data struct {
	// Key identifies the data in the cluster: it is the Podman name of a volume, or "APP:/host/path".
	Key string `json:"key"`
	App string `json:"app"`
	// Name follows "APP/" on the command line. It is the volume's key in the Compose file, or derived from Path.
	Name string `json:"name"`
	// Exactly one of Volume, the Podman name, and Path, the host path, is set.
	Volume string `json:"volume,omitempty"`
	Path   string `json:"path,omitempty"`
	// Services lists the services that mount the data, sorted.
	Services   []string   `json:"services"`
	Protection Protection `json:"protection,omitzero"`
	// Remote means that the data is on an NFS or CIFS server.
	Remote   bool `json:"remote,omitempty"`
	External bool `json:"external,omitempty"`
}

// Source returns the Mount.Source of the data's mounts.
func (d Data) Source() string { return cmp.Or(d.Path, d.Name) }

// DataKey returns the Data.Key of what an app's mount refers to, or "" if the mount cannot hold data.
func (m Mount) DataKey(app string, volumes map[string]Volume) string {
	switch {
	case m.Type == MountVolume && m.Source != "":
		return VolumeName(app, m.Source, volumes[m.Source])
	case m.Type == MountBind && !OnEveryBoard(m.Source):
		return app + ":" + m.Source
	}
	return ""
}

// Data returns the app's named volumes and writable bind mounts, sorted by name.
func (a App) Data() []Data {
	found := map[string]*Data{}
	written := map[string]bool{}
	for _, s := range a.Services {
		for _, m := range s.Spec.Mounts {
			key := m.DataKey(a.Name, a.Volumes)
			if key == "" {
				continue
			}
			d := found[m.Source]
			if d == nil {
				d = &Data{Key: key, App: a.Name, Path: m.Source, Protection: a.Protections[m.Source]}
				if m.Type == MountVolume {
					v := a.Volumes[m.Source]
					d.Name = m.Source
					d.Volume = key
					d.Path = ""
					d.Remote = v.Remote()
					d.External = v.External
				}
				found[m.Source] = d
			}
			if !slices.Contains(d.Services, s.Name) {
				d.Services = append(d.Services, s.Name)
			}
			written[m.Source] = written[m.Source] || m.HoldsData() ||
				!m.ReadOnly && d.Protection != Protection{} // format 2 also protected sockets
		}
	}
	maps.DeleteFunc(found, func(source string, d *Data) bool { return d.Path != "" && !written[source] })
	taken := map[string]int{}
	for _, d := range found {
		d.Name = cmp.Or(d.Name, bindName(d.Path))
		taken[d.Name]++
	}
	var out []Data
	for _, d := range found {
		if d.Path != "" && taken[d.Name] > 1 {
			d.Name = fmt.Sprintf("%s-%.3x", d.Name, sha256.Sum256([]byte(d.Path)))
		}
		out = append(out, *d)
	}
	lean.SortFunc(out, func(x, y Data) int { return strings.Compare(x.Name, y.Name) })
	return out
}

// bindName returns the last element of a host path, reduced to the characters of a volume name.
func bindName(hostPath string) string {
	name := strings.Map(func(r rune) rune {
		letter := (r >= 'a' && r <= 'z') || (r >= 'A' && r <= 'Z')
		digit := r >= '0' && r <= '9'
		if letter || digit || r == '.' || r == '_' {
			return r
		}
		return '-'
	}, path.Base(hostPath))
	return cmp.Or(strings.Trim(name[:min(len(name), 48)], "-._"), "dir")
}

// Remote reports whether the volume is on an NFS or CIFS server.
func (v Volume) Remote() bool {
	local := v.Driver == "" || v.Driver == "local"
	return local && slices.Contains([]string{"nfs", "nfs4", "cifs", "smb3"}, v.DriverOpts["type"])
}

// Home overrides where data is, for the scheduler. Features set it.
type Home struct {
	// Node, if set, is the ID of the only node on which instances that mount the data may run. They move there
	// immediately, after they have stopped unless their node is lost. Global services ignore it.
	Node string
	// Wait, if set, is why those instances are stopped or not created. No rollout fails because of it.
	Wait string
	// Dir, if set, is the host directory that is mounted in place of the data. It is never created.
	Dir string
	// Generation distinguishes successive contents. A change of Dir or Generation recreates the containers.
	Generation uint64
	// Standby lists the IDs of the nodes that fetch the services' images and reserve their memory.
	Standby []string
	// Revision, if not 0, is the app revision that the data is prepared for. While the app is updated or rolled back to
	// another revision, the instances to be replaced are stopped, and their replacements wait.
	Revision int
	// Postponed keeps the instances running during such an update, until a Wait stops them.
	Postponed bool
	// Failure, if set, is why the app's update cannot be prepared. The update fails before it replaces any instance.
	Failure string
	// Restore, if set, tells the user how to restore the data from a backup if it is missing.
	Restore string
}

// Merge combines h with a later Home of the same data. The later one wins, except that no Wait or Standby is dropped
// and that a Home without a location keeps that of h.
func (h Home) Merge(later Home) Home {
	wait := cmp.Or(h.Wait, later.Wait)
	revision := cmp.Or(later.Revision, h.Revision)
	standby := slices.Concat(later.Standby, h.Standby)
	postponed := h.Postponed || later.Postponed
	failure := cmp.Or(h.Failure, later.Failure)
	restore := cmp.Or(h.Restore, later.Restore)
	if later.Node != "" || later.Dir != "" {
		h = later
	}
	h.Postponed = postponed
	h.Failure = failure
	h.Restore = restore
	h.Wait = wait
	h.Revision = revision
	h.Standby = standby
	h.Generation = cmp.Or(later.Generation, h.Generation)
	return h
}

// MountHome is the part of a Home that a node needs to mount the data.
type MountHome struct {
	Dir        string `json:"dir,omitempty"`
	Generation uint64 `json:"generation,omitempty"`
}

// HomesMark returns a short digest of the instance's Homes, or "" if it has none.
func (i Instance) HomesMark() string {
	if len(i.Homes) == 0 {
		return ""
	}
	b, err := json.Marshal(i.Homes)
	if err != nil {
		panic(err) // plain data always marshals
	}
	return fmt.Sprintf("%.6x", sha256.Sum256(b))
}

// Limits on a Protection.
const (
	MaxCopies = 2
	maxLoss   = 10 * time.Minute
	// minRoom and maxRoom limit Size and History, in bytes.
	minRoom, maxRoom int64 = 64 << 20, 1 << 40
	minBackupEvery         = time.Minute
	maxBackupKeep          = 10 * maxDuration
)

// ProtectionProblem is a reason to refuse the Protection of some data.
type ProtectionProblem struct {
	// Source is the key in App.Protections, and Key is the x-piccolo key at fault.
	Source, Key, Message string
}

// ProtectionProblems returns what is wrong with the app's Protections, regardless of any cluster.
func (a App) ProtectionProblems() (out []ProtectionProblem) {
	if len(a.Protections) == 0 {
		return nil
	}
	all := a.Data()
	for _, source := range slices.Sorted(maps.Keys(a.Protections)) {
		refuse := func(key, format string, args ...any) {
			out = append(out, ProtectionProblem{source, key, fmt.Sprintf(format, args...)})
		}
		at := slices.IndexFunc(all, func(d Data) bool { return d.Source() == source })
		if at < 0 {
			refuse("copies", "no service mounts this volume or writes to this path")
			continue
		}
		d := all[at]
		d.Protection.check(refuse)
		if d.Protection.Copies != nil {
			if why := a.unmirrorable(d, all); why != "" {
				refuse("copies", "%s", why)
			}
		} else if d.Remote && d.Protection.Backup.To != "" {
			refuse("backup", "volume %s is on a file server: back it up there", d.Name)
		}
	}
	return out
}

func (p Protection) check(refuse func(key, format string, args ...any)) {
	if p.Copies != nil && (*p.Copies < 0 || *p.Copies > MaxCopies) {
		refuse("copies", "must be 0, 1 or 2")
	}
	if p.MaxLoss < 0 || p.MaxLoss > topology.Duration(maxLoss) {
		refuse("max_loss", "must be between 0s and 10m")
	} else if p.MaxLoss != 0 && p.Copies == nil {
		refuse("max_loss", "requires copies")
	}
	for i, room := range []int64{p.Size, p.History} {
		switch key := []string{"size", "history"}[i]; {
		case room == 0:
		case p.Copies == nil:
			refuse(key, "requires copies")
		case room < minRoom || room > maxRoom:
			refuse(key, "must be between 64MiB and 1TiB")
		}
	}
	switch b := p.Backup; {
	case b == BackupPolicy{}:
	case topology.ValidateName(b.To) != nil:
		refuse("backup", "must name a backup target (lower-case letters, digits and -)")
	case b.Every != 0 && (b.Every < topology.Duration(minBackupEvery) || b.Every > topology.Duration(maxDuration)):
		refuse("backup", "every must be between 1m and 365d")
	case b.Keep != 0 && (b.Keep < topology.Duration(minBackupEvery) || b.Keep > topology.Duration(maxBackupKeep)):
		refuse("backup", "keep must be between 1m and 3650d")
	case b.Stop && p.Copies != nil:
		refuse("backup", "stop cannot be combined with copies, whose backups are consistent without it")
	}
}

// unmirrorable returns why d, one of all, cannot have copies, or "" if it can.
func (a App) unmirrorable(d Data, all []Data) string {
	switch v := a.Volumes[d.Source()]; {
	case d.Remote:
		return "volume " + d.Name + " is on a file server, so it cannot have copies"
	case v.External:
		return "volume " + d.Name + " is external, so it cannot have copies"
	case v.OfHost():
		return "volume " + d.Name + " has a driver or driver_opts, so it cannot have copies"
	case v.Floating:
		return "volume " + d.Name + " is floating, so it cannot have copies"
	}
	for _, name := range d.Services {
		switch s := a.Service(name); {
		case s.Mode == ModeGlobal:
			return "service " + name + " is global, but data with copies is written on one node"
		case s.Replicas > 1:
			return fmt.Sprintf("service %s has %d replicas, but data with copies allows only one", name, s.Replicas)
		case s.Update.Order == OrderStartFirst || s.Rollback.Order == OrderStartFirst:
			return "service " + name + " uses start-first, which runs two instances at once"
		}
	}
	return d.conflict(a, all)
}

// conflict returns why d, which has copies, cannot be combined with the app's other data, or "".
func (d Data) conflict(a App, all []Data) string {
	for _, s := range a.Services {
		for _, m := range s.Spec.Mounts {
			if d.Path != "" && m.Type == MountBind && strings.HasPrefix(m.Source, d.Path+"/") {
				return fmt.Sprintf("service %s mounts %s, which is inside %s: mount only one of them",
					s.Name, m.Source, d.Path)
			}
		}
	}
	for _, o := range all {
		shared := slices.ContainsFunc(o.Services, func(name string) bool { return slices.Contains(d.Services, name) })
		ours := d.Protection
		theirs := o.Protection
		switch {
		case o.Name != d.Name && o.Key == d.Key:
			return fmt.Sprintf("volumes %s and %s have the same name on the nodes", d.Name, o.Name)
		case shared && theirs.Copies != nil && (*ours.Copies != *theirs.Copies || ours.MaxLoss != theirs.MaxLoss):
			return fmt.Sprintf("%s and %s belong to one service, so they need the same copies and max_loss",
				d.Name, o.Name)
		}
	}
	return ""
}
