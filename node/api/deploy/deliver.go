package deploy

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/node/workload/tree"
	"piccolo.io/piccolo/topology"
)

// The choices for files that have changed in both the project and the cluster.
const (
	Overwrite = "overwrite"
	Keep      = "keep"
)

// FilesRequest carries the project's version of a writable path.
type FilesRequest struct {
	App  string `json:"-" path:"app"`
	Name string `json:"-" path:"name"`
	// Digest identifies the files.
	Digest string `json:"-" query:"digest"`
	// Conflicts is "overwrite", "keep" or empty.
	Conflicts string `json:"-" query:"conflicts"`
	// Overwrite and Keep make that choice for single files or directories, relative to the writable path.
	Overwrite []string `json:"-" query:"overwrite"`
	Keep      []string `json:"-" query:"keep"`
	// Remove selects where the files that the project no longer has are removed. "." selects all.
	Remove []string `json:"-" query:"remove"`
	// Inspect asks a comparison whether a service has written to the path.
	Inspect bool `json:"-" query:"inspect"`
	// Delivery is that of the comparison. Only a preparation has it.
	Delivery string `json:"-" query:"delivery"`
	// From is the list of the files in JSON. In a preparation, a tar.gz archive of the changed files follows.
	From io.Reader `json:"-" upload:"binary"`
}

func (r FilesRequest) resource() auth.Resource { return auth.OfApp(r.App) }

// Paths returns the request's choices for single paths.
func (r FilesRequest) Paths() tree.Choices {
	return tree.Choices{Overwrite: r.Overwrite, Keep: r.Keep, Remove: r.Remove}
}

// Choices returns all the request's choices.
func (r FilesRequest) Choices() tree.Choices {
	return r.Paths().WithDefault(r.Conflicts == Overwrite, r.Conflicts == Keep)
}

func (r FilesRequest) check() error {
	for _, name := range slices.Concat(r.Overwrite, r.Keep, r.Remove) {
		if !fs.ValidPath(name) {
			return api.Invalidf("invalid path %q: must be relative, such as pages/old.md", topology.Shorten(name))
		}
	}
	switch {
	case topology.ValidateName(r.App) != nil || !workload.ValidOwnName(r.Name):
		return api.Invalidf("invalid app or directory name %q", topology.Shorten(r.App+"/"+r.Name))
	case r.Digest == "" || !workload.ValidDelivery(r.Digest) || !workload.ValidDelivery(r.Delivery):
		return api.Invalidf("invalid digest or delivery")
	case r.Conflicts != "" && r.Conflicts != Overwrite && r.Conflicts != Keep:
		return api.Invalidf("invalid choice %q for conflicts: must be overwrite or keep", topology.Shorten(r.Conflicts))
	}
	return nil
}

// FilesComparison is what a deploy does with a writable path.
type FilesComparison struct {
	// Delivery is the value for the app's mounts of the path. New means that it has the project's files. Otherwise the
	// app keeps its delivery, and Secret is its first contents.
	Delivery string `json:"delivery,omitempty"`
	New      bool   `json:"new,omitempty"`
	Secret   string `json:"secret,omitempty"`
	// Prepare means that the nodes need a preparation before the deploy.
	Prepare bool `json:"prepare,omitempty"`
	// Changed has the files that change on a node. Conflicts has those that have changed there too, and Unknown those
	// that differ although no record shows which side has changed.
	Changed   tree.Tree `json:"changed,omitempty"`
	Conflicts tree.Tree `json:"conflicts,omitempty"`
	Unknown   tree.Tree `json:"unknown,omitempty"`
	// Removed counts the files that the project no longer has and the request removes. Left counts those that stay,
	// except where the request chooses to keep them.
	Removed tree.Summary `json:"removed,omitzero"`
	Left    tree.Summary `json:"left,omitzero"`
	// Restored means that a restore has taken the files back to before the app's delivery.
	Restored bool `json:"restored,omitempty"`
	// Written means that a node's files are neither the delivered ones nor the project's. It is set only on request.
	Written bool `json:"written,omitempty"`
	// Others is set for a new app. It lists the services of other apps, also removed ones, that have a path of the same
	// name.
	Others map[string][]string `json:"others,omitempty"`
	// Skipped is the reason why the files were not compared.
	Skipped string `json:"skipped,omitempty"`
}

// CompareFiles compares the project's version of a writable path with its last delivery and with the nodes' files. It
// changes nothing. A path that has changed requires the right to exec.
var CompareFiles = op.Op[FilesRequest, FilesComparison]{
	ID:      "compareAppPath",
	Route:   "POST /api/v1/apps/{app}/paths/{name}/comparison",
	Summary: "compare a project path with the nodes' files",
	Needs:   auth.AppsWrite,
	On:      FilesRequest.resource,
	Flags:   op.Long,
	Audit:   op.Unaudited[FilesRequest],
	Check:   FilesRequest.check,
}

// PrepareFiles stores changed files beside a writable path. Each node delivers them when it creates a container whose
// mount names the delivery.
var PrepareFiles = op.Op[FilesRequest, op.None]{
	ID:      "prepareAppPath",
	Route:   "POST /api/v1/apps/{app}/paths/{name}/deliveries",
	Summary: "send the changes of a project path to its nodes",
	Needs:   auth.ContainersExec,
	On:      FilesRequest.resource,
	Flags:   op.Long,
	Check:   FilesRequest.check,
	Audit: func(r FilesRequest) (string, string) {
		if len(r.Remove) > 0 {
			return "remove files", r.App + "/" + r.Name
		}
		if len(r.Choices().Overwrite) > 0 {
			return "overwrite files", r.App + "/" + r.Name
		}
		return "deliver files", r.App + "/" + r.Name
	},
}

// Deliveries brings the edits of a project's writable paths to the nodes.
type Deliveries struct {
	// Compare and Prepare call CompareFiles and PrepareFiles.
	Compare func(context.Context, FilesRequest) (FilesComparison, error)
	Prepare func(context.Context, FilesRequest) (op.None, error)
	Choices
	// Command is the command that accepts the choices, if it is not `piccolo deploy`.
	Command string
	// Changes and Warnings are for the user. Plan sets them.
	Changes, Warnings []string
	// Files lists the files that change on a node, relative to the project directory. Plan sets it.
	Files []string
	// Removable lists the writable paths in which a node keeps files that the project no longer has. Plan sets it.
	Removable []string

	pending []pending
}

type pending struct {
	FilesRequest
	path    compose.Writable
	changed tree.Tree
}

// DeliveriesOn returns the Deliveries of a deploy that a master makes as p.
func DeliveriesOn(router *op.Router, p auth.Principal, choices Choices) *Deliveries {
	return &Deliveries{
		Choices: choices,
		Compare: func(ctx context.Context, r FilesRequest) (FilesComparison, error) {
			return CompareFiles.Run(ctx, router, p, r)
		},
		Prepare: func(ctx context.Context, r FilesRequest) (op.None, error) {
			return PrepareFiles.Run(ctx, router, p, r)
		},
	}
}

// Plan compares the writable paths, and makes read name the deliveries. It changes nothing in the cluster, and fails on
// a conflict.
func (d *Deliveries) Plan(ctx context.Context, read *compose.Result) error {
	if err := d.checkPaths(read.Writable, read.Mounted...); err != nil {
		return err
	}
	var conflicts, unknown []string
	restored := false
	for _, w := range read.Writable {
		r := d.request(read.App.Name, w)
		if err := checkUnfetched(w, r); err != nil {
			return err
		}
		if err := d.checkRenamed(ctx, read.App, w); err != nil {
			return err
		}
		c, err := d.compare(ctx, r, w)
		_, _, undecided := r.Choices().Resolve(c.Conflicts)
		switch {
		case err != nil:
			return err
		case len(undecided) > 0:
			conflicts = append(conflicts, undecided.List(w.Source))
			restored = restored || c.Restored
		default:
			read.Deliver(w, c.Delivery, c.New, c.Secret)
		}
		d.warnOfMissing(read.App, w, c)
		if c.Skipped != "" && w.Kept {
			d.Warnings = append(d.Warnings, fmt.Sprintf("edits of %s are not delivered: %s", w.Source, c.Skipped))
		}
		if len(c.Unknown) > 0 {
			unknown = append(unknown, c.Unknown.List(w.Source))
		}
		if len(c.Changed) > 0 {
			d.Changes = append(d.Changes, c.Changed.List(w.Source))
		}
		for _, name := range c.Changed.Paths() {
			if w.Files[name].Sum != tree.Dir {
				d.Files = append(d.Files, path.Join(w.Source, name))
			}
		}
		r.Delivery = c.Delivery
		if c.Prepare || (w.Imported && c.New) {
			d.pending = append(d.pending, pending{FilesRequest: r, path: w, changed: c.Changed})
		}
	}
	if len(unknown) > 0 {
		d.Warnings = append(d.Warnings, fmt.Sprintf("the node's version of %s differs and stays, "+
			"because Piccolo has no record of what it delivered: %s",
			strings.Join(unknown, ", "), d.chooseHint()))
	}
	if len(conflicts) > 0 {
		return d.conflict(conflicts, restored)
	}
	return nil
}

func listOf(w compose.Writable) io.Reader {
	list, _ := json.Marshal(w.Files) // cannot fail
	return bytes.NewReader(list)
}

// compare sends the list of w's files with r, and does so again if a daemon restarts meanwhile.
func (d *Deliveries) compare(ctx context.Context, r FilesRequest, w compose.Writable) (FilesComparison, error) {
	var c FilesComparison
	attempt := func() (err error) {
		r.From = listOf(w)
		c, err = d.Compare(ctx, r)
		return err
	}
	err := api.Resume(ctx, attempt(), attempt)
	return c, err
}

// Send sends the changed files to the nodes, where they wait for the deploy. An interrupted upload starts again.
func (d *Deliveries) Send(ctx context.Context) error {
	for _, p := range d.pending {
		attempt := func() error { return d.send(ctx, p) }
		if err := api.Resume(ctx, attempt(), attempt); err != nil {
			return err
		}
	}
	return nil
}

func (d *Deliveries) send(ctx context.Context, p pending) error {
	r, w := io.Pipe()
	packed := make(chan error, 1)
	go func() {
		err := p.path.Write(w, p.changed)
		_ = w.CloseWithError(err)
		packed <- err
	}()
	p.From = io.MultiReader(listOf(p.path), r)
	_, err := d.Prepare(ctx, p.FilesRequest)
	_ = r.Close()
	if cause := <-packed; cause != nil && !errors.Is(cause, io.ErrClosedPipe) {
		return api.Invalidf("cannot copy %s: %w", p.path.Source, cause)
	}
	return err
}
