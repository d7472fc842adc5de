package volumebackup

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
)

// Pruned is the outcome of Prune.
type Pruned struct {
	// Deleted counts the archives, or the parts of a continuous backup.
	Deleted int `json:"deleted"`
	// SharedWith lists the other volumes for whose sake the backups of a deleted disk were kept.
	SharedWith []string `json:"shared_with,omitempty"`
}

// PruneRequest selects the backups to prune.
type PruneRequest struct {
	Selection
	// Deleted also deletes the backups of earlier volumes of the same name.
	Deleted bool `json:"-" query:"deleted" help:"also delete the backups of earlier volumes of that name"`
	// Shared extends Deleted to the deleted disks that also had other volumes, which lose those backups too.
	Shared bool `json:"-" query:"shared" help:"with --deleted, include deleted disks that also had other volumes"`
}

// Prune applies a volume's present retention to the backups that were made with a longer one.
var Prune = op.Op[PruneRequest, Pruned]{
	ID:         "pruneBackups",
	Route:      "POST /api/v1/backups/prunes",
	Summary:    "apply a shortened retention to existing backups",
	Needs:      auth.BackupsWrite,
	ServedBy:   op.Leader,
	Flags:      op.Long,
	Repeatable: op.Always[PruneRequest],
	Check: func(r PruneRequest) error {
		if r.Shared && !r.Deleted {
			return api.Invalidf("--shared requires --deleted")
		}
		return nil
	},
	Audit: func(r PruneRequest) (string, string) {
		if r.Shared {
			return "prune backups, also of deleted volumes and their disks", r.Name
		}
		if r.Deleted {
			return "prune backups, also of deleted volumes", r.Name
		}
		return "prune backups", r.Name
	},
}

// prune serves Prune.
func (s *Service) prune(ctx context.Context, _ auth.Principal, r PruneRequest) (out Pruned, err error) {
	all := s.tasks()
	i := slices.IndexFunc(all, func(t task) bool { return t.name == r.Name && t.name != clusterName && t.dir() != "" })
	if i < 0 {
		return out, api.NotFoundf("volume %.80q has no scheduled backups", r.Name).
			WithHint("run `piccolo backup status` to list the scheduled backups")
	}
	t := all[i]
	defer func() { err = Explain(err, "cannot prune the backups of %s", t.name) }()
	ctx, leave, err := s.awaitTurn(ctx, t)
	if err != nil {
		return out, err
	}
	defer leave()
	defer func() {
		if err != nil && ctx.Err() != nil { // the client repeats the request after a change of the leader
			err = context.Cause(ctx)
		}
	}()
	st, err := s.Open(ctx, t.To)
	if err != nil {
		return out, err
	}
	defer st.Close()

	var deleted []string
	if r.Deleted {
		spans, err := s.deletedSpans(ctx, st, t, all)
		if err != nil {
			return out, err
		}
		deleted, out.SharedWith = objectsToPrune(spans, st.root, r.Shared)
	}

	// Without the record of the earlier retention, the present one applies to all backups.
	if err := st.Delete(ctx, (&Series{Dir: t.dir()}).statePath(keepName)); err != nil {
		return out, err
	}
	series, l, err := s.listSeries(ctx, st, t)
	if err != nil {
		return out, err
	}
	var old []string
	if t.protected() {
		old, err = s.Disks.Expired(ctx, st, series, l, s.h.Now(), r.Deleted)
	} else {
		old, err = st.expiredOf(ctx, series, parseArchives(l.Complete), s.h.Now(), t.every())
	}
	if err != nil {
		return out, err
	}

	seen := map[string]bool{}
	old = slices.DeleteFunc(append(deleted, old...), func(name string) (repeated bool) {
		name = path.Join(st.root, name)
		repeated = seen[name]
		seen[name] = true
		return repeated
	})
	if slices.ContainsFunc(old, func(name string) bool { return s.readers.has(t.To, st, name) }) {
		return out, api.Conflictf("one of them is being restored").WithHint("try again when that has ended")
	}
	out.Deleted = len(old)
	if err := st.Delete(ctx, old...); err != nil {
		return out, err
	}
	return out, s.sweepAll(ctx, st, Dir(t.data.App, t.data.Name), r.Deleted)
}

// sweepAll deletes the unneeded packs in dir, and with former also those from before the cluster got new keys.
func (s *Service) sweepAll(ctx context.Context, st *Store, dir string, former bool) error {
	if err := sweep(ctx, st.repository(dir)); err != nil || !former {
		return err
	}
	stores, err := s.formerStores(ctx, st)
	for _, old := range stores {
		if used, listErr := old.hasMarker(ctx, old.root); used {
			err = cmp.Or(err, sweep(ctx, old.repository(dir)))
		} else {
			err = cmp.Or(err, listErr)
		}
	}
	return err
}

// deletedSpans returns the spans of the earlier volumes with the name of t, except those of a disk that is still
// needed.
func (s *Service) deletedSpans(ctx context.Context, st *Store, t task, all []task) (spans []Span, _ error) {
	c, err := s.catalog(ctx, st, t.data)
	if err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(c.spans, func(sp Span) bool { return sp.Present && sp.oldKeys == "" }) {
		return nil, api.Conflictf("the present volume has no backup yet").
			WithHint("run `piccolo backup now %s` first", t.name)
	}
	for _, sp := range c.spans {
		if c.mayDelete(sp, all) {
			spans = append(spans, sp)
		}
	}
	return spans, c.incomplete
}

// objectsToPrune returns the objects of the spans. Unless shared is set, it skips those that also contain other
// volumes, and returns the names of these volumes.
func objectsToPrune(spans []Span, root string, shared bool) (objects, spared []string) {
	for _, sp := range spans {
		if len(sp.SharedWith) > 0 && !shared {
			spared = append(spared, sp.SharedWith...)
			continue
		}
		for _, name := range sp.Objects {
			objects = append(objects, path.Join("..", cmp.Or(sp.oldKeys, root), name))
		}
	}
	slices.Sort(spared)
	return objects, slices.Compact(spared)
}

// mayDelete reports whether `backup prune --deleted` may delete a span. The objects of a disk are shared by all its
// volumes, so they stay while the disk is backed up or has backups of the present volume.
func (c catalog) mayDelete(sp Span, scheduled []task) bool {
	if sp.Present {
		return false
	}
	if sp.Disk == "" {
		return true
	}
	stillBackedUp := slices.ContainsFunc(scheduled, func(t task) bool { return t.disk == sp.Dir })
	hasPresentVolume := slices.ContainsFunc(c.spans, func(o Span) bool { return o.Present && o.Dir == sp.Dir })
	return !stillBackedUp && !hasPresentVolume
}

// listSeries lists the backups of a task, and announces a shortened retention.
func (s *Service) listSeries(ctx context.Context, st *Store, t task) (*Series, Listing, error) {
	r, l, err := st.Series(ctx, t.dir(), t.keep())
	if r.shortened {
		s.h.Event(workload.Event{
			Kind: "BackupKeepShortened", App: t.data.App,
			Message: fmt.Sprintf("app %s: the shorter `keep` of volume %s applies only to new backups; "+
				"an administrator can apply it to the existing ones with `piccolo backup prune %s`",
				t.data.App, t.data.Name, t.name),
		})
	}
	return r, l, err
}

type pruneFlags struct {
	PruneRequest
	Yes bool `help:"do not ask for confirmation"`
}

func pruneCommand() op.Command {
	return op.Command{
		Path: "backup prune", Args: "VOLUME", Usage: "apply a shortened `keep` to a volume's existing backups",
		Help: "A backup is kept for as long as `keep` said when it was made. " +
			"This command applies the present `keep` instead. " +
			"The last backup of a volume that was deleted and created again never expires: --deleted deletes it.",
		Examples: []string{"piccolo backup prune shop/pgdata", "piccolo backup prune shop/pgdata --deleted"},
		Action:   op.Custom(runPrune),
	}
}

func runPrune(ctx context.Context, c op.Doer, f pruneFlags) (op.Output, error) {
	question := "Delete the backups of " + f.Name + " that are older than its present `keep`"
	if f.Deleted {
		question += ", and those of deleted volumes of that name"
		if f.Shared {
			question += ", including the other volumes on their deleted disks"
		}
	}
	if err := op.TerminalOf(ctx).Confirm(question + "?"); err != nil {
		return op.Output{}, err
	}
	done, err := Prune.Call(ctx, c, f.PruneRequest)
	text := fmt.Sprintf("Backups of %s pruned: %d deleted.", f.Name, done.Deleted)
	if len(done.SharedWith) > 0 {
		text += fmt.Sprintf(" The backups of a deleted disk were kept, because they also contain %s. "+
			"To delete them too, add --shared.", strings.Join(done.SharedWith, ", "))
	}
	return op.Output{Value: done, Text: text}, err
}
