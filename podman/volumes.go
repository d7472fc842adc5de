package podman

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/topology/lean"
)

// Volume is persistent storage on this machine that outlives containers.
type Volume struct {
	Name       string            `json:"name"`
	Driver     string            `json:"driver,omitempty"` // default "local"
	Options    map[string]string `json:"options,omitempty"`
	Labels     map[string]string `json:"labels,omitempty"`
	Mountpoint string            `json:"mountpoint,omitempty"` // output only; empty while unmounted by its driver
	Anonymous  bool              `json:"anonymous,omitempty"`  // output only; created without a name for one container
	// MountCount is output only. Podman mounts a volume that has Options only if this is 0.
	MountCount int `json:"mountCount,omitempty"`
	// KeepOwner stops Podman from resetting the owner and mode of the volume's directory when a container first mounts
	// it. It is input only, and is ignored if there are Options.
	KeepOwner bool `json:"-"`
}

// keepOwner returns the options that implement Volume.KeepOwner. They have no other effect.
func keepOwner() map[string]string { return map[string]string{"o": "uid=0"} }

// EnsureVolume returns the named volume, creating it if necessary. If it exists with a different driver or options, the
// error matches ErrConflict; labels are not compared. Other errors match ErrNoSpace, ErrRejected or ErrDown.
func (e *Engine) EnsureVolume(ctx context.Context, v Volume) (Volume, error) {
	v.Driver = cmp.Or(v.Driver, "local")
	options := v.Options
	if v.KeepOwner && len(options) == 0 {
		options = keepOwner()
	}
	inspect := request{
		op:      "inspect volume " + v.Name,
		path:    "/volumes/%s/json",
		values:  []string{v.Name},
		missing: ErrVolumeNotFound,
	}
	create := request{
		op: "create volume " + v.Name, method: http.MethodPost, path: "/volumes/create",
		body: map[string]any{"Name": v.Name, "Driver": v.Driver, "Options": options, "Labels": v.Labels},
	}
	if err := e.volumeLocks.await(ctx, inspect.op, v.Name, e.limits.Act); err != nil {
		return Volume{}, err
	}
	lookup := func() (Volume, error) { return fetch(ctx, e, inspect, decodeVolume) }
	found, err := ensure(ctx, e, lookup, create, decodeVolume, v.differs)
	e.rememberShare(found)
	return found, err
}

// RemoveVolume deletes a volume and its files. It does nothing if the volume does not exist, and fails if a container,
// even a stopped one, uses it.
func (e *Engine) RemoveVolume(ctx context.Context, name string) error {
	r := request{
		op: "remove volume " + name, method: http.MethodDelete, path: "/volumes/%s", values: []string{name},
		limit: e.limits.Act, missing: ErrVolumeNotFound,
	}
	err := unless(e.ask(ctx, r), ErrNotFound)
	if err == nil {
		e.shares.Delete(name)
	}
	return err
}

// differs returns an error if found has a different driver or options than v.
func (v Volume) differs(found Volume) error {
	same := maps.Equal(kept(v.Options), found.Options) ||
		len(v.Options) == 0 && maps.Equal(kept(keepOwner()), found.Options)
	if v.Driver == found.Driver && same {
		return nil
	}
	return fmt.Errorf("create volume %s: %w: it already exists with driver %s and options %v; "+
		"try: back up its data and remove it", v.Name, ErrConflict, found.Driver, found.Options)
}

// kept returns volume options in the form that Podman stores them. Podman copies or moves some entries of "o" to keys
// of their own.
func kept(options map[string]string) map[string]string {
	o, given := options["o"]
	if !given {
		return options
	}
	out := maps.Clone(options)
	delete(out, "o")
	var stay []string
	for option := range strings.SplitSeq(o, ",") {
		key, value, _ := strings.Cut(option, "=")
		switch key = strings.ToUpper(key); key {
		case "TIMEOUT":
			continue
		case "NOQUOTA":
			out[key] = "true"
			continue
		case "SIZE", "INODES", "UID", "GID":
			out[key] = value
		}
		stay = append(stay, option)
	}
	if stay != nil {
		out["o"] = strings.Join(stay, ",")
	}
	return out
}

// listVolumes makes one attempt for Volumes.
func (e *Engine) listVolumes(ctx context.Context, limit time.Duration) ([]Volume, error) {
	locked, others := e.volumeLocks.exclude("name")
	r := request{op: "list volumes", path: "/volumes/json", query: others, limit: limit}
	return fetch(ctx, e, r, func(body []byte) ([]Volume, error) {
		rows, err := decodeJSON[[]json.RawMessage](body)
		if err != nil {
			return nil, err
		}
		all := make([]Volume, len(rows))
		for i, row := range rows {
			if all[i], err = decodeVolume(row); err != nil {
				return nil, err
			}
			e.rememberShare(all[i])
		}
		all = slices.AppendSeq(all, maps.Values(locked))
		lean.SortFunc(all, func(a, b Volume) int { return strings.Compare(a.Name, b.Name) })
		e.knownVolumes.Store(slices.Clone(all))
		return all, nil
	})
}

// KnownVolumes returns the last result of Volumes without calling Podman. It may be outdated, and must not be modified.
func (e *Engine) KnownVolumes() []Volume {
	known, _ := e.knownVolumes.Load().([]Volume)
	return known
}

func decodeVolume(body []byte) (Volume, error) {
	v, err := decodeJSON[Volume](body) // Podman's field names differ only in case
	if err != nil || v.Name == "" {
		return Volume{}, fmt.Errorf("%w: not a volume: %.200s", ErrBadAnswer, body)
	}
	return v, nil
}
