package compose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/sirupsen/logrus"

	"piccolo.io/piccolo/node/workload"
)

// Options say what to read.
type Options struct {
	// Files are merged in their order; "-" is Stdin. None: what COMPOSE_FILE in
	// Env names, else compose.yaml, compose.yml, docker-compose.yml or
	// docker-compose.yaml in Dir, with its override file.
	Files []string
	Stdin io.Reader
	// Dir is the project's directory; that of the first file where empty.
	Dir string
	// ProjectName overrides COMPOSE_PROJECT_NAME, the file's "name" and the
	// directory's name.
	ProjectName string
	// EnvFiles replace .env in Dir. A variable of Env, the caller's environment,
	// wins over them.
	EnvFiles []string
	Env      map[string]string
	// Profiles to enable; those of COMPOSE_PROFILES where empty.
	Profiles []string
	// Keep is asked where a service that mounts files of a board is to stay. Nil:
	// nowhere.
	Keep func(app, service string) Home
	// Build also what names an image.
	Build bool
	// Within, unless it is empty, is the only directory in which files are read. It is absolute, has no links, and
	// holds Dir, EnvFiles and the process's working directory.
	Within string
}

// Result is an app and what goes with it.
type Result struct {
	App workload.App
	// Warnings ordered by place.
	Warnings []Finding
	// Files are the configs and secrets whose content the Compose files give, to
	// be made in the cluster before the app; ordered by kind and name.
	Files []File
	// Dirs are to be made on this machine before the app: a service that stays on
	// it mounts them.
	Dirs []string
	// Builds are the images to be built before, ordered by service.
	Builds []Build
}

// File is a config or a secret that comes with an app.
type File struct {
	Kind workload.FileKind
	// Name in the cluster: APP_KEY, or what the file says.
	Name string
	// Own: the app has it for itself. One whose name the file says may be another
	// app's, too.
	Own     bool
	Content []byte
}

// defaultFiles and defaultOverrides are looked for in this order.
var (
	defaultFiles     = []string{"compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"}
	defaultOverrides = []string{"compose.override.yml", "compose.override.yaml", "docker-compose.override.yml", "docker-compose.override.yaml"}
)

// Load reads Compose files as compose-go does. What cannot be used is an *Error
// with all findings; the Result has the warnings then, too.
func Load(ctx context.Context, o Options) (Result, error) {
	logrus.SetLevel(logrus.ErrorLevel) // what compose-go warns of is a Finding, or no matter
	p := &project{folder: folder(o.Within), keep: o.Keep, buildAll: o.Build, carriedOf: map[string]string{}}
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
		if p.mayReadFiles(model) && p.convert(model) {
			p.validate()
		}
	}
	if len(p.errors) > 0 {
		return Result{Warnings: tidy(p.warnings)}, &Error{Findings: tidy(p.errors)}
	}
	return Result{App: p.app, Warnings: tidy(p.warnings), Files: p.files, Dirs: p.dirs, Builds: p.builds}, nil
}

// project is what is known while it is being read.
type project struct {
	folder   folder
	dir      string
	name     string
	explicit bool // the name, that is
	profiles []string
	env      types.Mapping
	sources  sources
	opts     *loader.Options
	details  types.ConfigDetails

	compose *types.Project
	names   map[string]string // of services: in the file to in the cluster
	app     workload.App
	files   []File
	// carriedOf has the files of the project that go along as configs, by key.
	carriedOf map[string]string
	keep      func(app, service string) Home
	dirs      []string
	buildAll  bool
	builds    []Build
	errors    []Finding
	warnings  []Finding
	// partial: something was taken out of the files that the rest may need.
	partial bool
}

// prepare finds directory, environment, files and name, in compose-go's order.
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
	if err := p.environment(o); err != nil {
		return err
	}
	files := o.Files
	if len(files) == 0 {
		if files, err = p.defaults(); err != nil {
			return err
		}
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
		p.profiles = strings.FieldsFunc(p.env["COMPOSE_PROFILES"], func(r rune) bool { return r == ',' || r == ' ' })
	}
	p.name = o.ProjectName
	if p.name == "" {
		p.name = p.env["COMPOSE_PROJECT_NAME"]
	}
	if p.explicit = p.name != ""; !p.explicit {
		p.name = loader.NormalizeProjectName(filepath.Base(p.dir))
	}
	return nil
}

// environment is the caller's over that of the files.
func (p *project) environment(o Options) error {
	p.env = types.Mapping{}
	maps.Copy(p.env, o.Env)
	files := o.EnvFiles
	if off, _ := strconv.ParseBool(p.env["COMPOSE_DISABLE_ENV_FILE"]); len(files) == 0 && !off {
		if info, err := p.folder.stat(filepath.Join(p.dir, ".env")); err == nil && !info.IsDir() {
			files = []string{filepath.Join(p.dir, ".env")}
		}
	}
	for _, file := range files {
		if err := cmp.Or(p.checkSize(file), p.checkLineEnds(file)); err != nil {
			return err
		}
	}
	more, err := dotenv.GetEnvFromFile(p.env, files)
	if err != nil {
		return errors.New(inUTF16(err.Error()))
	}
	p.env.Merge(more)
	return nil
}

// checkSize refuses a file of variables or labels that is too large: compose-go reads it whole.
func (p *project) checkSize(path string) error {
	if abs, err := filepath.Abs(path); err == nil {
		path = abs
	}
	if info, err := p.folder.stat(path); err == nil && info.Mode().IsRegular() && info.Size() > maxFile {
		return fmt.Errorf("%s has %d bytes: at most %d are read", display(path, p.dir), info.Size(), maxFile)
	}
	return nil
}

// afterCR matches a line of variables that follows a carriage return without a line feed.
var afterCR = regexp.MustCompile(`\r(#|(export +)?[A-Za-z_][\w.]* *=)`)

// checkLineEnds refuses a file of variables with CR line ends, which compose-go reads as one line. compose-go reports a
// file that cannot be read.
func (p *project) checkLineEnds(path string) error {
	if abs, err := filepath.Abs(path); err == nil {
		path = abs
	}
	if info, err := p.folder.stat(path); err != nil || !info.Mode().IsRegular() || info.Size() > maxFile { // a pipe can be read only once
		return nil
	}
	if text, _ := os.ReadFile(path); afterCR.Match(text) {
		return fmt.Errorf("%s has lines that end with CR alone; save it with LF or CRLF line ends", display(path, p.dir))
	}
	return nil
}

// defaults are the files to read where none was named.
func (p *project) defaults() ([]string, error) {
	if list := p.env["COMPOSE_FILE"]; list != "" {
		separator := p.env["COMPOSE_PATH_SEPARATOR"]
		if separator == "" {
			separator = string(os.PathListSeparator)
		}
		var files []string
		for _, f := range strings.Split(list, separator) {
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
			if _, err := p.folder.stat(filepath.Join(p.dir, n)); err == nil {
				there = append(there, n)
			}
		}
		if len(there) > 1 {
			p.warnings = append(p.warnings, Finding{File: there[0], Message: "is used, " + strings.Join(there[1:], ", ") + " beside it is not"})
		}
		if len(there) > 0 {
			files = append(files, filepath.Join(p.dir, there[0]))
		} else if len(files) == 0 {
			return nil, fmt.Errorf("%s has no %s: name the file with -f", p.dir, strings.Join(defaultFiles, ", "))
		}
	}
	return files, nil
}

// open reads one file of the command line.
func (p *project) open(name string, stdin io.Reader) error {
	if remote(name) {
		return fmt.Errorf("%s: remote files are not fetched: save it here first", name)
	}
	path, shown := name, "standard input"
	var r io.Reader = stdin
	if name != "-" {
		var err error
		if path, err = filepath.Abs(name); err != nil {
			return err
		}
		info, err := p.folder.stat(path)
		if errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("there is no file %s", name)
		} else if err == nil && info.IsDir() {
			return fmt.Errorf("%s is a directory: name the file in it, or use --project-directory", name)
		}
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		defer f.Close()
		r, shown = f, display(path, p.dir)
	} else if stdin == nil {
		return errors.New("standard input cannot be read here")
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
	s.main = true
	p.sources = append(p.sources, s)
	return nil
}

// expand fills in the variables of a text, as far as that works.
func (p *project) expand(s string) string {
	out, err := template.SubstituteWithOptions(s, p.env.Resolve, template.WithoutLogging)
	if err != nil {
		return s
	}
	return out
}

// model is the merged content of all files. What compose-go refuses is noted
// and taken out until it refuses no more, so that people see all of it at once;
// nil where that cannot be.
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
			return err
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

// guarded calls compose-go, which takes the values of an extended file for what
// they should be, and panics where they are not.
func guarded(call func() error) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("a file that is included or extended has a value of the wrong kind: %v", r)
		}
	}()
	return call()
}

// version notes the key of that name, and takes it out.
func (p *project) version(s *source) {
	for _, doc := range s.docs {
		if key, _ := child(root(doc), "version", 0); key != nil {
			p.warnings = append(p.warnings, Finding{File: s.name, Line: key.Line, Key: "version", Message: "means nothing any more", Minor: true})
		}
	}
	if s.main {
		sources{s}.drop([]string{"version"})
	}
}

// options are compose-go's. The checks of consistency are convert's, which
// tells all that is wrong.
func (p *project) options(o *loader.Options) {
	o.SetProjectName(p.name, p.explicit)
	o.Profiles = p.profiles
	o.SkipConsistencyCheck = true
	o.Interpolate.Substitute = p.substitute
	if p.folder != "" {
		confine(o)
	}
	o.ResourceLoaders = append([]loader.ResourceLoader{refuse{}}, o.ResourceLoaders...)
}

// substitute fills in variables and notes those that have no value.
func (p *project) substitute(text string, env template.Mapping) (string, error) {
	return template.SubstituteWithOptions(text, env, template.WithReplacementFunction(
		func(part string, env template.Mapping, c *template.Config) (string, error) {
			value, set, err := template.DefaultReplacementAppliedFunc(part, env, c)
			if name := strings.Trim(part, "${}"); err == nil && !set && variableName.MatchString(name) {
				file, line := p.sources.variable(name)
				p.warn(Finding{File: file, Line: line, Message: fmt.Sprintf("the variable %s is not set: it is taken as empty", name)})
			}
			return value, err
		}), template.WithoutLogging)
}

var variableName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)

// warn notes a warning once.
func (p *project) warn(f Finding) {
	if !slices.Contains(p.warnings, f) {
		p.warnings = append(p.warnings, f)
	}
}

// remote reports whether a file is somewhere else than on this machine.
func remote(name string) bool {
	return strings.Contains(name, "://") || strings.HasPrefix(name, "git@") || strings.HasPrefix(name, "github.com/") || strings.HasPrefix(name, "oci:")
}

// refuse is the loader of remote files: there is none.
type refuse struct{}

func (refuse) Accept(path string) bool { return remote(path) }

func (refuse) Load(_ context.Context, path string) (string, error) {
	return "", fmt.Errorf("%s: remote files are not fetched: save it beside the Compose file and include that", path)
}

func (refuse) Dir(path string) string { return path }
