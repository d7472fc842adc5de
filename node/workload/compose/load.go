package compose

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/sirupsen/logrus"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/keptproject"
	"piccolo.io/piccolo/topology/lean"
	"piccolo.io/piccolo/topology/textfile"
)

// Options configures Load.
type Options struct {
	// Files are merged in order; "-" means Stdin. The default is COMPOSE_FILE in Env, or else compose.yaml,
	// compose.yml, docker-compose.yml or docker-compose.yaml in Dir, plus its override file.
	Files []string
	Stdin io.Reader
	// Dir is the project directory. It defaults to the directory of the first file, which is searched for in the
	// working directory and its parents.
	Dir string
	// ProjectName overrides COMPOSE_PROJECT_NAME, the file's "name" and the
	// directory's name.
	ProjectName string
	// EnvFiles replace .env in Dir, and default to COMPOSE_ENV_FILES. Env, the caller's environment, takes precedence
	// over them.
	EnvFiles []string
	Env      map[string]string
	// Profiles lists the profiles to enable. It defaults to COMPOSE_PROFILES.
	Profiles []string
	// Services, if set, selects the services to deploy, and enables their profiles. Their dependencies are selected
	// too, unless NoDeps is set.
	Services []string
	NoDeps   bool
	// Keep returns the node to pin a service with bind mounts to. If Keep is nil, no service is pinned automatically.
	Keep func(app, service string) Home
	// Past, if set, makes the project's files come along: read-only directories become secrets, and writable paths move
	// to the app's own space. It is called at most once.
	Past func(app string) Past
	// Moves means that the caller brings the host paths to the nodes, and says itself what becomes of each.
	Moves bool
	// Deployed, if set, makes Load return the Project. Its result supplies what a fetched project lacks.
	Deployed func(app string) Deployed
	// Reading, if set, is called with each large path of the project before its files are read.
	Reading func(source string)
	// Build also builds services that specify an image.
	Build bool
	// Within, if set, confines file reads to this directory. It must be absolute and free of symlinks, and contain Dir,
	// EnvFiles and the process's working directory.
	Within string
}

// Result is an app and everything needed to deploy it.
type Result struct {
	App workload.App
	// Text is the first Compose file, for App.Original. It is empty if the file is too large for that.
	Text string
	// Project has the files for App.Project, or is nil if they cannot be kept; see Options.Deployed.
	Project *keptproject.Project
	// Warnings is sorted by location.
	Warnings []Finding
	// Files holds the configs and secrets to create in the cluster before the app, sorted by kind and name.
	Files []File
	// Dirs lists the directories to create on this machine before the app, because a service pinned here mounts them.
	Dirs []string
	// Imports lists the files to copy to the nodes first. It is empty if Options.Within is set.
	Imports []Import
	// Writable lists the project paths that services write to. App names their earlier deliveries until Deliver changes
	// that.
	Writable []Writable
	// Layered lists the read-only directories whose layers must be pushed first. Their secrets in Files then get their
	// content.
	Layered []Layered
	// Conversions lists the host paths whose files must be copied to the app's own space first; see Past.Convert.
	Conversions []Conversion
	// Mounted lists the project paths that the selected services mount.
	Mounted []MountedPath
	// ComposeName is the name that Docker Compose gives the project.
	ComposeName string
	// OwnName means that the user has named the app. Otherwise it is named after its directory.
	OwnName bool
	// Builds lists the images to build first, sorted by service.
	Builds []Build
	// Dir is the absolute path of the project directory.
	Dir string
	// Named holds the cluster names of Options.Services, and Selected also those of their dependencies. App has all
	// enabled services, but Files, Imports and Builds cover only the selected ones.
	Named, Selected []string
	// Disabled lists the services whose profiles are not enabled.
	Disabled []string
}

// File is a config or a secret that comes with an app.
type File struct {
	Kind workload.FileKind
	// Name is the name in the cluster: APP_KEY, or the custom name set in the Compose file.
	Name string
	// Own means that the file is private to the app. A file with a custom name may be shared with other apps.
	Own     bool
	Content []byte
	// Source is the path, as in the Compose file, of the project files that a secret holds.
	Source string
	// Base is the secret with the files of Source that a fetched project lacks. Deleted lists those that it must not
	// supply.
	Base    string   `json:",omitempty"`
	Deleted []string `json:",omitempty"`
}

// defaultFiles and defaultOverrides are in search order.
var (
	defaultFiles     = []string{"compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"}
	defaultOverrides = []string{
		"compose.override.yml", "compose.override.yaml", "docker-compose.override.yml", "docker-compose.override.yaml",
	}
)

// HasDefaultFile reports whether a directory has a Compose file with one of the default names.
func HasDefaultFile(dir string) bool {
	return slices.ContainsFunc(defaultFiles, func(name string) bool { return folder("").exists(filepath.Join(dir, name)) })
}

// Load reads Compose files as compose-go does. If the files are invalid, it returns an *Error with all findings, and
// the Result still holds the warnings.
func Load(ctx context.Context, o Options) (Result, error) {
	logrus.SetLevel(logrus.ErrorLevel) // compose-go's relevant warnings are reported as Findings
	p := &project{
		folder:   folder(o.Within),
		keep:     o.Keep,
		past:     o.Past,
		moves:    o.Moves,
		buildAll: o.Build,
		reading:  o.Reading,
		uploaded: map[string]string{},
	}
	p.askDeployed = o.Deployed
	p.inputs.variables = map[string]bool{}
	p.mountSources = map[string]bool{}
	if err := p.prepare(o); errors.As(err, new(*Error)) {
		return Result{}, err
	} else if err != nil {
		return Result{}, fmt.Errorf("read Compose files: %w", err)
	}
	model, err := p.model(ctx)
	if err != nil {
		return Result{}, fmt.Errorf("read Compose files: %w", err)
	}
	if model != nil {
		p.check(model)
		p.enable(model, o.Services)
		if p.mayReadFiles(model) && p.convert(model) {
			p.validate()
			p.checkRules()
		}
	}
	p.warnOverridden()
	if len(p.errors) > 0 {
		return Result{Warnings: tidy(p.warnings)}, &Error{Findings: tidy(p.errors)}
	}
	r := Result{
		App:      p.app,
		Text:     p.text,
		Warnings: tidy(p.warnings),
		Files:    p.files,
		Dirs:     p.dirs,
		Imports:  p.imports,
		Builds:   p.builds,
	}
	r.Writable = p.writable
	r.Layered = p.layered
	r.Conversions = p.conversions
	r.OwnName = p.hasOwnName()
	if p.compose != nil {
		r.ComposeName = p.compose.Name
	}
	r = p.narrowed(r, o)
	r.Project = p.collect(r.Selected)
	return r, nil
}

// project holds the state of one Load call.
type project struct {
	folder   folder
	dir      string
	name     string
	explicit bool // name was set explicitly
	profiles []string
	env      types.Mapping
	sources  sources
	text     string
	opts     *loader.Options
	details  types.ConfigDetails
	inputs   inputs
	reading  func(source string)
	// stdin is the text of the Compose file from standard input.
	stdin string
	// mountSources has the sources of mounts as the files spell them, before compose-go makes them absolute. It omits
	// those that begin with a dot.
	mountSources map[string]bool

	// fetched is nil unless the project is a copy of one that a cluster keeps.
	fetched     *fetchedProject
	askDeployed func(app string) Deployed
	deployed    Deployed
	// reused maps the configs that are taken from the deployed revision to their paths.
	reused map[string]string
	// built lists the services whose images are built from the project, now or earlier.
	built []string

	// containerEnvFiles is the result of extractEnvFiles.
	containerEnvFiles map[string][]types.EnvFile
	// jobNames lists the services that the files define under jobs.
	jobNames []string

	compose *types.Project
	names   map[string]string // service name in the file → name in the cluster
	app     workload.App
	files   []File
	// uploaded maps a config key to the project file that is uploaded under it.
	uploaded map[string]string
	// mirrored holds the host paths that the copies key of a service covers.
	mirrored map[string]bool
	// paths holds x-piccolo.paths.
	paths    map[string]map[string]any
	keep     func(app, service string) Home
	past     func(app string) Past
	writable []Writable
	layered  []Layered
	space    *space // nil if project paths remain host paths
	imports  []Import
	dirs     []string
	buildAll bool
	// moves is Options.Moves.
	moves       bool
	conversions []Conversion
	builds      []Build
	errors      []Finding
	warnings    []Finding
	// withUnknownKeys lists the services from which an unknown key was dropped.
	withUnknownKeys []string
	// partial means that invalid parts were dropped from the files, and the rest may depend on them.
	partial bool
}

// prepare determines the directory, environment, files and name, in the same order as compose-go.
func (p *project) prepare(o Options) error {
	p.dir = o.Dir
	if p.dir == "" && len(o.Files) > 0 && o.Files[0] != "-" {
		p.dir = filepath.Dir(o.Files[0])
	}
	var err error
	if p.dir, err = filepath.Abs(p.dir); err != nil {
		return err
	}
	if err := p.folder.enter(); err != nil {
		return err
	}
	if o, err = p.openFetched(o); err != nil {
		return err
	}
	if err := p.environment(o); err != nil {
		return err
	}
	files := o.Files
	if len(files) == 0 && o.Dir == "" && p.folder == "" {
		files, err = p.locate(o)
	} else if len(files) == 0 {
		files, err = p.defaults()
	}
	if err != nil {
		return err
	}
	for _, name := range files {
		if err := p.open(name, o.Stdin); err != nil {
			return err
		}
	}
	for _, s := range p.sources {
		if !s.main {
			continue
		}
		if p.sources, err = p.sources.named(s, p.folder, p.dir, p.expand); err != nil {
			return err
		}
	}
	for _, s := range p.sources {
		for _, doc := range s.docs {
			if err := bounded(s.name, doc, p.expand); err != nil {
				return err
			}
		}
	}
	p.profiles = o.Profiles
	if len(p.profiles) == 0 {
		// As in Docker Compose, an empty variable enables the profile "".
		for profile := range strings.SplitSeq(p.env["COMPOSE_PROFILES"], ",") {
			p.profiles = append(p.profiles, strings.TrimSpace(profile))
		}
	}
	p.name = cmp.Or(o.ProjectName, p.env["COMPOSE_PROJECT_NAME"])
	if p.explicit = p.name != ""; !p.explicit {
		p.name = loader.NormalizeProjectName(filepath.Base(p.dir))
	}
	p.nameFetched(o)
	return nil
}

// environment loads the env files. The caller's environment takes precedence.
func (p *project) environment(o Options) error {
	p.env = types.Mapping{}
	maps.Copy(p.env, o.Env)
	files := p.envFiles(o)
	if off, _ := strconv.ParseBool(p.env["COMPOSE_DISABLE_ENV_FILE"]); len(files) == 0 && !off {
		if info, err := p.folder.stat(filepath.Join(p.dir, ".env")); err == nil && !info.IsDir() {
			files = []string{filepath.Join(p.dir, ".env")}
		}
	}
	if variables := filepath.Join(p.dir, VariablesFile); p.fetched != nil && p.isRegular(variables) {
		files = append(slices.Clip(files), variables)
	}
	p.inputs.envFiles = append(p.inputs.envFiles, files...)
	more := types.Mapping{}
	lookup := func(name string) (string, bool) {
		if value, ok := p.env[name]; ok {
			return value, true
		}
		return more.Resolve(name)
	}
	for _, file := range files {
		if err := cmp.Or(p.checkSize(file), p.checkLineEnds(file)); err != nil {
			return err
		}
		text, err := os.ReadFile(file)
		if errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("env file %s not found", file)
		} else if err != nil {
			return err
		}
		if err := dotenv.ParseWithFormat(bytes.NewReader(textfile.Decode(text)), file, more, lookup, ""); err != nil {
			return err
		}
	}
	p.env.Merge(more)
	return nil
}

// checkSize rejects an oversized env or label file, because compose-go reads it into memory.
func (p *project) checkSize(path string) error {
	if abs, err := filepath.Abs(path); err == nil {
		path = abs
	}
	if info, err := p.folder.stat(path); err == nil && info.Mode().IsRegular() && info.Size() > maxFile {
		return fmt.Errorf("%s is too large (%d bytes): the limit is %d", display(path, p.dir), info.Size(), maxFile)
	}
	return nil
}

// afterCR matches an env file line that follows a carriage return without a line feed.
var afterCR = lean.Regexp(`\r(#|(export +)?[A-Za-z_][\w.]* *=)`)

// checkLineEnds rejects an env file with CR line endings, which compose-go reads as one line. Read errors are left for
// compose-go to report.
func (p *project) checkLineEnds(path string) error {
	if abs, err := filepath.Abs(path); err == nil {
		path = abs
	}
	// Only regular files are read here, because a pipe can be read only once.
	if info, err := p.folder.stat(path); err != nil || !info.Mode().IsRegular() || info.Size() > maxFile {
		return nil
	}
	if text, _ := os.ReadFile(path); afterCR.Compiled().Match(textfile.Decode(text)) {
		return fmt.Errorf("%s has CR line endings; save it with LF or CRLF line endings", display(path, p.dir))
	}
	return nil
}

// defaults returns the files to read if none was specified.
func (p *project) defaults() ([]string, error) {
	if list := p.env["COMPOSE_FILE"]; list != "" {
		separator := cmp.Or(p.env["COMPOSE_PATH_SEPARATOR"], string(os.PathListSeparator))
		var files []string
		for f := range strings.SplitSeq(list, separator) {
			if f != "-" && !filepath.IsAbs(f) {
				f = filepath.Join(p.dir, f)
			}
			files = append(files, f)
		}
		return files, nil
	}
	var files []string
	for _, names := range [][]string{defaultFiles, defaultOverrides} {
		var there []string
		for _, n := range names {
			if p.folder.exists(filepath.Join(p.dir, n)) {
				there = append(there, n)
			}
		}
		if len(there) > 1 {
			p.warnings = append(p.warnings, Finding{
				File:    there[0],
				Message: "is used instead of " + strings.Join(there[1:], ", ") + " in the same directory",
			})
		}
		if len(there) > 0 {
			files = append(files, filepath.Join(p.dir, there[0]))
		} else if len(files) == 0 {
			return nil, fmt.Errorf("%w in %s (tried %s): specify one with -f",
				ErrNoFile, p.dir,
				strings.Join(defaultFiles, ", "))
		}
	}
	return files, nil
}

// open reads a file given on the command line.
func (p *project) open(name string, stdin io.Reader) error {
	if remote(name) {
		return fmt.Errorf("%s: remote files are not supported: download the file first", name)
	}
	path := name
	shown := "standard input"
	var r io.Reader = stdin
	if name != "-" {
		var err error
		if path, err = filepath.Abs(name); err != nil {
			return err
		}
		info, err := p.folder.stat(path)
		if errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("file %s not found", name)
		} else if err == nil && info.IsDir() {
			return fmt.Errorf("%s is a directory: specify a file, or use --project-directory", name)
		}
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		defer f.Close()
		r = f
		shown = display(path, p.dir)
	} else if stdin == nil {
		return errors.New("standard input is not available")
	}
	b, err := io.ReadAll(io.LimitReader(r, maxFile+1))
	if err != nil {
		return fmt.Errorf("%s: %w", shown, err)
	}
	s, err := parse(path, shown, b)
	if err != nil {
		return err
	}
	if len(s.docs) == 0 {
		return fmt.Errorf("%s: the file is empty", shown)
	}
	if text := textfile.Decode(string(b)); len(p.sources) == 0 && len(text) <= workload.MaxOriginal {
		p.text = strings.ReplaceAll(text, "\r\n", "\n")
	}
	if name == "-" {
		p.stdin = textfile.Decode(string(b))
	}
	s.main = true
	p.sources = append(p.sources, s)
	return nil
}

// expand substitutes the variables in s. On error it returns s unchanged.
func (p *project) expand(s string) string {
	out, err := template.SubstituteWithOptions(s, p.env.Resolve, template.WithoutLogging)
	if err != nil {
		return s
	}
	return out
}

// model returns the merged content of all files, or nil if they are invalid. It records each part that compose-go
// rejects, drops that part and retries, so that the user sees all errors at once.
func (p *project) model(ctx context.Context) (map[string]any, error) {
	for _, s := range p.sources {
		p.version(s)
	}
	for {
		p.details = types.ConfigDetails{WorkingDir: p.dir, Environment: p.env.Clone()}
		for _, s := range p.sources {
			if !s.main {
				continue
			}
			b, err := s.content()
			if err != nil {
				return nil, err
			}
			p.details.ConfigFiles = append(p.details.ConfigFiles, types.ConfigFile{Filename: s.path, Content: b})
		}
		var model map[string]any
		err := guarded(func() (err error) {
			model, err = loader.LoadModelWithContext(ctx, p.details, p.options, func(o *loader.Options) { p.opts = o })
			if err != nil {
				return err
			}
			return p.normalize(model)
		})
		if err == nil && p.partial {
			p.check(model)
			return nil, nil
		}
		if err == nil {
			return model, nil
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if again := p.refused(err); !again {
			return nil, nil
		}
	}
}

// normalize adds Compose's defaults to the merged files, and turns their jobs into services.
func (p *project) normalize(model map[string]any) error {
	p.moveJobs(model)
	declared := declaredSteps(model)
	model["name"], _ = p.opts.GetProjectName()
	if _, err := loader.Normalize(model, p.details.Environment); err != nil {
		return err
	}
	narrowSteps(model, declared)
	return nil
}

// guarded recovers from panics in compose-go, which does not check the types of values in an extended file.
func guarded(call func() error) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("an included or extended file has a value of the wrong type: %v", r)
		}
	}()
	return call()
}

// version warns about the obsolete version key and drops it.
func (p *project) version(s *source) {
	for _, doc := range s.docs {
		if key, _ := child(root(doc), "version", 0); key != nil {
			p.warnings = append(p.warnings, Finding{
				File:    s.name,
				Line:    key.Line,
				Key:     "version",
				Message: "is obsolete and is ignored",
				Minor:   true,
			})
		}
	}
	if s.main {
		sources{s}.drop([]string{"version"})
	}
}

// options configures compose-go. Its consistency check is skipped, because convert does the same checks and reports all
// errors.
func (p *project) options(o *loader.Options) {
	o.SetProjectName(p.name, p.explicit)
	o.Profiles = p.profiles
	o.SkipConsistencyCheck = true
	o.SkipNormalization = true // see normalize
	o.Interpolate.Substitute = p.substitute
	p.recordMountSources(o)
	if p.folder != "" {
		confine(o)
	}
	o.ResourceLoaders = append([]loader.ResourceLoader{refuse{}}, o.ResourceLoaders...)
}

// substitute substitutes variables and warns about unset ones.
func (p *project) substitute(text string, env template.Mapping) (string, error) {
	return template.SubstituteWithOptions(text, p.inputs.recording(env), template.WithReplacementFunction(
		func(part string, env template.Mapping, c *template.Config) (string, error) {
			value, set, err := template.DefaultReplacementAppliedFunc(part, env, c)
			if name := strings.Trim(part, "${}"); err == nil && !set && variableName.MatchString(name) {
				file, line := p.sources.variable(name)
				message := fmt.Sprintf("variable %s is not set: defaulting to an empty string", name)
				p.warn(Finding{File: file, Line: line, Message: message, Warning: true})
			}
			return value, err
		}), template.WithoutLogging)
}

var variableName = lean.Regexp(`^[A-Za-z_][A-Za-z0-9_]*$`)

// warn records a warning unless it is a duplicate.
func (p *project) warn(f Finding) {
	if !slices.Contains(p.warnings, f) {
		p.warnings = append(p.warnings, f)
	}
}

// remote reports whether name refers to a remote file.
func remote(name string) bool {
	return strings.Contains(name, "://") ||
		strings.HasPrefix(name, "git@") ||
		strings.HasPrefix(name, "github.com/") ||
		strings.HasPrefix(name, "oci:")
}

// refuse is a resource loader that rejects remote files.
type refuse struct{}

func (refuse) Accept(path string) bool { return remote(path) }

func (refuse) Load(_ context.Context, path string) (string, error) {
	return "", fmt.Errorf(
		"%s: remote files are not supported: save the file next to the Compose file and include the copy", path)
}

func (refuse) Dir(path string) string { return path }
