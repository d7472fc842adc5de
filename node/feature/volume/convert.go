package volume

import (
	"archive/tar"
	"cmp"
	"context"
	"fmt"
	"io"
	"path"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// conversion copies a host path to the app's own space. The app keeps the host path until it is deployed, so an
// interrupted conversion changes nothing for it, and the next one replaces the copy.
type conversion struct {
	*server
	app workload.App
	// from is the host path, and to the path in the app's own space.
	from, to string
}

// convertPath serves deploy.ConvertPath.
func (s *server) convertPath(ctx context.Context, p auth.Principal, r deploy.ConvertRequest) error {
	if !isAdmin(p) {
		return fmt.Errorf("%w: only an administrator may convert a host path", auth.ErrDenied)
	}
	if err := s.Fresh(ctx); err != nil {
		return err
	}
	c := conversion{server: s, app: s.targetRevision(r.App), from: r.From, to: workload.OwnPath(r.App, r.Name)}
	sources, err := c.sources()
	if err != nil {
		return err
	}
	holders := s.holders(r.App, r.From)
	if len(holders) == 0 && len(sources) > 0 {
		return api.NotFoundf("no node has the files of %s", r.From).
			WithHint("run `piccolo app show %s`, and convert the path once the app has its data", r.App)
	}
	if r.DryRun {
		for _, h := range holders {
			if _, _, err := c.measure(ctx, h); err != nil {
				return err
			}
		}
		return nil
	}

	for _, d := range sources {
		if err := s.checkStopped(place.Volume{Data: d}); err != nil {
			return err
		}
	}
	target := workload.Data{Key: r.App + ":" + c.to, App: r.App, Name: r.Name, Path: c.to}
	hold, err := s.places.Hold(ctx, "converting its host path", append(sources, target)...)
	if err != nil {
		return err
	}
	defer hold.Release()
	for _, h := range holders {
		if err := c.copy(hold.Context(), h); err != nil {
			return err
		}
	}
	if len(holders) != 1 { // each instance is replaced on its own node
		return nil
	}
	return hold.Set(holders[0].node, target)
}

// sources returns the app's data at and below the host path.
func (c conversion) sources() (sources []workload.Data, _ error) {
	for _, d := range c.app.Data() {
		switch {
		case workload.PathWithin(d.Path, c.to):
			return nil, api.Conflictf("app %s already uses %s", c.app.Name, c.to)
		case !workload.PathWithin(d.Path, c.from):
		case d.Path != c.from && d.Protection.Copies != nil:
			return nil, api.Conflictf("cannot convert %s, because %s inside it has copies", c.from, d.Path).
				WithHint("mount only one of them")
		default:
			sources = append(sources, d)
		}
	}
	return sources, nil
}

// place returns where a holder has the files.
func (c conversion) place(h holder) transfer.Place {
	return transfer.PlaceOf(c.app, workload.Data{Path: h.path})
}

// measure returns a holder's node and files, if the node has room for their copy.
func (c conversion) measure(ctx context.Context, h holder) (n topology.Node, files transfer.Usage, err error) {
	if n, err = c.Cluster.Node(h.node); err != nil {
		return n, files, err
	}
	if n.Lost() {
		return n, files, api.Unavailablef("cannot convert %s: its node %s is lost", c.from, n.Name).
			WithHint("try again when the node is back")
	}
	node := transfer.On(c.Host, n.ID)
	files, err = node.Stat(ctx, c.place(h))
	if err != nil {
		return n, files, err
	}
	if !files.Exists {
		return n, files, api.NotFoundf("node %s does not have %s", n.Name, c.from).
			WithHint("mount its disk, or put the files back at that path")
	}
	room, err := node.Stat(ctx, transfer.Place{Path: c.to})
	if err != nil {
		return n, files, err
	}
	return n, files, room.CheckRoom("on node "+n.Name, files.Needs(), transfer.Reserve)
}

// copy copies a holder's files on its node. What an earlier conversion has left becomes an old copy.
func (c conversion) copy(ctx context.Context, h holder) error {
	n, before, err := c.measure(ctx, h)
	if err != nil {
		return err
	}
	node := transfer.On(c.Host, n.ID)
	archive, w := io.Pipe()
	defer archive.Close() // ends the export
	step := fmt.Sprintf("copying %s on %s", c.from, n.Name)
	go func() { _ = w.CloseWithError(node.Export(ctx, c.place(h), op.Counting(ctx, step, before.Bytes, w))) }()
	if before.File {
		archive = renameFile(archive, path.Base(c.to))
		defer archive.Close()
	}
	options := transfer.Options{Size: before.Bytes, File: before.File, Created: before.Created}
	staged, err := node.Stage(ctx, transfer.Place{Path: c.to}, archive, options)
	if err != nil {
		return err
	}
	defer staged.Discard(ctx)
	after, err := node.Stat(ctx, c.place(h))
	if err != nil {
		return err
	}
	if after.Fingerprint != before.Fingerprint {
		return api.Conflictf("the files in %s changed while they were copied", c.from).
			WithHint("stop whatever else writes to them")
	}
	_, err = staged.Commit(ctx)
	return err
}

// renameFile returns the tar archive of a single file with another name for it.
func renameFile(archive io.Reader, name string) *io.PipeReader {
	rewrite := func(w io.Writer) error {
		in := tar.NewReader(archive)
		h, err := in.Next()
		if err != nil {
			return err
		}
		h.Name = name
		out := tar.NewWriter(w)
		if err := out.WriteHeader(h); err != nil {
			return err
		}
		_, err = io.Copy(out, in)
		_, exportErr := io.Copy(io.Discard, archive)
		return cmp.Or(err, exportErr, out.Close())
	}
	r, w := io.Pipe()
	go func() { _ = w.CloseWithError(rewrite(w)) }()
	return r
}
