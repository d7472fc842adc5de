package source

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"mime/multipart"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/rules/action"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/node/workload/tree"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/textfile"
)

const (
	doSync workload.RuleAction = "sync"
	// defaultEvery and minEvery apply to Source.Every.
	defaultEvery, minEvery = topology.Duration(5 * time.Minute), topology.Duration(10 * time.Second)
	maxURL                 = 2048
	fetchHint              = "check the repository's URL, --branch and --path; " +
		"a private repository needs --secret with a token that may read it (on GitLab, with the scope read_api)"
)

// Request names an app and its source.
type Request struct {
	App    string          `path:"app"`
	Source workload.Source `body:"json"`
	// Branch is a branch or tag, if the source's URL is that of a repository. The default is the repository's own.
	Branch string `query:"branch"`
	// Pull resolves the tags of the images in their registries again.
	Pull bool `query:"pull"`
	// Conflicts is "overwrite" or "keep" for the files that have changed in both the repository and the cluster. It
	// does not apply to later commits.
	Conflicts string `query:"conflicts"`
	// Overwrite and Keep make that choice for single files or directories, relative to the Compose file.
	Overwrite []string `query:"overwrite"`
	Keep      []string `query:"keep"`
	// Remove selects where the files that the repository no longer has are removed. "." selects all. Later
	// commits remove none.
	Remove []string `query:"remove"`
	// Undo allows the deploy to undo a rollback or a scale. A later commit that would do so is refused.
	Undo bool `query:"undo"`
}

// Follow deploys an app from the archive of a Git repository. From then on, the rule APP/sync deploys each change,
// until the app is deployed from a file. If the archive cannot be deployed, nothing changes.
var Follow = op.Op[Request, api.Deployment]{
	ID: "followSource", Route: "PUT /api/v1/apps/{app}/source", Summary: "deploy an app from Git",
	Needs: auth.NewAction("sources:write", auth.RoleAdmin), Flags: op.Long,
	On:    func(r Request) auth.Resource { return auth.OfApp(r.App) },
	Audit: func(r Request) (string, string) { return "deploy from " + r.Source.Redacted(), r.App },
	Check: func(r Request) error {
		if err := topology.ValidateName(r.App); err != nil {
			return api.Invalidf("invalid app name: %w", err)
		}
		return nil
	},
}

type syncer struct {
	h         *feature.Host
	transport http.RoundTripper
	// turn has capacity 1, so that only one archive is in memory at a time.
	turn chan struct{}
	// etags has, by app, the version that was last found to match the app's source. It is lost with the leader, so that
	// unrelated commits write nothing.
	etags sync.Map
	// paused has, by host, the time until which the server wants no requests. turn guards it.
	paused map[string]time.Time
}

type version struct {
	source workload.Source
	etag   string
}

// Serve adds the operation Follow and the built-in rule APP/sync.
func Serve(h *feature.Host, t *action.Table) {
	serve(h, t, &http.Transport{
		Proxy:                  http.ProxyFromEnvironment,
		DisableKeepAlives:      true,
		MaxResponseHeaderBytes: 64 << 10,
	})
}

func serve(h *feature.Host, t *action.Table, transport http.RoundTripper) {
	s := &syncer{h: h, transport: transport, turn: make(chan struct{}, 1), paused: map[string]time.Time{}}
	op.Handle(h.Router, Follow, s.follow)
	t.Do[doSync] = s.syncWithHint
	t.Builtins = append(t.Builtins, s.rules)
}

func (s *syncer) rules() (out []action.Builtin) {
	for _, app := range s.h.Status().States() {
		if from := app.Record.Source; from != nil {
			out = append(out, action.Builtin{
				App: app.Record.Name, Rule: workload.Rule{Name: string(doSync), Do: doSync, Every: from.Every},
				Trigger: fmt.Sprintf("every %s, from %s", time.Duration(from.Every), from.Redacted()),
			})
		}
	}
	return out
}

// normalized validates a requested source and applies the defaults.
func normalized(from workload.Source) (workload.Source, error) {
	from.Path = path.Clean(from.Path)
	from.Every = cmp.Or(from.Every, defaultEvery)
	from.Digest = ""
	switch u, err := url.Parse(from.URL); {
	case err != nil || u.Scheme != "https" || u.Host == "" || len(from.URL) > maxURL:
		return from, api.Invalidf("invalid URL: must be the HTTPS address of a repository or a tar archive").
			WithHint("use an address such as https://git.example.org/team/ops")
	case u.User != nil:
		return from, api.Invalidf("the URL must not contain credentials").
			WithHint("store them with `piccolo secret create`, and use --secret")
	case !fs.ValidPath(from.Path) || len(from.Path) > deploy.MaxPath:
		return from, api.Invalidf("invalid path %q: must be a directory in the repository, such as apps/shop",
			topology.Shorten(from.Path))
	case from.Every < minEvery:
		return from, api.Invalidf("invalid interval %s: must be at least %s",
			time.Duration(from.Every), time.Duration(minEvery))
	}
	if from.Path == "." {
		from.Path = ""
	}
	return from, nil
}

// committer returns the principal that has the rights of a source's commits.
func committer(app string, from workload.Source) auth.Principal {
	if from.Trusted {
		return auth.Admin(app + "/sync")
	}
	return auth.Holder(app+"/sync", auth.Rights{Role: auth.RoleOperator, Apps: []string{app}, Exec: from.Exec})
}

func (s *syncer) follow(ctx context.Context, p auth.Principal, r Request) (d api.Deployment, err error) {
	from, err := normalized(r.Source)
	if err != nil {
		return d, err
	}
	from, c, err := s.find(ctx, r.App, from, r.Branch)
	if err != nil {
		return d, err
	}
	from.Digest = c.digest
	for i, service := range c.App.Services {
		if r.Pull && service.Spec.PullPolicy != workload.PullNever {
			c.App.Services[i].Spec.PullPolicy = workload.PullAlways
		}
	}
	c.mayUndo = r.Undo
	app, err := s.prepare(ctx, p, c, deploy.Choices{
		Conflicts: r.Conflicts,
		Paths:     tree.Choices{Overwrite: r.Overwrite, Keep: r.Keep, Remove: r.Remove},
	})
	if err != nil {
		return d, err
	}
	notes := slices.Concat(deploy.Notes(c.Warnings, ""), c.undone, c.undelivered)
	// Such as for an external secret.
	if _, err := s.h.Cluster.Deployable(ctx, committer(r.App, from), app); err != nil {
		notes = append(notes, "this deploy uses your rights, "+
			"which later commits do not have: "+api.Classify(err).Message)
	}
	app, adapted := s.h.Planner().Adapt(app)
	notes = append(notes, s.h.APIHooks.WarningsFor(p, app)...)
	change := apps.Change{By: p.String(), Reason: c.reason, Source: &from}
	if app, d.Changed, err = s.h.Deployer().PutApp(ctx, app, change); err != nil {
		return d, err
	}
	d = s.h.Cluster.Deployment(app, d.Changed)
	d.Notes = append(notes, adapted...)
	d.Findings = c.Warnings
	return d, nil
}

// syncWithHint moves the hint of an error into its message, because a rule's run keeps only that.
func (s *syncer) syncWithHint(ctx context.Context, call action.Call) (string, error) {
	done, err := s.sync(ctx, call)
	if err == nil || api.Classify(err).Hint == "" {
		return done, err
	}
	e := *api.Classify(err)
	e.Message = e.Message + "; " + e.Hint
	e.Hint = ""
	e.Err = err
	return done, &e
}

func (s *syncer) sync(ctx context.Context, call action.Call) (string, error) {
	name := call.App.Name
	record, _, _ := s.h.Rollout(name)
	if record.Stopped && call.Manual {
		return "", api.Conflictf("app %s is stopped", name).WithHint("run `piccolo app start %s` first", name)
	} else if record.Stopped || record.Source == nil {
		return "", nil
	}
	from := *record.Source
	etag := ""
	if last, ok := s.etags.Load(name); ok && last.(version).source == from {
		etag = last.(version).etag
	}
	c, err := s.read(ctx, name, from, etag)
	if err != nil || c == nil {
		return "", err
	}
	next := from
	next.Digest = c.digest
	if next == from {
		s.etags.Store(name, version{next, c.etag})
		return "", nil
	}
	if same, err := s.hasDeployedFiles(ctx, c); err != nil {
		return "", c.failed(err)
	} else if same {
		return "", s.recordDigest(ctx, call, from, next)
	}
	app, err := s.prepare(ctx, committer(name, from), c, deploy.Choices{})
	var notes []string
	if err == nil {
		app, notes = s.h.Planner().Adapt(app)
		change := call.Change(c.reason)
		change.From = &from
		change.Source = &next
		app, _, err = s.h.Deployer().PutApp(ctx, app, change)
	}
	if err != nil {
		return "", c.failed(err)
	}
	s.etags.Store(name, version{next, c.etag})
	details := slices.Concat([]string{c.reason}, notes, c.undelivered)
	return fmt.Sprintf("revision %d: %s", app.Revision, strings.Join(details, "; ")), nil
}

// commit is the app that an archive describes.
type commit struct {
	compose.Result
	// digest identifies the app and its files, and reason is the Reason for its revision.
	digest, reason, etag string
	// undelivered has the warnings about edits that do not reach the nodes.
	undelivered []string
	// undone has the warnings about the rollbacks and scales that the commit undoes, and mayUndo is the consent to that.
	undone  []string
	mayUndo bool
}

// failed adds the commit to the message of an error.
func (c *commit) failed(err error) error {
	e := *api.Classify(err)
	e.Message = c.reason + ": " + e.Message
	e.Err = err
	return &e
}

// read fetches and parses an archive. It returns nil if the archive still has the given ETag.
func (s *syncer) read(ctx context.Context, name string, from workload.Source, etag string) (*commit, error) {
	if s.h.Uploads == nil {
		return nil, api.Unavailablef("this master cannot parse Compose files")
	}
	secret, err := s.h.File(workload.KindSecret, from.Secret)
	if err != nil && from.Secret != "" {
		return nil, api.Invalidf("secret %q not found", topology.Shorten(from.Secret)).
			WithHint("run `piccolo secret create` first")
	}
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	credential := strings.TrimSpace(textfile.Decode(string(secret.Content)))
	a, err := s.fetch(ctx, from, credential, etag)
	if err != nil {
		return nil, api.Invalidf("cannot fetch %s: %w", from.Redacted(), err).WithHint(fetchHint)
	} else if a == nil {
		return nil, nil
	}
	c := &commit{reason: "sync", etag: a.etag}
	if a.commit != "" {
		c.reason = "commit " + a.commit[:12]
	}
	home := func(app, service string) (compose.Home, error) {
		return deploy.Home(s.h.Revisions().Revisions(app), service, "", s.h.Cluster.Node)
	}
	past := func(app string) (compose.Past, error) {
		paths, err := deploy.ListPaths.Run(ctx, s.h.Router, committer(app, from), app)
		return deploy.Past(s.h.Revisions().Revisions(app), paths), err
	}
	request := deploy.Request{Name: name, Past: past}
	request.Deployed = func(string) (compose.Deployed, error) {
		running, _ := s.h.Revisions().Running(name) // zero for a new app
		project, err := s.h.Revisions().Project(ctx, running)
		if project != nil { // a commit must not get the unused variables that release 1.0 has kept
			project = new(compose.WithoutUnusedVariables(*project))
		}
		return compose.Deployed{Project: project, App: running}, err
	}
	form := multipart.NewReader(bytes.NewReader(a.form.Bytes()), a.boundary)
	c.Result, err = s.h.Uploads.Read(ctx, form, request, home)
	if err = cmp.Or(err, a.checkMounts(c.App), checkLFS(c.Files), c.check(name, from)); err != nil {
		return nil, c.failed(err)
	}
	if a.paths[compose.FetchedFile] { // its app depends on the running revision, so a rollback would look like a commit
		c.digest = a.filesDigest()
		return c, nil
	}
	app, files := c.WithoutFirstContents()
	parts := []any{app, files}
	for _, w := range c.Writable {
		// A missing path is listed only until it is deployed.
		if digest := w.Files.Digest(); digest != tree.Empty().Digest() {
			parts = append(parts, w.Name, digest)
		}
	}
	text, err := json.Marshal(parts)
	c.digest = fmt.Sprintf("%x", sha256.Sum256(text))
	return c, err
}

// fetch downloads an archive, unless its server has asked for a pause. The caller must hold s.turn.
func (s *syncer) fetch(ctx context.Context, from workload.Source, credentials, etag string) (*archive, error) {
	host, _, _ := strings.Cut(from.Redacted(), "/")
	maps.DeleteFunc(s.paused, func(_ string, until time.Time) bool { return time.Until(until) <= 0 })
	if until, ok := s.paused[host]; ok {
		return nil, fmt.Errorf("the server has asked for no requests until %s", until.UTC().Format(time.RFC3339))
	}
	a, err := fetch(ctx, s.transport, from, credentials, etag)
	if status, ok := errors.AsType[*statusError](err); ok && status.pause > 0 {
		s.paused[host] = time.Now().Add(status.pause)
	}
	return a, err
}

// check rejects, before anything is stored, what an untrusted source must not do even in its first commit.
func (c *commit) check(name string, from workload.Source) error {
	what := c.App.HostAccess()
	if what != "" {
		what += ", which grants host access"
	}
	if from.Secret != "" && len(c.App.Uses(workload.KindSecret, from.Secret)) > 0 {
		what = "the app uses the secret of its source"
	}
	for _, f := range c.Files {
		if !f.Own {
			what = fmt.Sprintf("%s %s has a custom name, so other apps may use it", f.Kind, f.Name)
		}
	}
	switch {
	case c.App.Name != name:
		return api.Invalidf("the Compose file describes app %s instead of %s", c.App.Name, name)
	case what != "" && !from.Trusted:
		return api.Invalidf("%s: the source is not trusted", what).
			WithHint("if all committers may act as administrators, run `piccolo deploy --from` with --trusted")
	}
	return nil
}

func putOf(kind workload.FileKind) *op.Op[api.FileRequest, api.FileChanged] {
	if kind == workload.KindSecret {
		return &api.PutSecret
	}
	return &api.PutConfig
}

// try is a dry run of a commit that changes configs or secrets. Storing those of a refused commit would restart the
// users of shared files, use up the app's quota and delete its older revisions.
func (s *syncer) try(ctx context.Context, p auth.Principal, c *commit) error {
	var changes []string
	put := func(ctx context.Context, kind workload.FileKind, name string, in api.FileContent) (api.FileChanged, error) {
		f, err := putOf(kind).Run(ctx, s.h.Router, p, api.FileRequest{Name: name, File: in, DryRun: true})
		if f.Changed {
			if in.App != "" { // stands for the generated name, because another file may have the plain one
				f.Name = fmt.Sprintf("new-%.8x", sha256.Sum256([]byte(name)))
			}
			changes = append(changes, string(kind)+" "+f.Name)
		}
		return f, err
	}
	app, _, err := deploy.PutFiles(ctx, put, c.App, c.Files)
	if err != nil || len(changes) == 0 {
		return err
	}
	if app, err = s.h.Cluster.Deployable(ctx, p, app); err != nil {
		return err
	}
	app, _ = s.h.Planner().Adapt(app) // returns a copy
	for _, service := range app.Services {
		if service.Web != nil && slices.Contains(changes, string(workload.KindSecret)+" "+service.Web.Secret) {
			service.Web.Secret = "" // the stored certificate need not fit the new host
		}
	}
	_, missing, err := s.h.Planner().TryApp(app, changes)
	if err == nil && len(missing) > 0 {
		return api.Invalidf("%s", workload.NotThere(app.Name, missing))
	}
	return err
}

// prepare stores the configs and secrets of a commit as p, and returns its app if p may deploy it.
func (s *syncer) prepare(
	ctx context.Context, p auth.Principal, c *commit, choices deploy.Choices,
) (workload.App, error) {
	deliveries := deploy.DeliveriesOn(s.h.Router, p, choices)
	deliveries.Command = "piccolo deploy --from" // a deploy of the file would end the following
	if err := deliveries.Plan(ctx, &c.Result); err != nil {
		return c.App, err
	}
	c.undelivered = deliveries.Warnings
	if err := s.checkUndoing(ctx, p, c); err != nil {
		return c.App, err
	}
	if err := s.try(ctx, p, c); err != nil {
		return c.App, err
	}
	put := func(ctx context.Context, kind workload.FileKind, name string, in api.FileContent) (api.FileChanged, error) {
		save := putOf(kind)
		// Try a dry run first, or each retry of a refused commit would add audit entries.
		dryRun := api.FileRequest{Name: name, File: in, DryRun: true}
		if f, err := save.Run(ctx, s.h.Router, p, dryRun); err != nil || !f.Changed {
			return f, err
		}
		return save.Run(ctx, s.h.Router, p, api.FileRequest{Name: name, File: in})
	}
	app, _, err := deploy.PutFiles(ctx, put, c.App, c.Files)
	if err != nil {
		return app, err
	}
	if app, err = s.h.Cluster.Deployable(ctx, p, app); err == nil {
		err = deliveries.Send(ctx)
	}
	app.Original = c.Text
	app.Project = c.Project
	return app, err
}
