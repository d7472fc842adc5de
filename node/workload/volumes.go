package workload

import (
	"cmp"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/topology"
)

// prefix begins the names of volumes and networks that piccolo chooses.
const prefix = "piccolo-"

// VolumeName is the name that an app's volume has on its nodes.
func VolumeName(app, volume string, v Volume) string {
	return cmp.Or(v.Name, prefix+app+"-"+volume)
}

// NetworkName is the name that an app's network has on its nodes.
func NetworkName(app, network string, n Network) string {
	if app, network = n.Owner(app, network); app == "" {
		return network
	}
	return prefix + app + "-" + network
}

// Owner returns the app that a network of this app and key belongs to, and its key there. A network
// with a name of its own belongs to no app, and has that name.
func (n Network) Owner(app, key string) (owner, name string) {
	if n.Name == "" {
		return app, key
	}
	if owner, name, found := strings.Cut(n.Name, "_"); found && n.OfApp { // no app has _ in its name
		return owner, name
	}
	return "", n.Name
}

// UsesNetwork reports whether a service of the app is on the network that has a name on the nodes.
func (a App) UsesNetwork(name string) bool { return a.NetworkNamed(name) != "" }

// NetworkNamed is what the app itself calls the network that has a name on the nodes or in Compose;
// empty where no service is on it.
func (a App) NetworkNamed(name string) string {
	for _, s := range a.Services {
		for _, use := range s.Spec.Networks {
			n := a.Networks[use.Name]
			if NetworkName(a.Name, use.Name, n) == name || cmp.Or(n.Name, a.Name+"_"+use.Name) == name {
				return use.Name
			}
		}
	}
	return ""
}

// Bound is the path of the board that the volume really is, by its driver_opts; empty for
// any other.
func (v Volume) Bound() string {
	options := strings.Split(v.DriverOpts["o"], ",")
	if device := v.DriverOpts["device"]; device != "" && (slices.Contains(options, "bind") || slices.Contains(options, "rbind")) {
		return path.Clean(device)
	}
	return ""
}

// KeptVolume is a named volume that lies on a node.
type KeptVolume struct {
	// Name is Podman's; App and Volume are its name in an app's file, empty where
	// no revision of any app has it any more.
	Name     string `json:"name"`
	App      string `json:"app,omitempty"`
	Volume   string `json:"volume,omitempty"`
	External bool   `json:"external,omitempty"`
	// Floating: its service may start elsewhere with an empty one.
	Floating bool   `json:"floating,omitempty"`
	Node     string `json:"node"`
	NodeName string `json:"node_name"`
	// AsOf is set while the node is lost: when it was heard of last.
	AsOf *time.Time `json:"as_of,omitempty"`
	// UsedBy are the instances of the node's plan that mount it.
	UsedBy []string `json:"used_by,omitempty"`
}

// MountedVolumes are Podman's names of the volumes that instances mount.
func MountedVolumes(instances []Instance) []string {
	var names []string
	for _, i := range instances {
		for _, m := range i.Spec.Mounts {
			if m.Type == MountVolume && m.Source != "" {
				names = append(names, VolumeName(i.App, m.Source, i.Volumes[m.Source]))
			}
		}
	}
	return names
}

// KeptVolumes are those of a node's volumes (Podman's names) that apps name, and
// those that were made for apps that are no more. revisions are all that are kept
// of all apps, the newest of an app first; planned is what the node is to run.
func KeptVolumes(names []string, revisions []App, planned []Instance) []KeptVolume {
	owners := map[string][]KeptVolume{}
	for _, a := range revisions {
		for _, volume := range slices.Sorted(maps.Keys(a.Volumes)) {
			v := KeptVolume{Name: VolumeName(a.Name, volume, a.Volumes[volume]), App: a.Name, Volume: volume, External: a.Volumes[volume].External, Floating: a.Volumes[volume].Floating}
			if !slices.ContainsFunc(owners[v.Name], func(have KeptVolume) bool { return have.App == a.Name }) {
				owners[v.Name] = append(owners[v.Name], v)
			}
		}
	}
	used := map[string][]string{}
	for _, i := range planned {
		for _, m := range i.Spec.Mounts {
			name := VolumeName(i.App, m.Source, i.Volumes[m.Source])
			if m.Type == MountVolume && m.Source != "" && !slices.Contains(used[name], i.ID) {
				used[name] = append(used[name], i.ID)
			}
		}
	}
	var out []KeptVolume
	for _, name := range names {
		known := owners[name]
		if len(known) == 0 && strings.HasPrefix(name, prefix) {
			known = []KeptVolume{{Name: name}}
		}
		for _, v := range known {
			v.UsedBy = slices.Sorted(slices.Values(used[name]))
			out = append(out, v)
		}
	}
	return out
}

// Compare orders volumes by app, name and node; those of no app come last.
func (v KeptVolume) Compare(o KeptVolume) int {
	last := func(v KeptVolume) int {
		if v.App == "" {
			return 1
		}
		return 0
	}
	return cmp.Or(cmp.Compare(last(v), last(o)), strings.Compare(v.App, o.App), strings.Compare(v.Name, o.Name), strings.Compare(v.NodeName, o.NodeName))
}

// LeftData is what apps had on a node that was removed from the cluster. Whoever needs it
// waits until it is back, or until somebody says that it may start without.
type LeftData struct {
	Node string    `json:"node"`
	Name string    `json:"name"`
	At   time.Time `json:"at"`
	// Volumes by Podman's names.
	Volumes map[string]LeftVolume `json:"volumes,omitempty"`
	// Slots are those that wrote to paths of the board; see SlotName.
	Slots []string `json:"slots,omitempty"`
}

// LeftVolume tells which other volumes of the same name are not this one.
type LeftVolume struct {
	// Others are the nodes that had one when the node was removed: another instance's, or
	// an older one. Returned are those that have come with one since, in which other left
	// data were found.
	Others   []string `json:"others,omitempty"`
	Returned []string `json:"returned,omitempty"`
}

// SlotName names a slot among all apps.
func SlotName(app, service, slot string) string { return app + "/" + service + "/" + slot }

// NodeVolumes are the names of the volumes on a node.
type NodeVolumes struct {
	Node topology.Node
	Has  []string
}

// Leaves is what the removal of a node takes from apps: the volumes in kept and those that
// planned mounts. nodes are all others.
func Leaves(n topology.Node, at time.Time, kept []KeptVolume, planned []Instance, nodes []NodeVolumes) LeftData {
	d := LeftData{Node: n.ID, Name: n.Name, At: at, Volumes: map[string]LeftVolume{}}
	note := func(name string) {
		v := LeftVolume{}
		for _, o := range nodes {
			if slices.Contains(o.Has, name) {
				v.Others = append(v.Others, o.Node.ID)
			}
		}
		d.Volumes[name] = v
	}
	for _, v := range kept {
		note(v.Name)
	}
	for _, i := range planned {
		slot := SlotName(i.App, i.Service, i.Slot)
		for _, m := range i.Spec.Mounts {
			switch {
			case m.Type == MountVolume && m.Source != "":
				note(VolumeName(i.App, m.Source, i.Volumes[m.Source]))
			case m.Type == MountBind && !m.ReadOnly && !OnEveryBoard(m.Source) && !slices.Contains(d.Slots, slot):
				d.Slots = append(d.Slots, slot)
			}
		}
	}
	return d
}

// StillMissing is what of left data no node has brought back. found reports whether a slot
// has its files again, or is no more.
func StillMissing(left []LeftData, nodes []NodeVolumes, found func(slot string) bool) []LeftData {
	out := slices.Clone(left)
	for i := range out {
		out[i].Volumes = maps.Clone(out[i].Volumes)
		out[i].Slots = slices.DeleteFunc(slices.Clone(out[i].Slots), found)
	}
	for _, n := range nodes {
		if slices.ContainsFunc(left, func(d LeftData) bool { return d.Node == n.Node.ID }) {
			continue // it is being removed, and was seen before that
		}
		for _, name := range n.Has {
			bringBack(out, n.Node, name)
		}
	}
	return out
}

// bringBack takes a node's volume out of the left data that it is: one volume is one node's,
// and most likely that of the node that had the same name.
func bringBack(left []LeftData, n topology.Node, volume string) {
	var of []int
	for i, d := range left {
		v, ok := d.Volumes[volume]
		if ok && slices.Contains(v.Returned, n.ID) {
			return
		}
		if ok && !slices.Contains(v.Others, n.ID) {
			of = append(of, i)
		}
	}
	if len(of) == 0 {
		return
	}
	mine := max(0, slices.IndexFunc(of, func(i int) bool { return left[i].Name == n.Name }))
	for at, i := range of {
		if at == mine {
			delete(left[i].Volumes, volume)
			continue
		}
		v := left[i].Volumes[volume]
		v.Returned = append(slices.Clone(v.Returned), n.ID)
		left[i].Volumes[volume] = v
	}
}

// Without is d once an app may start without what it had there. volumes are the names of
// the app's.
func (d LeftData) Without(app string, volumes []string) LeftData {
	d.Volumes = maps.Clone(d.Volumes)
	maps.DeleteFunc(d.Volumes, func(name string, _ LeftVolume) bool { return slices.Contains(volumes, name) })
	d.Slots = slices.DeleteFunc(slices.Clone(d.Slots), func(slot string) bool { return strings.HasPrefix(slot, app+"/") })
	return d
}

// Empty reports whether nobody waits for it.
func (d LeftData) Empty() bool { return len(d.Volumes)+len(d.Slots) == 0 }
