package anonymous

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/node/agent/runner"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

const (
	// name identifies the feature in plans, reports and calls.
	name = "anonymous"
	// maxReported limits a report. Further old copies appear when the user has deleted some.
	maxReported = 200
)

// request asks a node to delete a volume, to make it an old copy, to mark it as saved, to expect one, or to pass
// volumes to the next containers of their slots.
type request struct {
	Saved  string                  `json:"saved,omitempty"`
	Leave  string                  `json:"leave,omitempty"`
	Remove string                  `json:"remove,omitempty"`
	Expect *runner.AnonymousVolume `json:"expect,omitempty"`
	Next   runner.Anonymous        `json:"next,omitempty"`
}

// keeper is the runner.Keeper of a node.
type keeper struct {
	*feature.Node
	here transfer.Node
	// protected holds the plan's part: mount targets by instance ID.
	protected atomic.Pointer[map[string][]string]
	changed   chan struct{}
	// deleting keeps a request from choosing an old copy that is being pruned.
	deleting sync.Mutex
	// expected holds the names of the incoming volumes whose master is still connected. deleting guards it.
	expected map[string]bool
	writes   writes
}

// ServeNode adds the part that runs on every node.
func ServeNode(n *feature.Node) {
	k := &keeper{Node: n, here: transfer.Here(n), changed: make(chan struct{}, 1), expected: map[string]bool{}}
	k.writes = writes{seeds: map[string]string{}, suspected: make(chan struct{}, 1)}
	k.protected.Store(&map[string][]string{})
	n.Runner.SetKeeper(k)
	n.OnPlan(name, func(part json.RawMessage) {
		var protected map[string][]string
		_ = json.Unmarshal(part, &protected) // most plans have none
		k.protected.Store(&protected)
	})
	n.Handle(name, k.handle)
	k.addFormer()
	k.report(n.Runner.Anonymous())
	n.Go(k.run)
	n.Go(k.watchWrites)
}

func (k *keeper) Protected(instance string) []string { return (*k.protected.Load())[instance] }

func (k *keeper) VolumesChanged() {
	wake.Up(k.changed)
	wake.Up(k.writes.suspected)
}

func (k *keeper) Enclosed(dir, sub string) bool { return transfer.Marked(dir, sub) }

// Enclose copies an anonymous volume to the directory sub of the protected data in dir, and marks that directory. Files
// that are already there stay, unless replace is set.
func (k *keeper) Enclose(ctx context.Context, volume, dir, sub string, replace bool) error {
	from := transfer.Place{Volume: volume}
	to := transfer.Place{Path: filepath.Join(dir, sub), Binds: []string{dir}}
	there, err := k.here.Stat(ctx, to)
	if err != nil {
		return err
	}
	if replace || !there.Exists || there.Empty {
		source, err := k.here.Stat(ctx, from)
		if err != nil {
			return err
		}
		_, total, _ := disk.Space(dir) // a protected disk may be smaller than the usual reserve
		if err := there.CheckRoom("on the volume", source.Needs(), min(transfer.Reserve, total/10)); err != nil {
			return err
		}
		staged, err := transfer.Copy(ctx, k.here, from, k.here, to, transfer.Options{NoReserve: true}, "")
		if err != nil {
			return err
		}
		defer staged.Discard(ctx)
		if _, err := staged.Commit(ctx); err != nil {
			return err
		}
	}
	return k.here.Mark(ctx, to)
}

func (k *keeper) handle(ctx context.Context, body json.RawMessage, s io.ReadWriter) error {
	var r request
	if err := json.Unmarshal(body, &r); err != nil {
		return err
	}
	if r.Expect != nil {
		return k.expect(ctx, *r.Expect, s)
	}
	k.deleting.Lock()
	defer k.deleting.Unlock()
	if r.Leave != "" {
		leave := func(list runner.Anonymous) runner.Anonymous { return list.Leave(time.Now(), r.Leave) }
		return k.Runner.ChangeAnonymous(leave)
	}
	if r.Saved != "" {
		return k.Runner.ChangeAnonymous(func(list runner.Anonymous) runner.Anonymous {
			if at := list.Index(r.Saved); at >= 0 {
				list[at].Saved = true
			}
			return list
		})
	}
	if r.Remove != "" {
		if k.Runner.Anonymous().Index(r.Remove) < 0 {
			return api.NotFoundf("the volume has already been deleted")
		}
		return k.remove(ctx, r.Remove)
	}
	for _, v := range r.Next {
		if k.abandoned().Index(v.Name) >= 0 { // it may be partly deleted
			return api.Interruptedf("the transfer of %s was interrupted", v.Target).WithHint("try again")
		}
		if exists, err := k.here.Exists(ctx, transfer.Place{Volume: v.Name}); err != nil || !exists {
			return cmp.Or[error](err, api.NotFoundf("the old copy of %s has been deleted", v.Target))
		}
	}
	return k.Runner.ChangeAnonymous(func(list runner.Anonymous) runner.Anonymous { return withNext(list, r.Next) })
}

// withNext returns list with next as the only volumes that wait for their slots and targets.
func withNext(list, next runner.Anonymous) runner.Anonymous {
	for _, v := range next {
		if at := list.Index(v.Name); at < 0 {
			list = append(list, v)
		} else if list[at].Old() {
			list[at].Slot = v.Slot // the copy of a slot that no longer exists goes to another one
			list[at].Incoming = false
		}
		for i, o := range list {
			if o.Slot == v.Slot && o.Target == v.Target && o.Old() {
				list[i].Next = o.Name == v.Name
				list[i].Problem = ""
			}
		}
	}
	return list
}

func (k *keeper) remove(ctx context.Context, volume string) error {
	if err := transfer.RemoveVolume(ctx, k.Node, volume); errors.Is(err, podman.ErrInUse) {
		return api.Conflictf("a container still uses the volume").WithHint("try again when it has been removed")
	} else if err != nil {
		return err
	}
	// The record goes last: without it, no command could list or delete the volume.
	return k.Runner.ChangeAnonymous(func(list runner.Anonymous) runner.Anonymous {
		return slices.DeleteFunc(list, func(v runner.AnonymousVolume) bool { return v.Name == volume })
	})
}

// run prunes, reports and announces the old copies after each change.
func (k *keeper) run(ctx context.Context) error {
	announced := k.Runner.Anonymous()
	retry := k.removeAbandoned(ctx)
	for loop.Wait(ctx, k.changed, retry) {
		retry = k.removeAbandoned(ctx)
		list := k.prune(ctx)
		k.report(list)
		for _, v := range list {
			at := announced.Index(v.Name)
			wasOld := at >= 0 && announced[at].Old()
			if prunable(v) && !wasOld {
				k.event(v, " is no longer in use, and is kept as old copy ", ref(v), ": see `piccolo volume ls`")
			}
		}
		announced = list
	}
	return nil
}

func (k *keeper) event(v runner.AnonymousVolume, text ...any) {
	app, service, _ := splitSlot(v.Slot)
	subject := []any{"app ", app, ": the anonymous volume of ", service, " at ", v.Target}
	k.Event("OldCopy", app, v.Name, workload.SeverityWarning, workload.Say(slices.Concat(subject, text)...))
}

// report reports the current volumes, and the newest old copies that fit.
func (k *keeper) report(list runner.Anonymous) {
	list = slices.DeleteFunc(slices.Clone(list), func(v runner.AnonymousVolume) bool { return v.Incoming })
	for i := 0; len(list) > maxReported && i < len(list); i++ {
		if list[i].Old() {
			list = slices.Delete(list, i, i+1)
			i--
		}
	}
	if len(list) == 0 {
		list = nil
	}
	k.Report(name, list)
}

// prunable reports whether v is an old copy that no container is about to receive. Only such a volume may be pruned.
func prunable(v runner.AnonymousVolume) bool { return v.Old() && !v.Next && !v.Incoming }

// prune deletes the old copies that have no written files, and returns the volumes that exist.
func (k *keeper) prune(ctx context.Context) runner.Anonymous {
	k.deleting.Lock()
	defer k.deleting.Unlock()
	list := slices.Clone(k.Runner.Anonymous())
	if !slices.ContainsFunc(list, prunable) {
		return list
	}
	dirs, err := k.directories(ctx)
	if err != nil {
		return list
	}
	list = slices.DeleteFunc(list, func(v runner.AnonymousVolume) bool {
		if !prunable(v) || !holdsNothing(v, dirs[v.Name]) {
			return false
		}
		err := k.remove(ctx, v.Name)
		return err == nil
	})
	// The record of a missing volume stays, because its disk may return.
	return slices.DeleteFunc(list, func(v runner.AnonymousVolume) bool { return dirs[v.Name] == "" })
}

func isEmpty(dir string) bool {
	f, err := os.Open(dir)
	if err != nil {
		return false
	}
	defer f.Close()
	_, err = f.Readdirnames(1)
	return errors.Is(err, io.EOF)
}

// splitSlot is the inverse of workload.SlotName.
func splitSlot(slot string) (app, service, number string) {
	app, rest, _ := strings.Cut(slot, "/")
	service, number, _ = strings.Cut(rest, "/")
	return app, service, number
}

// ref returns a volume's name on the command line.
func ref(v runner.AnonymousVolume) string {
	app, service, _ := splitSlot(v.Slot)
	return app + "/" + service + "-" + v.Name[:min(len(v.Name), 8)]
}
