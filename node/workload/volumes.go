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

// prefix starts the volume and network names that Piccolo generates.
const prefix = "piccolo-"

// VolumeName returns the name of an app's volume on the nodes.
func VolumeName(app, volume string, v Volume) string {
	return cmp.Or(v.Name, prefix+app+"-"+volume)
}

// NetworkName returns the name of an app's network on the nodes.
func NetworkName(app, network string, n Network) string {
	if app, network = n.Owner(app, network); app == "" {
		return network
	}
	return prefix + app + "-" + network
}

// Owner resolves the network that app declares under key to its owning app and its key there. For a network with a
// custom name it returns an empty owner and that name.
func (n Network) Owner(app, key string) (owner, name string) {
	if n.Name == "" {
		return app, key
	}
	if owner, name, found := strings.Cut(n.Name, "_"); found && n.OfApp { // app names never contain an underscore
		return owner, name
	}
	return "", n.Name
}

// UsesNetwork reports whether any service of the app is on the named network; see NetworkNamed.
func (a App) UsesNetwork(name string) bool { return a.NetworkNamed(name) != "" }

// NetworkNamed returns the app's key for the network with the given node-level or Compose name, or "" if no service
// uses that network.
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

// Bound returns the host path that the volume's driver_opts bind mount, or "" for other volumes.
func (v Volume) Bound() string {
	options := strings.Split(v.DriverOpts["o"], ",")
	binds := slices.Contains(options, "bind") || slices.Contains(options, "rbind")
	if device := v.DriverOpts["device"]; device != "" && binds {
		return path.Clean(device)
	}
	return ""
}

// KeptVolume is a named volume stored on a node.
type KeptVolume struct {
	// Name is the Podman name. App and Volume identify the volume in a Compose file, and are empty if no app revision
	// defines it anymore.
	Name     string `json:"name"`
	App      string `json:"app,omitempty"`
	Volume   string `json:"volume,omitempty"`
	External bool   `json:"external,omitempty"`
	// Floating means that the service may start on another node with an empty volume.
	Floating bool   `json:"floating,omitempty"`
	Node     string `json:"node"`
	NodeName string `json:"node_name"`
	// AsOf is when the node was last seen. It is set only while the node is lost.
	AsOf *time.Time `json:"as_of,omitempty"`
	// UsedBy lists the instances in the node's plan that mount the volume.
	UsedBy []string `json:"used_by,omitempty"`
}

// MountedVolumes returns the Podman names of the volumes that the instances mount.
func MountedVolumes(instances []Instance) []string {
	var names []string
	for _, i := range instances {
		for _, m := range i.Spec.Mounts {
			if m.Type == MountVolume && m.Source != "" && i.Homes[m.Source].Dir == "" {
				names = append(names, VolumeName(i.App, m.Source, i.Volumes[m.Source]))
			}
		}
	}
	return names
}

// KeptVolumes returns the volumes among names, a node's Podman volumes, that an app defines or that Piccolo created for
// an app that no longer exists. The revisions are all retained app revisions, newest first for each app, and planned
// holds the instances in the node's plan.
func KeptVolumes(names []string, revisions []App, planned []Instance) []KeptVolume {
	owners := map[string][]KeptVolume{}
	for _, a := range revisions {
		for _, volume := range slices.Sorted(maps.Keys(a.Volumes)) {
			v := KeptVolume{
				Name:     VolumeName(a.Name, volume, a.Volumes[volume]),
				App:      a.Name,
				Volume:   volume,
				External: a.Volumes[volume].External,
				Floating: a.Volumes[volume].Floating,
			}
			if !slices.ContainsFunc(owners[v.Name], func(have KeptVolume) bool { return have.App == a.Name }) {
				owners[v.Name] = append(owners[v.Name], v)
			}
		}
	}
	used := map[string][]string{}
	for _, i := range planned {
		for _, name := range MountedVolumes([]Instance{i}) {
			if !slices.Contains(used[name], i.ID) {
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

// Compare orders volumes by app, name and node. Volumes without an app come last.
func (v KeptVolume) Compare(o KeptVolume) int {
	last := func(v KeptVolume) int {
		if v.App == "" {
			return 1
		}
		return 0
	}
	return cmp.Or(
		cmp.Compare(last(v), last(o)),
		strings.Compare(v.App, o.App),
		strings.Compare(v.Name, o.Name),
		strings.Compare(v.NodeName, o.NodeName),
	)
}

// LeftData records the app data on a node that was removed from the cluster. Instances that need the data wait until it
// returns or the user lets them start without it.
type LeftData struct {
	Node string    `json:"node"`
	Name string    `json:"name"`
	At   time.Time `json:"at"`
	// Volumes is keyed by Podman name.
	Volumes map[string]LeftVolume `json:"volumes,omitempty"`
	// Slots lists the slots that had writable bind mounts or data in anonymous volumes; see SlotName.
	Slots []string `json:"slots,omitempty"`
	// Anonymous holds the targets of those anonymous volumes, by slot. An entry counts only while its slot is in Slots.
	Anonymous map[string][]string `json:"anonymous,omitempty"`
}

// LeftVolume lists the nodes whose volume of the same name is not the missing one.
type LeftVolume struct {
	// Others lists the nodes that already had such a volume at the removal, an older one or another instance's.
	// Returned lists the nodes that brought one later that was matched to another LeftData.
	Others   []string `json:"others,omitempty"`
	Returned []string `json:"returned,omitempty"`
}

// SlotName returns the cluster-wide name of a slot.
func SlotName(app, service, slot string) string { return app + "/" + service + "/" + slot }

// IsSlotOf reports whether a SlotName belongs to the given service.
func IsSlotOf(name, app, service string) bool {
	return strings.HasPrefix(name, SlotName(app, service, ""))
}

// NodeVolumes lists the names of the volumes on a node.
type NodeVolumes struct {
	Node topology.Node
	Has  []string
}

// Leaves returns the data that apps lose when n is removed: the volumes in kept, and the volumes and host paths that
// the planned instances mount. The nodes are the remaining nodes.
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
			case i.Homes[m.Source].Dir != "": // the feature that set the Home tracks this data
			case m.Type == MountVolume && m.Source != "":
				note(VolumeName(i.App, m.Source, i.Volumes[m.Source]))
			case m.HoldsData() && !slices.Contains(d.Slots, slot):
				d.Slots = append(d.Slots, slot)
			}
		}
	}
	return d
}

// StillMissing returns left without the data that a node has brought back. The found function reports whether a slot
// has its files again or no longer exists.
func StillMissing(left []LeftData, nodes []NodeVolumes, found func(slot string) bool) []LeftData {
	out := slices.Clone(left)
	for i := range out {
		out[i].Volumes = maps.Clone(out[i].Volumes)
		out[i].Slots = slices.DeleteFunc(slices.Clone(out[i].Slots), found)
	}
	for _, n := range nodes {
		if slices.ContainsFunc(left, func(d LeftData) bool { return d.Node == n.Node.ID }) {
			continue // stale view of a node that is being removed
		}
		for _, name := range n.Has {
			bringBack(out, n.Node, name)
		}
	}
	return out
}

// bringBack removes a node's volume from the entry of left that it came from. A volume matches only one entry,
// preferably that of a removed node with the same name.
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

// Without returns d without the data of app, whose volume names are given in volumes.
func (d LeftData) Without(app string, volumes []string) LeftData {
	d.Volumes = maps.Clone(d.Volumes)
	maps.DeleteFunc(d.Volumes, func(name string, _ LeftVolume) bool { return slices.Contains(volumes, name) })
	ofApp := func(slot string) bool { return strings.HasPrefix(slot, app+"/") }
	d.Slots = slices.DeleteFunc(slices.Clone(d.Slots), ofApp)
	return d
}

// StartEmptyHint returns the advice to start an app without its data from removed nodes. It states the command's whole
// effect, because a reason names only one volume.
func StartEmptyHint(app string) string {
	return "give up all the app's data from that node with `piccolo app start " + app + " --empty`"
}

// Empty reports whether no data is missing.
func (d LeftData) Empty() bool { return len(d.Volumes)+len(d.Slots) == 0 }
