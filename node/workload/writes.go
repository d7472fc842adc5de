package workload

import (
	"encoding/json"
	"path"
	"slices"
	"strings"
)

// LabelWrites holds the container's Writes as JSON. The node uses it after the plan has dropped the instance.
const LabelWrites = "io.piccolo.writes"

// Writes lists the data that a container can write to, regardless of the names that an app gives it. An entry is a host
// path, a volume's name on the node, or "//SERVER/PATH" for a volume on a file server. Entries nest like paths.
type Writes []string

// Writes returns the named volumes and host paths that the instance or its hooks can write to.
func (i *Instance) Writes() Writes { return i.Spec.Writes(i.App, i.Volumes) }

// Writes is like [Instance.Writes], for a container of an app with the given volumes.
func (s *ContainerSpec) Writes(app string, volumes map[string]Volume) Writes {
	var out Writes
	for _, m := range s.Mounts {
		if m.ReadOnly || !m.HoldsData() {
			continue
		}
		if m.Type == MountBind {
			out = append(out, m.Source)
			continue
		}
		v := volumes[m.Source]
		switch {
		case v.Bound() != "":
			out = append(out, path.Join(v.Bound(), m.Subpath))
		case v.Remote():
			out = append(out, "//"+path.Join(v.share(), m.Subpath))
		default:
			out = append(out, path.Join(VolumeName(app, m.Source, v), m.Subpath))
		}
	}
	return out
}

// share returns "SERVER/PATH" for a volume on a file server. The server is either part of the device, as in
// "//nas/media" and "nas:/media", or the option addr.
func (v Volume) share() string {
	device := strings.TrimPrefix(v.DriverOpts["device"], "//")
	server, dir, _ := strings.Cut(device, "/")
	server = strings.TrimSuffix(server, ":")
	for option := range strings.SplitSeq(v.DriverOpts["o"], ",") {
		if address, ok := strings.CutPrefix(option, "addr="); ok {
			server = address
		}
	}
	return path.Join(server, dir)
}

// Overlaps reports whether w and other have files in common.
func (w Writes) Overlaps(other Writes) bool {
	return slices.ContainsFunc(w, func(entry string) bool { return other.reaches(entry) })
}

func (w Writes) reaches(entry string) bool {
	return slices.ContainsFunc(w, func(own string) bool { return PathsOverlap(own, entry) })
}

// Without returns the entries that have no files in common with other.
func (w Writes) Without(other Writes) Writes {
	return slices.DeleteFunc(slices.Clone(w), other.reaches)
}

// Remote returns the entries that are on a file server, as "//SERVER/PATH". shares are those of the container's node.
func (w Writes) Remote(shares Shares) Writes {
	var out Writes
	for _, entry := range w {
		if strings.HasPrefix(entry, "//") {
			out = append(out, entry)
		} else if source := shares.Locate(entry); source != "" && path.IsAbs(entry) {
			mounted := Volume{DriverOpts: map[string]string{"device": source}}
			out = append(out, "//"+mounted.share())
		}
	}
	return out
}

// Label returns the value of LabelWrites.
func (w Writes) Label() string {
	b, err := json.Marshal(w)
	if err != nil {
		panic(err) // strings always marshal
	}
	return string(b)
}

// LabelledWrites returns the Writes in a container's labels, and whether it has them.
func LabelledWrites(labels map[string]string) (w Writes, ok bool) {
	err := json.Unmarshal([]byte(labels[LabelWrites]), &w)
	return w, err == nil
}
