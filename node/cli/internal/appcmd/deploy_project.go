package appcmd

import (
	"bufio"
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/console"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/feature/volume"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/node/workload/streamproto"
)

// past calls deploy.Past for Compose files read on this machine.
func (a *Commands) past(ctx context.Context, conn *client.HTTP, app string) (compose.Past, error) {
	revisions, err := conn.Revisions(ctx, app)
	if err != nil && !kit.NotFound(err) {
		return compose.Past{}, err
	}
	paths, err := deploy.ListPaths.Call(ctx, conn, app)
	past := deploy.Past(revisions.Value, paths)
	past.Stored = func(secret string, content []byte) string {
		have, err := conn.TryFile(ctx, workload.KindSecret, secret, api.FileContent{Content: content, App: app})
		if err != nil || have.Changed { // after an error, the files are uploaded again
			return ""
		}
		return have.Name
	}
	past.Includes = func(secret string, archive []byte) bool {
		withoutVersion := secret[:strings.LastIndex(secret, "-")]
		merged := api.FileContent{Content: archive, App: app, Base: secret}
		have, err := conn.TryFile(ctx, workload.KindSecret, withoutVersion, merged)
		return err == nil && !have.Changed && have.Name == secret
	}
	past.Layers = true
	return past, err
}

// planFiles decides what a deploy does with the project's writable paths, and then pushes its large directories. It
// changes no app.
func (a *Commands) planFiles(c *ucli.Context, conn *client.HTTP, read *compose.Result) (*deploy.Deliveries, error) {
	choices, err := fileChoices(c)
	if err = cmp.Or(err, MayImport(c.Context, conn, read.Imports)); err != nil {
		return nil, err
	}
	d := &deploy.Deliveries{
		Choices: choices,
		Compare: func(ctx context.Context, r deploy.FilesRequest) (deploy.FilesComparison, error) {
			return deploy.CompareFiles.Call(ctx, conn, r)
		},
		Prepare: func(ctx context.Context, r deploy.FilesRequest) (op.None, error) {
			return deploy.PrepareFiles.Call(ctx, conn, r)
		},
	}
	if err := d.Plan(c.Context, read); err != nil {
		return nil, err
	}
	a.warnings(d.Warnings)
	if c.Bool("dry-run") {
		return d, nil
	}
	return d, a.pushLayers(c.Context, conn, read)
}

// sendFiles copies the first contents of large paths, and the edits of the others, to the nodes.
func (a *Commands) sendFiles(
	ctx context.Context,
	conn *client.HTTP,
	app workload.App,
	imports []compose.Import,
	d *deploy.Deliveries,
) error {
	if err := a.importFiles(ctx, conn, app, imports); err != nil {
		return err
	}
	return d.Send(ctx)
}

// MayImport returns the denial that importFiles would meet, so that a dry run gives it too and a deploy changes
// nothing.
func MayImport(ctx context.Context, conn op.Doer, imports []compose.Import) error {
	if len(imports) == 0 {
		return nil
	}
	var session api.ConsoleSession
	if _, err := conn.Do(ctx, http.MethodGet, console.SessionPath, nil, &session); err != nil {
		return err
	}
	if slices.Contains(session.Actions, volume.Fill.Needs) {
		return nil
	}
	return &api.Error{
		Kind: api.KindDenied,
		Err:  auth.ErrDenied,
		Message: fmt.Sprintf("cannot copy %s: it exceeds %d KiB, and %s lacks %s",
			imports[0].Source, workload.MaxFileBytes>>10, session.User, volume.Fill.Needs),
		Hint: "deploy once as an administrator, or as an operator with --exec",
	}
}

// importFiles copies large project files to the nodes on which a dry run places their services.
func (a *Commands) importFiles(
	ctx context.Context,
	conn *client.HTTP,
	app workload.App,
	imports []compose.Import,
) error {
	shown := &kit.StepPrinter{Session: a.Session}
	defer shown.Show(op.Progress{})
	app.Protections = nil // a protected volume is created where its files are
	for _, i := range imports {
		d, err := a.submit(ctx, conn, app, true)
		if err != nil {
			return err
		} else if len(d.Missing) > 0 {
			return api.Invalidf("%s", workload.NotThere(app.Name, d.Missing))
		}
		start, ok := firstStart(d, i.Service)
		if !ok {
			return api.Conflictf("cannot copy %s: no node would start service %s", i.Source, i.Service).
				WithHint("run `piccolo deploy --dry-run` to see why")
		}
		sending := op.WithProgress(ctx, shown.Show)
		attempt := func() error { return sendImport(sending, conn, start, i) }
		if err := api.Resume(sending, attempt(), attempt); err != nil {
			return err
		}
	}
	return nil
}

// firstStart returns the start of a service's first instance in a dry run.
func firstStart(d api.Deployment, service string) (placement.Move, bool) {
	for _, m := range d.Moves {
		hash, ok := strings.CutPrefix(m.Instance, d.App+"-"+service+"-1-") // see workload.InstanceID
		if ok && m.App == d.App && m.To != "" && !strings.Contains(hash, "-") {
			return m, true
		}
	}
	return placement.Move{}, false
}

func sendImport(ctx context.Context, conn *client.HTTP, to placement.Move, i compose.Import) error {
	r, w := io.Pipe()
	packed := make(chan error, 1)
	go func() {
		buffered := bufio.NewWriterSize(w, streamproto.MaxPiece)
		compressed, _ := gzip.NewWriterLevel(buffered, gzip.BestSpeed) // the level is valid
		err := i.Write(op.Counting(ctx, "copying "+i.Source+" to "+cmp.Or(to.ToName, to.To), i.Bytes, compressed))
		if err == nil {
			err = cmp.Or(compressed.Close(), buffered.Flush())
		}
		_ = w.CloseWithError(err)
		packed <- err
	}()
	_, err := volume.Fill.Call(ctx, conn, volume.FillRequest{
		App:  to.App,
		Name: i.Name,
		Node: to.To,
		MiB:  int(i.Bytes >> 20),
		From: r,
	})
	_ = r.Close()
	if cause := <-packed; cause != nil && !errors.Is(cause, io.ErrClosedPipe) {
		return api.Invalidf("cannot copy %s: %w", i.Source, cause)
	}
	return err
}
