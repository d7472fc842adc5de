package volume

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/operation"
	"piccolo.io/piccolo/node/feature/volume/disk"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/host/replay"
)

// ImportRequest carries an archive.
type ImportRequest struct {
	Volume string `json:"-" path:"volume"`
	// Node is required if the volume has files on several nodes, or on none.
	Node string `json:"-" query:"node" help:"import into the copy on {NODE}"`
	// Strip is the number of leading components to remove from each path.
	Strip int `json:"-" query:"strip_components" flag:"strip-components" help:"remove {N} leading components from each path, as tar does"`
	// ID names the operation. After an interruption, send the request again with the same ID and the whole archive.
	ID   string    `json:"-" query:"id"`
	From io.Reader `json:"-" upload:"binary"`
}

// Imported is the result of an import.
type Imported struct {
	// Node is the name of the node.
	Node string `json:"node"`
	// Replaced is the path on that node of the previous contents, if there were any.
	Replaced string `json:"replaced,omitempty"`
	// Snapshot has the previous contents of a protected volume.
	Snapshot string `json:"snapshot,omitempty"`
}

// Import replaces the contents of a volume with a tar archive, which may be compressed with gzip or zstd. No service
// may be running with the volume. The previous contents are kept.
var Import = op.Op[ImportRequest, Imported]{
	ID:       "importVolume",
	Route:    "POST /api/v1/volumes/{volume}/import",
	Summary:  "replace a volume's files with a tar archive",
	Needs:    auth.ContainersExec,
	On:       func(r ImportRequest) auth.Resource { return OfVolume(r.Volume) },
	ServedBy: op.Leader,
	Flags:    op.Long,
	Audit:    func(r ImportRequest) (string, string) { return "import volume", r.Volume },
	Check: func(r ImportRequest) error {
		if r.Strip < 0 {
			return api.Invalidf("invalid number of components to strip %d: must not be negative", r.Strip)
		}
		return operation.CheckID(r.ID)
	},
}

// importPlan is the stored form of an ImportRequest.
type importPlan struct {
	Volume string `json:"volume"`
	Node   string `json:"node,omitempty"`
	Strip  int    `json:"strip,omitempty"`
}

// importArchive serves Import.
func (s *server) importArchive(ctx context.Context, p auth.Principal, r ImportRequest) (out Imported, err error) {
	plan := importPlan{Volume: r.Volume, Node: r.Node, Strip: r.Strip}
	err = s.operations.Do(ctx, p, operation.Request{
		ID: r.ID, Kind: kindImport, App: OfVolume(r.Volume).App, Summary: "import " + r.Volume, Options: plan,
		Upload: r.From,
		Plan:   func() (any, error) { return plan, s.checkImport(ctx, p, plan) },
	}, &out)
	return out, err
}

// checkImport checks a request before its operation is stored. It does not ask the user to stop services for an import
// that the node would refuse.
func (s *server) checkImport(ctx context.Context, p auth.Principal, plan importPlan) error {
	v, err := s.find(p, plan.Volume)
	if err != nil {
		return err
	}
	n, err := s.nodeOf(v, plan.Node)
	if err == nil && v.Protection.Copies == nil { // the attempt reports a missing node
		if err := transfer.On(s.Host, n.ID).CheckOutsideProjects(ctx, v.Place, n.Name); err != nil {
			return err
		}
	}
	return s.checkStopped(v)
}

// findStopped is like find, but fails if a service is meant to run with the volume.
func (s *server) findStopped(p auth.Principal, ref string) (place.Volume, error) {
	v, err := s.find(p, ref)
	if err != nil {
		return v, err
	}
	return v, s.checkStopped(v)
}

// attemptImport is one attempt of an import.
func (s *server) attemptImport(ctx context.Context, p auth.Principal, plan importPlan) (*Imported, error) {
	j, err := s.openJournal(ctx)
	if err == nil && len(j.Replaced) == 0 {
		err = s.receiveArchive(ctx, p, plan, j)
	}
	if err != nil {
		return nil, err
	}
	s.places.ReleaseLeftovers(ctx)
	done := j.Replaced[0]
	return &Imported{Node: done.Node, Replaced: done.Replaced, Snapshot: done.Snapshot}, nil
}

// receiveArchive replaces the volume's files with the client's archive.
func (s *server) receiveArchive(ctx context.Context, p auth.Principal, plan importPlan, j *journal) error {
	if err := operation.Save(ctx, j); err != nil {
		return err
	}
	archive, err := operation.Upload(ctx, "the archive")
	if err != nil {
		return err
	}
	v, err := s.findStopped(p, plan.Volume)
	if err != nil {
		return err
	}
	archive = io.TeeReader(archive, op.Counting(ctx, importStep(plan.Volume), 0, io.Discard))
	o := transfer.Options{Strip: plan.Strip}.Restoring(s.targetRevision(v.App), v.Path)
	if v.Protection.Copies != nil {
		return s.importProtected(ctx, j, v, archive, o)
	}

	// The app may still be stopping, or be started meanwhile.
	hold, err := s.places.Hold(ctx, "importing its data", v.Data)
	if err != nil {
		return err
	}
	defer hold.Release()
	n, err := s.nodeOf(v, plan.Node)
	if err != nil {
		return err
	}
	nodes := s.places.Nodes(v.Data)
	if len(nodes) > 0 && !slices.Contains(nodes, n.ID) {
		return api.Conflictf("volume %s is not on node %s", plan.Volume, n.Name).
			WithHint("move it there with `piccolo volume move`")
	}
	if err := s.checkPathNotShared(n.ID, v.Place, s.colocated(v)...); err != nil {
		return err
	}
	staged, err := transfer.On(s.Host, n.ID).Stage(hold.Context(), v.Place, archive, o)
	if err != nil {
		return err
	}
	defer staged.Discard(ctx)
	part := replacementPart{
		Key: v.Key, Result: Restored{Volume: v.Ref(), Node: n.Name}, staged: staged,
		Locate: len(nodes) == 0 && !v.Place.Definition.Floating,
	}
	return s.swapIn(hold, j, &replacement{Node: n.ID, Parts: []replacementPart{part}})
}

func importStep(ref string) string { return "importing " + ref }

func (s *server) importProtected(
	ctx context.Context, j *journal, v place.Volume, archive io.Reader, o transfer.Options,
) error {
	d, err := s.settledDisk(v)
	if err != nil {
		return err
	}
	on, _ := d.Volume(v.Key)
	stage := func(ctx context.Context, _ string, into transfer.Place) (*transfer.Staged, error) {
		return transfer.On(s.Host, d.Writer).Stage(ctx, into, archive, o)
	}
	return s.replaceFiles(ctx, j, d, []disk.Volume{on}, "import", Restored{Node: s.disks.Info(d).Writer}, stage)
}

func runImport(ctx context.Context, c op.Doer, r struct {
	ImportRequest
	archiveFile
}) (op.Output, error) {
	t := op.TerminalOf(ctx)
	in := t.In
	total := int64(0)
	if r.File != "-" {
		f, err := os.Open(r.File)
		if err != nil {
			return op.Output{}, api.Invalidf("cannot read the archive: %w", err)
		}
		defer f.Close()
		if info, err := f.Stat(); err == nil && info.IsDir() {
			return op.Output{}, api.Invalidf("%s is a directory", r.File).
				WithHint("pipe `tar -c -C %s .` to this command, with - as FILE", r.File)
		} else if err == nil {
			total = info.Size()
		}
		in = f
	} else if t.InIsTerminal {
		return op.Output{}, api.Invalidf("refusing to read an archive from a terminal").
			WithHint("specify a file, or redirect standard input")
	}

	archive := replay.New(in)
	defer archive.Close()
	done, err := sendArchive(ctx, c, r.ImportRequest, archive, total)
	text := fmt.Sprintf("Imported %s on %s.", r.Volume, done.Node)
	if done.Replaced != "" {
		text += fmt.Sprintf(" The previous contents are kept in %s until you run `piccolo volume rm %s --old`.",
			done.Replaced, r.Volume)
	} else if done.Snapshot != "" {
		text += " The previous contents are kept as snapshot " + done.Snapshot + "."
	}
	return op.Output{Value: done, Text: text}, err
}

// sendArchive calls Import, and sends the archive again after an interruption. total is its size, or 0.
func sendArchive(
	ctx context.Context, c op.Doer, r ImportRequest, archive *replay.Input, total int64,
) (done Imported, err error) {
	// The leader reports the same step for other clients, but does not know the total.
	exceptBytes := op.WithProgress(ctx, func(p op.Progress) {
		if p.Text != importStep(r.Volume) {
			op.Report(ctx, p)
		}
	})
	send := func() error {
		from, err := archive.FromStart()
		if errors.Is(err, replay.ErrNotKept) {
			return settleImport(ctx, c, r.ID, &done)
		}
		r.From = io.TeeReader(from, op.Counting(ctx, importStep(r.Volume), total, io.Discard))
		done, err = Import.Call(exceptBytes, c, r)
		return err
	}
	err = operation.Call(ctx, c, func(id string) error {
		r.ID = id
		if id == "" {
			return send()
		}
		return api.Resume(ctx, send(), send)
	})
	return done, err
}

// settleImport ends an interrupted import whose archive cannot be sent again. It succeeds if all of it had arrived.
func settleImport(ctx context.Context, c op.Doer, id string, done *Imported) error {
	_, _ = operation.Cancel.Call(ctx, c, id) // refused if the files are being replaced
	o, err := operation.Wait.Call(ctx, c, id)
	switch {
	case err != nil && api.Classify(err).Kind != api.KindNotFound:
		return err
	case o.State == operation.Done:
		return json.Unmarshal(o.Result, done)
	case o.State == operation.Failed:
		return o.Err()
	}
	return api.Unavailablef("the import was interrupted and has changed nothing: %w", replay.ErrNotKept).
		WithHint("run the command again, or import from a file")
}
