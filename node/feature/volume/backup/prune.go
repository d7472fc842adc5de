package backup

import (
	"context"
	"fmt"
	"slices"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
)

// Pruned is the outcome of Prune.
type Pruned struct {
	// Deleted counts the archives, or the parts of a continuous backup.
	Deleted int `json:"deleted"`
}

// Prune applies a volume's present retention to the backups that were made with a longer one.
var Prune = op.Op[Selection, Pruned]{
	ID: "pruneBackups", Route: "POST /api/v1/backups/prunes", Summary: "apply a shortened retention to existing backups",
	Needs: auth.BackupsWrite, ServedBy: op.Leader, Flags: op.Long,
	Audit: func(s Selection) (string, string) { return "prune backups", s.Name },
}

func (s *Service) prune(ctx context.Context, _ auth.Principal, r Selection) (out Pruned, err error) {
	all := s.tasks()
	i := slices.IndexFunc(all, func(t task) bool { return t.name == r.Name && t.name != clusterName && t.dir() != "" })
	if i < 0 {
		return out, api.NotFoundf("volume %.80q has no scheduled backups", r.Name).WithHint("run `piccolo backup status` to list the scheduled backups")
	}
	t := all[i]
	defer func() { err = Explain(err, "cannot prune the backups of %s", t.name) }()
	ctx, leave, err := s.enter(ctx, t)
	if err != nil {
		return out, err
	}
	defer leave()
	st, err := s.Open(ctx, t.To)
	if err != nil {
		return out, err
	}
	defer st.Close()
	if err := st.Delete(ctx, (&Series{Dir: t.dir()}).state(keepName)); err != nil {
		return out, err
	}
	series, l, err := s.series(ctx, st, t)
	if err != nil {
		return out, err
	}
	old := series.expired(parse(l.Complete), s.h.Now(), t.every())
	if t.protected() {
		old = s.Disks.Expired(series, l, s.h.Now())
	}
	return Pruned{len(old)}, st.Delete(ctx, old...)
}

// series lists the backups of a task, and announces a shortened retention.
func (s *Service) series(ctx context.Context, st *Store, t task) (*Series, Listing, error) {
	r, l, err := st.Series(ctx, t.dir(), t.keep())
	if r.shortened {
		s.h.Event(workload.Event{
			Kind: "BackupKeepShortened", App: t.data.App,
			Message: fmt.Sprintf("app %s: the shorter `keep` of volume %s applies only to new backups; "+
				"an administrator can apply it to the existing ones with `piccolo backup prune %s`", t.data.App, t.data.Name, t.name),
		})
	}
	return r, l, err
}

type pruneFlags struct {
	Name string `arg:""`
	Yes  bool   `help:"do not ask for confirmation"`
}

func pruneCommand() op.Command {
	return op.Command{
		Path: "backup prune", Args: "VOLUME", Usage: "apply a shortened `keep` to a volume's existing backups",
		Help:     "A backup is kept for as long as `keep` said when it was made. This command applies the present `keep` instead.",
		Examples: []string{"piccolo backup prune shop/pgdata"},
		Action: op.Custom(func(ctx context.Context, c op.Doer, f pruneFlags) (op.Output, error) {
			if err := op.TerminalOf(ctx).Confirm("Delete the backups of " + f.Name + " that are older than its present `keep`?"); err != nil {
				return op.Output{}, err
			}
			done, err := Prune.Call(ctx, c, Selection{f.Name})
			return op.Output{Value: done, Text: fmt.Sprintf("Backups of %s pruned: %d deleted.", f.Name, done.Deleted)}, err
		}),
	}
}
