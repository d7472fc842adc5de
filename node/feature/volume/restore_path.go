package volume

import (
	"archive/tar"
	"cmp"
	"context"
	"fmt"
	"io"
	"path"
	"slices"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/operation"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// PathRestoreRequest selects the file or directory to restore.
type PathRestoreRequest struct {
	PastPath
	// ID names the operation, as for a restore of whole volumes.
	ID string `json:"-" query:"id"`
}

// RestorePath replaces one file or directory of a volume with an earlier state. The services keep running. What it
// replaces is kept in a directory that the result names, under the same path as in the volume.
var RestorePath = op.Op[PathRestoreRequest, Restored]{
	ID: "restorePath", Route: "POST /api/v1/volumes/{volume}/files/restore",
	Summary: "restore one file or directory of a volume",
	Needs:   auth.AppsWrite, On: PathRestoreRequest.resource,
	ServedBy: op.Leader, Flags: op.Long, Repeatable: func(r PathRestoreRequest) bool { return r.ID != "" },
	Audit: func(r PathRestoreRequest) (string, string) { return r.audit("restore path") },
	Check: func(r PathRestoreRequest) error {
		if r.name() == "." {
			return api.Invalidf("the path is the whole volume").WithHint("restore it without --path")
		}
		return cmp.Or(r.check(), operation.CheckID(r.ID))
	},
}

// pathPlan is the stored form of a PathRestoreRequest. The state has no key.
type pathPlan struct {
	Volume string        `json:"volume"`
	Path   transfer.Path `json:"path"`
	State  PastState     `json:"state"`
	HasKey bool          `json:"has_key,omitempty"`
}

// pathJournal is the checkpoint of the restore of a path.
type pathJournal struct {
	// Patch has been decided, and may have been applied.
	Patch  *transfer.Patch `json:"patch,omitempty"`
	Result Restored        `json:"result"`
	// Applied means that the result is final, and only the staging directory may be left.
	Applied bool `json:"applied,omitempty"`
}

// restorePath serves RestorePath.
func (s *server) restorePath(ctx context.Context, p auth.Principal, r PathRestoreRequest) (out Restored, err error) {
	plan := pathPlan{Volume: r.Volume, Path: transfer.Path(r.name()), State: r.PastState, HasKey: r.Key != ""}
	plan.State.Key = ""
	err = s.operations.Do(ctx, p, operation.Request{
		ID: r.ID, Kind: kindRestorePath, App: OfVolume(r.Volume).App, Summary: "restore a path of " + r.Volume,
		Options: plan, Secret: r.Key,
		Plan: func() (any, error) {
			_, err := s.find(p, r.Volume)
			return plan, err
		},
	}, &out)
	return out, err
}

// attemptPathRestore is one attempt of the restore of a path.
func (s *server) attemptPathRestore(ctx context.Context, p auth.Principal, plan pathPlan) (*Restored, error) {
	var j pathJournal
	if err := operation.Load(ctx, &j); err != nil {
		return nil, err
	}
	v, err := s.find(p, plan.Volume)
	if err == nil {
		err = s.patchVolume(ctx, v, plan, &j)
	}
	if err != nil && !j.Applied {
		return nil, volumebackup.Explain(err, "cannot restore %.200q in %s", plan.Path, plan.Volume)
	}
	s.places.ReleaseLeftovers(ctx)
	return &j.Result, nil
}

// patchVolume stages a patch unless the journal has one, and applies it.
func (s *server) patchVolume(ctx context.Context, v place.Volume, plan pathPlan, j *pathJournal) (err error) {
	var state *past
	if j.Patch == nil {
		if err := s.checkNotMounted(v, string(plan.Path)); err != nil {
			return err
		}
		if plan.HasKey {
			if plan.State.Key, err = operation.Secret(ctx, "the recovery key"); err != nil {
				return err
			}
		}
		if state, err = s.openPast(ctx, v, plan.State); err != nil {
			return err
		}
		defer state.close()
	}

	lock, err := s.places.Lock(ctx, v.Key)
	if err != nil {
		return err
	}
	defer lock.Release()
	ctx = lock.Context()
	live, err := s.liveFiles(v)
	if err != nil {
		return err
	}
	node := transfer.On(s.Host, live.node.ID)

	if j.Patch == nil {
		patch, err := state.stagePatch(ctx, node, live, string(plan.Path))
		if err != nil {
			return err
		}
		j.Patch = &patch
		j.Result = Restored{Volume: v.Ref(), Time: state.time, Inconsistent: state.inconsistent}
		if err := operation.Commit(ctx, j); err != nil {
			discardUnlessRepeated(ctx, node, patch, err)
			return err
		}
	}

	if j.Applied {
		node.DiscardPatch(ctx, *j.Patch)
		return nil
	}
	j.Result.Node = live.node.Name
	if j.Result.Replaced, err = node.ApplyPatch(ctx, *j.Patch); err == nil {
		j.Applied = true
		err = operation.Commit(ctx, j)
	}
	discardUnlessRepeated(ctx, node, *j.Patch, err)
	if err != nil {
		return err
	}
	s.Event(workload.Event{
		Kind: "VolumeRestored", Node: live.node.Name, App: v.App,
		Message: fmt.Sprintf("app %s: restored a path of volume %s to its state of %s",
			v.App, v.Name, j.Result.Time.Format(time.RFC3339)),
	})
	return nil
}

// discardUnlessRepeated deletes a patch's staging directory, unless another attempt follows err. That attempt needs the
// directory to find out whether the patch was applied.
func discardUnlessRepeated(ctx context.Context, node transfer.Node, patch transfer.Patch, err error) {
	if !isInterruption(err) && !operation.HandedOver(ctx) {
		node.DiscardPatch(ctx, patch)
	}
}

// liveFiles is where the services of a volume write.
type liveFiles struct {
	node  topology.Node
	place transfer.Place
	// small means that it is a disk on which the reserve of a node would leave little room.
	small bool
}

func (s *server) liveFiles(v place.Volume) (live liveFiles, err error) {
	if v.Protection.Copies == nil {
		live.place = v.Place
		if live.node, err = s.places.Where(v.Data); err != nil {
			return live, err
		}
	} else {
		d, err := s.settledDisk(v)
		if err != nil {
			return live, err
		}
		if !s.disks.Status(d.Writer, d.ID).Mounted || s.history.Missing(d) {
			return live, api.Unavailablef("its disk is not mounted").WithHint("run `piccolo volume show` to see its state")
		}
		on, _ := d.Volume(v.Key)
		live.place = placeOnDisk(d, on)
		live.small = d.Size < 10*transfer.Reserve
		if live.node, err = s.Cluster.Node(d.Writer); err != nil {
			return live, err
		}
	}
	return live, topology.Understood([]topology.Node{live.node}, transfer.PatchFormat, "--path")
}

// stagePatch extracts one path of the state beside the live files.
func (p *past) stagePatch(
	ctx context.Context, node transfer.Node, live liveFiles, name string,
) (patch transfer.Patch, err error) {
	o := transfer.Options{Only: transfer.Path(name), SkipDevices: true, NoReserve: live.small}
	if p.isWholeArchive() { // a hard link in it has no content of its own
		err := p.headers(ctx, name, func(h *tar.Header) {
			if h.Typeflag == tar.TypeLink && !transfer.Below(h.Linkname, name) {
				o.Only = ""
			}
		})
		if err != nil {
			return patch, err
		}
	}
	staged := false
	err = p.read(ctx, name, func(archive io.Reader) (err error) {
		text := fmt.Sprintf("restoring a path of %s on %s", p.volume.Ref(), live.node.Name)
		archive = io.TeeReader(archive, op.Counting(ctx, text, 0, io.Discard))
		patch, err = node.StagePatch(ctx, live.place, name, archive, o)
		staged = err == nil
		return err
	})
	if err != nil && staged {
		node.DiscardPatch(ctx, patch)
	}
	return patch, err
}

// checkNotMounted returns an error if a running service has a mount at or below a path of a volume. A mount follows its
// directory into the old copy, so the service would write where `volume rm --old` deletes.
func (s *server) checkNotMounted(v place.Volume, name string) error {
	nodes := s.places.Nodes(v.Data)
	if d, ok := s.disks.Of(v.Key); ok {
		nodes = []string{d.Writer}
	}
	for _, app := range s.Apps() {
		record, _, _ := s.Rollout(app.Name)
		for _, service := range app.Services {
			isThere := func(i workload.InstanceStatus) bool {
				return i.Service == service.Name && slices.Contains(nodes, i.Node)
			}
			if record.Stops(service.Name) || !slices.ContainsFunc(s.Status().Placed(app.Name), isThere) {
				continue
			}
			if target := mountWithin(app, service, v, name); target != "" {
				return api.Conflictf("the mount at %s of service %s/%s depends on it", target, app.Name, service.Name).
					WithHint("restore a path inside it, or run `piccolo app stop %s` first", app.Name)
			}
		}
	}
	return nil
}

// mountWithin returns the target of a service's mount whose source or mount point is at or below a path of v, or "".
func mountWithin(app workload.App, service workload.Service, v place.Volume, name string) string {
	for _, m := range service.Spec.Mounts {
		if v.Place.Path != "" && within(m.HostPath(app.Volumes), path.Join(v.Place.Path, name)) {
			return m.Target
		}
		if m.DataKey(app.Name, app.Volumes) != v.Key {
			continue
		}
		source := path.Join("/", m.Subpath)
		if within(source, "/"+name) {
			return m.Target
		}
		if !workload.PathWithin("/"+name, source) {
			continue
		}
		inContainer := path.Join(m.Target, ("/" + name)[len(source):])
		for _, other := range service.Spec.Mounts {
			if within(other.Target, inContainer) {
				return other.Target
			}
		}
		for _, file := range slices.Concat(service.Spec.Secrets, service.Spec.Configs) {
			if within(file.Target, inContainer) {
				return file.Target
			}
		}
	}
	return ""
}

// runPathRestore is `volume restore` with --path.
func runPathRestore(ctx context.Context, c op.Doer, whole RestoreRequest, name string) (op.Output, error) {
	if whole.All || whole.As != "" || whole.Node != "" || whole.IgnoreNewer || whole.SkipDamaged {
		return op.Output{}, api.Invalidf("--path cannot be combined with --all, --as, --node, --ignore-newer or --skip-damaged")
	}
	r := PathRestoreRequest{PastPath: PastPath{Volume: whole.Volume, Path: pathArgument(name), PastState: whole.pastState()}}
	if err := RestorePath.Check(r); err != nil {
		return op.Output{}, err
	}
	question := fmt.Sprintf("Replace %s in %s with an earlier state, while its services run?", r.shownName(), r.Volume)
	if err := op.TerminalOf(ctx).Confirm(question); err != nil {
		return op.Output{}, err
	}
	var done Restored
	err := operation.Call(ctx, c, func(id string) (err error) {
		r.ID = id
		done, err = RestorePath.Call(ctx, c, r)
		return err
	})

	text := fmt.Sprintf("Restored %s to its state of %s.", r.shownName(), done.Time.Local().Format(time.DateTime))
	if done.Replaced != "" {
		text += fmt.Sprintf(" What it replaced is kept until you run `piccolo volume rm %s --old`.", r.Volume)
	}
	if done.Inconsistent != "" {
		text += " The backup is inconsistent, so check the data: " + done.Inconsistent + "."
	}
	return op.Output{Value: []Restored{done}, Text: text}, err
}
