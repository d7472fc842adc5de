package transfer

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	securejoin "github.com/cyphar/filepath-securejoin"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/agent/hostpath"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/host/machine"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// maxJobs limits the transfers that the masters run on one node at a time, and separately the measurements.
const maxJobs = 4

// ServeNode lets the masters run transfers on a node.
func ServeNode(n *feature.Node) {
	node := local{Node: n, running: new(keyedLock)}
	here := Node{node.runGuarded}
	transfers := make(chan struct{}, maxJobs)
	measurements := make(chan struct{}, maxJobs)
	n.Handle(checksStream, node.serveChecks)
	n.Handle(streamName, func(ctx context.Context, request json.RawMessage, s io.ReadWriter) error {
		var j job
		if err := json.Unmarshal(request, &j); err != nil {
			return err
		}
		switch j.Do {
		case doStat:
			select {
			case measurements <- struct{}{}:
				defer func() { <-measurements }()
			case <-ctx.Done():
				return ctx.Err()
			}
		case doExport, doCapture, doSend, doStage, doStagePatch, doPrepare:
			select {
			case transfers <- struct{}{}:
				defer func() { <-transfers }()
			default:
				return api.Unavailablef("too many volume transfers on this node: the limit is %d", maxJobs).
					WithHint("try again later")
			}
		}
		switch j.Do {
		case doExport:
			_, err := here.run(ctx, j, nil, s)
			return err
		case doCapture:
			return node.capture(ctx, j, s)
		case doSend:
			return node.send(ctx, j, s)
		case doCompare, doStagePatch:
			_, err := here.run(ctx, j, s, s)
			return err
		case doStage, doPrepare:
			return replyTo(s)(here.run(ctx, j, s, nil))
		}
		return replyTo(s)(here.run(ctx, j, nil, nil))
	})
}

// keyedLock admits one caller per key at a time.
type keyedLock struct{ taken sync.Map }

// lock waits until key is free or ctx is done. The caller must call done to free the key.
func (t *keyedLock) lock(ctx context.Context, key string) (done func(), err error) {
	mine := make(chan struct{})
	for {
		other, busy := t.taken.LoadOrStore(key, mine)
		if !busy {
			return func() {
				t.taken.Delete(key)
				close(mine)
			}, nil
		}
		select {
		case <-other.(chan struct{}):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// replyTo returns a function that writes the result of a job to w, or passes on its error.
func replyTo(w io.Writer) func(result, error) error {
	return func(r result, err error) error {
		if err != nil {
			return err
		}
		return json.NewEncoder(w).Encode(r)
	}
}

// Here returns the node on which this process runs.
func Here(n *feature.Node) Node { return Node{local{Node: n, running: new(keyedLock)}.runGuarded} }

type local struct {
	*feature.Node
	running *keyedLock
}

// runGuarded runs a job so that it ends, and frees its slot, even if its file system hangs.
func (n local) runGuarded(ctx context.Context, j job, in io.Reader, out io.Writer) (result, error) {
	path := cmp.Or(j.Place.Image, j.Place.Path, n.PodmanRoot)
	return hostpath.Work(ctx, n.Paths, path, func(ctx context.Context) (result, error) {
		// A measurement may also hang on a mount below the path, so each place may block only one thread.
		// An interrupted import removes the volume that it has created, which the next one must not use meanwhile. A discard
		// waits for that too, so that the volume is gone when the master reports the failure.
		kind := j.Do
		if j.Do == doDiscard {
			kind = doStage
		}
		if kind == doStat || kind == doStage {
			done, err := n.running.lock(ctx, kind+" "+j.Place.String())
			if err != nil {
				return result{}, err
			}
			defer done()
		}
		return n.run(ctx, j, in, out)
	})
}

// run resolves the job's place to a path. It answers the jobs that only inspect it, and passes the others to the
// privileged command.
func (n local) run(ctx context.Context, j job, in io.Reader, out io.Writer) (r result, err error) {
	if j.Place.Image != "" {
		r, err = runPrivileged(ctx, n.Program, j, nil, out)
		r.Usage.Exists = err == nil
		if j.Do == doExists && err != nil && api.Classify(err).Kind == api.KindNotFound {
			err = nil
		}
		return r, err
	}

	j.OnHostPath = j.Place.isHostPath()
	volume := j.Place.Volume
	if j.Do == doRemove && volume != "" { // the replaced contents are in the volume's directory too
		return r, RemoveVolume(ctx, n.Node, volume)
	}
	if j.ForDisplay {
		if path := n.findKnown(j.Place); path != "" {
			r.Usage, err = stat(ctx, path)
			return r, err
		}
	}
	path, err := n.find(ctx, j.Place)
	if err == nil && path == "" && j.Do == doStage {
		path, err = n.create(context.WithoutCancel(ctx), j.Place) // must finish, or the volume could be left behind
		defer func() {
			if err != nil && path != "" {
				err = errors.Join(err, n.Podman.RemoveVolume(context.WithoutCancel(ctx), volume))
			}
		}()
	}
	switch {
	case err != nil:
		return r, err
	case j.Do == doExists:
		var info unix.Stat_t
		r.Usage.Exists = unix.Stat(path, &info) == nil
		r.Usage.Inode = info.Ino
		r.Usage.Empty = info.Mode&unix.S_IFMT == unix.S_IFDIR && isEmpty(path)
		r.Usage.Created = created(path)
		r.Usage.Kept = siblings(path, oldSuffix)
		r.Usage.Project = j.userProject(path)
		return r, nil
	case (j.Do == doSetAside || j.Do == doDiscard) && path == "":
		return r, nil
	case j.Do == doStat && path == "":
		r.Usage, err = roomIn(filepath.Join(n.PodmanRoot, "volumes")) // it may be a disk of its own
		return r, err
	case j.Do == doStat:
		r.Usage, err = stat(ctx, path)
		return r, err
	case path == "":
		return r, api.NotFoundf("volume %s not found", volume)
	}

	j.Place = Place{Path: path, Binds: j.Place.Binds}
	if j.Do == doCompare {
		if done, err := j.compareQuickly(path, out); done {
			return r, err
		}
	}
	if in == nil {
		return runPrivileged(ctx, n.Program, j, nil, out)
	}
	source := &source{Reader: in}
	r, err = runPrivileged(ctx, n.Program, j, source, out)
	return r, cmp.Or(source.failed(), err)
}

// RemoveVolume deletes a Podman volume on this node, so that a power cut cannot bring it back.
func RemoveVolume(ctx context.Context, n *feature.Node, name string) error {
	if err := n.Podman.RemoveVolume(ctx, name); err != nil {
		return err
	}
	// The volumes may be on another disk than Podman's database.
	return machine.Settle(ctx, n.PodmanRoot, filepath.Join(n.PodmanRoot, "volumes"))
}

// find returns the path of a place's files without symlinks, or "" if there is no such Podman volume.
func (n local) find(ctx context.Context, p Place) (string, error) {
	if p.Volume == "" {
		return securejoin.SecureJoinVFS("/", p.Path, guardedLinks(p.Binds))
	}
	all, err := n.Podman.Volumes(ctx)
	if err != nil {
		return "", err
	}
	return findVolume(all, p)
}

// findKnown is like find without asking Podman. It returns "" unless the place is a known volume that is still there.
func (n local) findKnown(p Place) string {
	path, _ := findVolume(n.Podman.KnownVolumes(), p) // find reports the errors
	return path
}

// findVolume returns the directory of a place among Podman's volumes, or "" if it is not among them.
func findVolume(all []podman.Volume, p Place) (string, error) {
	i := slices.IndexFunc(all, func(v podman.Volume) bool { return v.Name == p.Volume })
	if i < 0 {
		return "", nil
	}
	v := all[i]
	owner := v.Labels[workload.LabelApp]
	mustBeOwn := p.App != "" && p.Definition.Name == ""
	if mustBeOwn && owner != "" && owner != p.App {
		return "", api.Conflictf("volume %s belongs to another app", v.Name)
	}
	if v.Driver != "local" || v.Options["device"] != "" || v.Options["type"] != "" {
		return "", api.Conflictf("volume %s was created with a driver or driver_opts, "+
			"so its files are not stored by Podman", v.Name).
			WithHint("use `podman volume` on its node")
	}
	if _, err := os.Stat(filepath.Dir(v.Mountpoint)); err != nil {
		return "", api.Unavailablef("the files of volume %s are missing: %w", v.Name, err).WithHint("mount their disk")
	}
	return securejoin.SecureJoin("/", v.Mountpoint)
}

// findAll returns places that have only the paths of the given ones, which must exist.
func (n local) findAll(ctx context.Context, places []Place) (found []Place, _ error) {
	for _, p := range places {
		path, err := n.find(ctx, p)
		if err != nil {
			return nil, err
		} else if path == "" {
			return nil, api.NotFoundf("volume %s not found", p.Volume)
		}
		found = append(found, Place{Path: path})
	}
	return found, nil
}

// guardedLinks is the host's file system, except that it refuses to read symlinks below the listed directories.
type guardedLinks []string

func (guardedLinks) Lstat(name string) (os.FileInfo, error) { return os.Lstat(name) }

func (g guardedLinks) Readlink(name string) (string, error) {
	for _, bind := range g {
		dir, err := securejoin.SecureJoin("/", bind)
		if err != nil {
			return "", err
		}
		if name := filepath.Clean(name); strings.HasPrefix(name, dir+"/") {
			return "", api.Conflictf("%s is a symbolic link that the app's containers can change, "+
				"because they mount %s", name, bind).
				WithHint("replace the link with a directory, or mount its target instead")
		}
	}
	return os.Readlink(name)
}

// create creates the Podman volume as the agent would, and returns its directory.
func (n local) create(ctx context.Context, p Place) (string, error) {
	d := p.Definition
	if cmp.Or(d.Driver, "local") != "local" || d.DriverOpts["device"] != "" || d.DriverOpts["type"] != "" {
		return "", api.Conflictf("volume %s has a driver or driver_opts, so its files are not stored by Podman",
			p.Volume)
	}
	labels := map[string]string{}
	maps.Copy(labels, p.Definition.Labels)
	labels[workload.LabelCluster] = n.ClusterID
	labels[workload.LabelApp] = p.App
	v := podman.Volume{Name: p.Volume, Options: p.Definition.DriverOpts, Labels: labels, KeepOwner: true}
	if _, err := n.Podman.EnsureVolume(ctx, v); err != nil {
		return "", err
	}
	return n.find(ctx, p)
}
