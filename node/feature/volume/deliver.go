package volume

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/volume/disk"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/tree"
	"piccolo.io/piccolo/topology"
)

// maxShared limits a request whose files go to several nodes, and so must be held in memory.
const maxShared = 8 << 20

// holder is a node with current files of a project path, and their directory there.
type holder struct{ node, path string }

// holders returns the nodes that have current files at or below an app's project path. For a protected volume, those
// are in its directory on the disk.
func (s *server) holders(app, projectPath string) (list []holder) {
	for _, c := range s.copies() {
		h := holder{c.Node, projectPath}
		if c.Old || c.key != app+":"+c.Path || !workload.PathWithin(c.Path, projectPath) {
			continue
		}
		if r, ok := s.disks.Of(c.key); ok && c.Disk != nil {
			v, _ := r.Volume(c.key)
			if c.Path != projectPath {
				continue
			} else if v.Stage == disk.Settled || v.Stage == disk.Leaving {
				h.path = r.Path(v)
			}
		}
		if !slices.Contains(list, h) {
			list = append(list, h)
		}
	}
	return list
}

// targetRevision returns the revision that an app runs or is changing to, or the zero App.
func (s *server) targetRevision(name string) workload.App {
	for _, app := range s.Apps() {
		if app.Name == name {
			return app
		}
	}
	return workload.App{}
}

// onHolders calls do for each node that has a project path, with the request's body.
func (s *server) onHolders(
	r deploy.FilesRequest,
	from string,
	do func(n topology.Node, path string, d transfer.Delivery, body io.Reader) error,
) error {
	d := transfer.Delivery{
		ID: r.Delivery, From: from, Digest: r.Digest, Plain: workload.OwnPath(r.App, r.Name),
		Overwrite: r.Conflicts == deploy.Overwrite, Keep: r.Conflicts == deploy.Keep,
		Paths: r.Paths(), Inspect: r.Inspect,
	}
	holders := s.holders(r.App, d.Plain)
	body := func() io.Reader { return r.From }
	if len(holders) > 1 {
		all, err := io.ReadAll(io.LimitReader(r.From, maxShared+1))
		if err != nil {
			return err
		} else if len(all) > maxShared {
			return api.Invalidf("%s is on several nodes, so its changes may have at most %d MiB",
				d.Plain, maxShared>>20)
		}
		body = func() io.Reader { return bytes.NewReader(all) }
	}
	for _, h := range holders {
		n, err := s.Cluster.Node(h.node)
		if err != nil { // removed
			continue
		} else if n.Lost() {
			lost := api.Unavailablef("cannot compare %s: its node %s is lost", d.Plain, n.Name).
				WithHint("deploy again when the node is back")
			return cmp.Or[error](s.places.Restarting(n.ID), lost)
		}
		if err := do(n, h.path, d, body()); err != nil {
			return err
		}
	}
	return nil
}

// compareFiles serves deploy.CompareFiles.
func (s *server) compareFiles(
	ctx context.Context, p auth.Principal, r deploy.FilesRequest,
) (deploy.FilesComparison, error) {
	if err := s.Fresh(ctx); err != nil {
		return deploy.FilesComparison{}, err
	}
	if err := s.Cluster.MayReach(p, r.App); err != nil {
		return deploy.FilesComparison{}, err
	}
	app := s.targetRevision(r.App)
	own := workload.OwnPath(r.App, r.Name)
	current, mounted := app.Deliveries()[r.Name]
	unchanged := deploy.FilesComparison{Delivery: current, Secret: app.FirstContents(own)}
	if _, removed := s.Cluster.App(r.App); removed == nil && app.Name == "" {
		return unchanged, api.Unavailablef("app %s is being changed", r.App).WithHint("try again")
	}

	var nodes []transfer.Comparison
	var err error
	needsExec := mounted || len(s.holders(r.App, own)) > 0
	if needsExec && auth.Authorize(p, auth.ContainersExec, auth.OfApp(r.App)) != nil {
		err = &api.Error{
			Kind:    api.KindDenied,
			Err:     auth.ErrDenied,
			Message: "delivering edits to " + own + " requires the right to exec",
			Hint: "deploy as an administrator or as an operator with --exec; " +
				"for a Git source, run `piccolo deploy --from` with --exec",
		}
	}
	if err == nil {
		err = s.onHolders(r, current, func(n topology.Node, path string, d transfer.Delivery, body io.Reader) error {
			c, err := transfer.On(s.Host, n.ID).Compare(ctx, path, d, body)
			if c.Exists {
				nodes = append(nodes, c)
			}
			return err
		})
	}

	// A failed comparison fails the deploy if the user's choices or edits would be dropped. An app that has never had a
	// delivery is deployed with a warning instead, unless the client is going to repeat the comparison.
	switch {
	case err == nil:
		out := decideDelivery(r, unchanged, nodes)
		addFindings(&out, nodes)
		if app.Name == "" && len(nodes) == 0 {
			out.Others = s.writersOfName(p, r.Name)
		}
		return out, nil
	case !r.Paths().IsZero():
		return unchanged, err
	case current == "" && r.Conflicts == "" && !errors.Is(err, op.ErrInterrupted):
		unchanged.Skipped = skipReason(api.Classify(err))
	case tree.DigestOf(current) != r.Digest:
		return unchanged, err
	}
	return unchanged, nil
}

// skipReason returns the text of the warning for a failed comparison.
func skipReason(err *api.Error) string {
	if err.Hint == "" {
		return err.Message
	}
	return err.Message + "; " + err.Hint
}

// writersOfName returns, by app, the services that write or wrote to the given name in their app's own space.
func (s *server) writersOfName(p auth.Principal, name string) map[string][]string {
	all := map[string][]string{}
	add := func(app, path string, services ...string) {
		if path == workload.OwnPath(app, name) && p.Sees(app) {
			all[app] = slices.Compact(slices.Sorted(slices.Values(append(all[app], services...))))
		}
	}
	for _, kept := range s.Status().Paths() {
		for _, k := range kept.Paths {
			add(k.App, k.Path, k.Service)
		}
	}
	for _, v := range s.places.All() {
		add(v.App, v.Path, v.Services...)
	}
	return all
}

// addFindings adds what the nodes have found for the user. Each count is that of the node with the most files.
func addFindings(out *deploy.FilesComparison, nodes []transfer.Comparison) {
	for _, c := range nodes {
		if c.Left.Files > out.Left.Files {
			out.Left = c.Left
		}
		if c.Removed.Files > out.Removed.Files {
			out.Removed = c.Removed
		}
		out.Restored = out.Restored || c.Restored
		out.Written = out.Written || c.Written
	}
}

// decideDelivery combines the comparisons of the nodes that have a path. kept is the result if nothing is to be
// delivered.
func decideDelivery(
	r deploy.FilesRequest, kept deploy.FilesComparison, nodes []transfer.Comparison,
) deploy.FilesComparison {
	edited := tree.DigestOf(kept.Delivery) != r.Digest
	if len(nodes) == 0 && edited {
		return deploy.FilesComparison{New: true, Delivery: r.Digest}
	}
	needsDelivery := func(c transfer.Comparison) bool { return !c.Needless || c.Current != kept.Delivery }
	if !slices.ContainsFunc(nodes, needsDelivery) { // a checkout that only lacks files restarts nothing
		return kept
	}
	return mergeComparisons(r, kept, nodes, edited)
}

// mergeComparisons returns a new delivery with the changes and conflicts of all nodes if one is due, and otherwise
// kept. edited means that the project's files differ from those of the kept delivery.
func mergeComparisons(
	r deploy.FilesRequest, kept deploy.FilesComparison, nodes []transfer.Comparison, edited bool,
) deploy.FilesComparison {
	out := deploy.FilesComparison{New: true, Prepare: true, Changed: tree.Tree{}, Conflicts: tree.Tree{}}
	choices := r.Choices()
	resolves := len(choices.Overwrite)+len(choices.Keep) > 0
	newVersion := edited && kept.Delivery != ""
	due := newVersion
	unknown := tree.Tree{}
	for _, c := range nodes {
		// Without a record, the node cannot know whether the project or the service has changed a file.
		differsWithoutRecord := !c.Known && len(c.Conflicts) > 0
		if differsWithoutRecord && !resolves && !newVersion {
			if edited {
				maps.Copy(unknown, c.Conflicts)
			}
			continue
		}
		maps.Copy(out.Changed, c.Changed)
		maps.Copy(out.Conflicts, c.Conflicts)
		switch {
		case len(c.Conflicts) > 0, c.Removed.Files > 0:
			due = true
		case !c.Known:
			kept.Prepare = true // records that the node has these files
		case c.Current == kept.Delivery:
			due = due || c.Digest != r.Digest
		default: // the node has yet to get the app's delivery, or the app was removed
			due = due || edited
		}
	}

	if len(unknown) > 0 {
		kept.Unknown = unknown
		kept.Prepare = false
		return kept
	} else if !due {
		return kept
	}
	if len(nodes) == 1 {
		_, keep, _ := choices.Resolve(out.Conflicts)
		maps.DeleteFunc(out.Changed, func(name string, _ tree.Entry) bool { return keep.Has(name) })
	}
	out.Delivery = r.Digest + "-" + strings.ToLower(rand.Text()[:6])
	return out
}

// prepareFiles serves deploy.PrepareFiles.
func (s *server) prepareFiles(ctx context.Context, p auth.Principal, r deploy.FilesRequest) error {
	if err := s.Cluster.MayReach(p, r.App); err != nil {
		return err
	}
	if err := s.Fresh(ctx); err != nil {
		return err
	}
	from := s.targetRevision(r.App).Deliveries()[r.Name]
	if r.Delivery == r.Digest { // the files were just imported
		from = r.Delivery
	}
	return s.onHolders(r, from, func(node topology.Node, path string, d transfer.Delivery, body io.Reader) error {
		n := transfer.On(s.Host, node.ID)
		if exists, err := n.Exists(ctx, transfer.Place{Path: path}); !exists {
			return err
		}
		return n.Prepare(ctx, path, d, body)
	})
}
