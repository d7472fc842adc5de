package appexport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/node/workload/keptproject"
)

// Commands returns the feature's commands.
func Commands() []op.Command {
	return []op.Command{{
		Path: "app export", Args: "APP DIR", Usage: "save an app with its data as a project for Docker Compose",
		Help: "Writes the running revision with its files, volumes and secrets, and the images that no registry has, " +
			"to a new or empty DIR. Run `docker compose up` there. The app keeps running, and is paused only " +
			"for the files that change meanwhile.\n" +
			"If a part cannot be exported, the command writes the rest, lists that part, and exits with 1.",
		Examples: []string{"piccolo app export farm ~/farm-export"},
		Action:   op.Custom(run),
	}}
}

type arguments struct {
	App string `arg:""`
	Dir string `arg:""`
}

// Result is the output of `piccolo app export`.
type Result struct {
	App      string `json:"app"`
	Revision int    `json:"revision"`
	Dir      string `json:"dir"`
	// Project is the name of the project under Docker.
	Project string `json:"project"`
	Parts   []Part `json:"parts"`
	// Running means that the app was not stopped, and so may have written more since.
	Running bool `json:"running,omitempty"`
	// Missing lists what could not be exported, and LeftBehind what no export has.
	Missing    []string `json:"missing,omitempty"`
	LeftBehind []string `json:"left_behind,omitempty"`
	// Notes lists what will differ under Docker.
	Notes []string `json:"notes,omitempty"`
}

// Part is a volume, directory, secret, config or image in an export.
type Part struct {
	Name string `json:"name"`
	// Path is relative to the export's directory.
	Path  string `json:"path"`
	Bytes int64  `json:"bytes"`
}

// exporter is one run of the command.
type exporter struct {
	ctx     context.Context
	cluster op.Doer
	dir     *directory
	ExportContents
	// project is empty if the cluster keeps none.
	project keptproject.Project

	// out begins as the running revision, and ends as the project for Docker. builds has its contexts, by service.
	out    workload.App
	builds map[string]string
	script script
	result Result
}

func run(ctx context.Context, c op.Doer, args arguments) (op.Output, error) {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGHUP) // a lost SSH session must not leave the secrets behind
	defer stop()
	dir, err := newDirectory(args.Dir)
	if err != nil {
		return op.Output{}, err
	}
	defer dir.discard()
	e := &exporter{ctx: ctx, cluster: c, dir: dir, builds: map[string]string{}}
	if e.ExportContents, err = Describe.Call(ctx, c, args.App); err != nil {
		return op.Output{}, err
	}
	e.out = e.App.WithoutAssigned()
	// The Docker host may still have the project that the app came from. Under that name, the services would replace its
	// containers, and find its older volumes.
	e.out.Name = e.App.Name + time.Now().Format("-20060102-150405")
	e.result = Result{App: e.App.Name, Revision: e.App.Revision, Dir: args.Dir, Project: e.out.Name, Parts: []Part{}}
	e.result.Running = !e.Stopped
	if e.Unsettled {
		e.addDifference("revision %d may not work, because the update to it has not finished", e.App.Revision)
	}

	// The data comes last, so that it is as recent as possible.
	for _, step := range []func() error{e.addOriginal, e.addImages, e.addFiles, e.addData, e.addCompose, e.checkRevision} {
		if err := step(); err != nil {
			return op.Output{}, err
		}
	}
	return e.result.output(), dir.publish()
}

// addOriginal writes what `piccolo app fetch` would.
func (e *exporter) addOriginal() error {
	kept, err := deploy.GetProject.Call(e.ctx, e.cluster, api.AppConfigQuery{App: e.App.Name, Revision: e.App.Revision})
	if err != nil || kept.Project == nil {
		return err
	}
	e.project = *kept.Project
	if err := os.Mkdir(e.dir.path(originalDir), 0o700); err != nil {
		return err
	}
	root, err := os.OpenRoot(e.dir.path(originalDir))
	if err != nil {
		return err
	}
	defer root.Close()
	return compose.WriteProject(root, e.project)
}

func (e *exporter) addCompose() error {
	e.adaptServices()
	if err := e.addUnpacker(); err != nil {
		return err
	}
	text, err := compose.ExportForDocker(e.out, e.builds)
	if err != nil {
		return err
	}
	heading := fmt.Sprintf("# Revision %d of app %s, exported from Piccolo.\n", e.App.Revision, e.App.Name)
	return e.dir.write(composeFile, heading+text)
}

// checkRevision fails if the parts may belong to different revisions.
func (e *exporter) checkRevision() error {
	now, err := deploy.GetProject.Call(e.ctx, e.cluster, api.AppConfigQuery{App: e.App.Name})
	if err == nil && now.Spec.Revision != e.App.Revision {
		return api.Conflictf("nothing was exported, because app %s has changed meanwhile", e.App.Name).WithHint("try again")
	}
	return err
}

// download writes a file with fetch, and lists it as a part.
func (e *exporter) download(name, file string, fetch func(io.Writer) error) error {
	err := e.dir.fill(file, func(w io.Writer) error { return fetch(op.Counting(e.ctx, "exporting "+name, 0, w)) })
	if err == nil {
		e.addPart(name, file)
	}
	return err
}

func (e *exporter) addPart(name, file string) {
	e.result.Parts = append(e.result.Parts, Part{Name: name, Path: file, Bytes: e.dir.size(file)})
}

// lack lists a part that the export lacks. No service starts until the user has dealt with it.
func (e *exporter) lack(name, why string) {
	e.result.Missing = append(e.result.Missing, name+": "+why)
	e.script.missing(name)
}

// leaveOut calls lack if err is the cluster's final answer about a part. It returns any other error.
func (e *exporter) leaveOut(name string, err error) error {
	if !isRefusal(err) {
		return err
	}
	e.lack(name, api.Classify(err).Error())
	return nil
}

func isRefusal(err error) bool {
	answer, ok := errors.AsType[*api.Error](err)
	return ok && (answer.Kind == api.KindDenied || answer.Kind == api.KindNotFound)
}

// addDifference lists something that will differ under Docker.
func (e *exporter) addDifference(format string, args ...any) {
	addOnce(&e.result.Notes, fmt.Sprintf(format, args...))
}

// leaveBehind lists files that are no part of an export.
func (e *exporter) leaveBehind(format string, args ...any) {
	addOnce(&e.result.LeftBehind, fmt.Sprintf(format, args...))
}

func addOnce(list *[]string, item string) {
	if !slices.Contains(*list, item) {
		*list = append(*list, item)
	}
}

func (r Result) output() op.Output {
	out := op.Output{Value: r, Columns: []string{"PART", "SIZE", "PATH"}}
	out.Page = []string{fmt.Sprintf("Exported revision %d of app %s to %s", r.Revision, r.App, r.Dir)}
	for _, p := range r.Parts {
		out.Rows = append(out.Rows, []any{p.Name, op.Bytes(p.Bytes), p.Path})
	}
	addList := func(heading string, items []string) {
		if len(items) > 0 {
			out.Footer = append(out.Footer, heading)
		}
		for _, item := range items {
			out.Footer = append(out.Footer, "  "+item)
		}
	}
	addList("Under Docker:", r.Notes)
	addList("Left behind:", r.LeftBehind)
	addList("Not exported:", r.Missing)
	if r.Running {
		out.Footer = append(out.Footer, "The app still runs, and its later writes are not in this export. "+
			"To move for good, run `piccolo app stop "+r.App+"` and export again.")
	}
	next := "To start it, run `docker compose up -d` in that directory. Its secrets are not encrypted."
	if len(r.Missing) > 0 {
		out.Exit = 1
		next = "The export is incomplete. Its services start only after you delete the lines for these parts in " +
			scriptFile + "."
	}
	out.Footer = append(out.Footer, next)
	return out
}
