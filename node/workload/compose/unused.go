package compose

import (
	"cmp"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/template"
	"go.yaml.in/yaml/v4"

	"piccolo.io/piccolo/node/workload/envfile"
	"piccolo.io/piccolo/node/workload/keptproject"
)

// Projects often share one .env, so it may have the passwords of other apps, also in its comments. This file finds what
// a kept project uses of it. It needs only the kept texts, because masters also apply it to what release 1.0 has kept.

// WithoutUnusedVariables returns the project without the comments and unused variables of its EnvFiles. A file that a
// service receives, for example as its env_file, stays whole.
func WithoutUnusedVariables(p keptproject.Project) keptproject.Project {
	return findUses(p, writtenValues(p)).apply()
}

// EnvFiles returns the paths of the files from which a project's Compose files may take their variables.
func EnvFiles(p keptproject.Project) []string {
	return slices.Sorted(maps.Keys(findUses(p, writtenValues(p)).envFiles))
}

// writtenValues returns the values of a project's variables. It expands only one that refers to itself, as in
// STAGE=${STAGE:-prod}, because that means its earlier value.
func writtenValues(p keptproject.Project) map[string]string {
	values := map[string]string{}
	for _, file := range slices.Concat(dotEnvFiles(p), []string{".env"}, p.Options.EnvFiles, []string{VariablesFile}) {
		for name, value := range envfile.Values(p.File(file).Text) {
			value = strings.Trim(value, `"'`)
			if slices.Contains(envfile.References(value), name) {
				value = (&uses{values: values}).expand(value)
			}
			values[name] = value
		}
	}
	return values
}

func dotEnvFiles(p keptproject.Project) (files []string) {
	for _, f := range p.Files {
		if path.Base(f.Path) == ".env" {
			files = append(files, f.Path)
		}
	}
	return files
}

// uses is what the Compose files of a kept project refer to.
type uses struct {
	project keptproject.Project
	// values has the variables for the paths in those files.
	values map[string]string
	// variables has the names that the project uses, apart from those in ofSecrets, which are the values of secrets.
	variables, ofSecrets map[string]bool
	// These are sets of paths. whole has the files that services receive.
	composeFiles, envFiles, whole map[string]bool
}

func findUses(p keptproject.Project, values map[string]string) *uses {
	u := &uses{
		project:      p,
		values:       values,
		variables:    map[string]bool{},
		ofSecrets:    map[string]bool{},
		composeFiles: map[string]bool{},
		envFiles:     map[string]bool{},
		whole:        map[string]bool{},
	}
	u.use("COMPOSE_FILE", "COMPOSE_PATH_SEPARATOR", "COMPOSE_PROFILES", "COMPOSE_PROJECT_NAME")
	for _, file := range append(dotEnvFiles(p), p.Options.EnvFiles...) {
		u.envFiles[file] = true
	}
	files := p.Options.ComposeFiles
	if len(files) == 0 {
		files = append([]string{p.Main}, defaultOverrides...)
	}
	for _, file := range files {
		u.readCompose(file, ".")
	}
	mounts := slices.Collect(maps.Values(p.Uploads))
	for file := range u.envFiles {
		mounted := slices.ContainsFunc(mounts, func(dir string) bool { return inside(file, dir) })
		if mounted || p.File(file).Writable {
			u.whole[file] = true
		}
	}
	u.followDefinitions()
	return u
}

func (u *uses) use(names ...string) {
	for _, name := range names {
		u.variables[name] = true
	}
}

// readCompose records the uses of a Compose file whose paths are relative to dir.
func (u *uses) readCompose(file, dir string) {
	if u.composeFiles[file] {
		return
	}
	u.composeFiles[file] = true
	s, err := parse(file, file, []byte(u.project.File(file).Text))
	if err != nil { // the project cannot be deployed, so it uses nothing
		return
	}
	for _, doc := range s.docs {
		u.readIncludes(nodeAt(root(doc), "include"), dir)
		for _, config := range contentOf(nodeAt(root(doc), "configs")) {
			for _, file := range u.paths(nodeAt(config, "file"), dir) {
				u.whole[file] = true
			}
			for _, name := range scalarsOf(nodeAt(config, "environment")) {
				u.use(u.expand(name))
			}
		}
		for _, secret := range contentOf(nodeAt(root(doc), "secrets")) {
			for _, name := range scalarsOf(nodeAt(secret, "environment")) {
				u.ofSecrets[u.expand(name)] = true
			}
		}
		u.readNode(root(doc), dir)
	}
}

func (u *uses) readIncludes(list *yaml.Node, dir string) {
	for _, item := range contentOf(list) {
		files := u.paths(cmp.Or(nodeAt(item, "path"), item), dir)
		if len(files) == 0 {
			continue
		}
		dirs := append(u.paths(nodeAt(item, "project_directory"), dir), path.Dir(files[0]))
		for _, file := range files {
			u.readCompose(file, dirs[0])
		}
		for _, file := range u.paths(nodeAt(item, "env_file"), dir) {
			u.envFiles[file] = true
		}
	}
}

// readNode records the uses at any depth, because an anchor can define them outside a service.
func (u *uses) readNode(n *yaml.Node, dir string) {
	if n.Kind == yaml.ScalarNode {
		u.use(envfile.References(n.Value)...)
	}
	for i, c := range n.Content {
		key := ""
		if n.Kind == yaml.MappingNode && i%2 == 1 {
			key = n.Content[i-1].Value
		}
		switch key {
		case "include": // its env_file reaches no service
			for _, text := range scalarsOf(c) {
				u.use(envfile.References(text)...)
			}
			continue
		case "environment", "args":
			u.readPassed(c)
		case "env_file", "label_file":
			for _, file := range u.paths(c, dir) {
				u.whole[file] = true
			}
		case "extends":
			for _, file := range u.paths(nodeAt(c, "file"), dir) {
				u.readCompose(file, path.Dir(file))
			}
		}
		u.readNode(c, dir)
	}
}

// readPassed records the variables that are named without a value, as in `environment: [TZ]` and `environment: {TZ: }`.
func (u *uses) readPassed(n *yaml.Node) {
	n = cmp.Or(n.Alias, n)
	for i, c := range n.Content {
		c = cmp.Or(c.Alias, c)
		switch {
		case n.Kind == yaml.SequenceNode && c.Kind == yaml.ScalarNode:
			u.use(u.expand(c.Value))
		case n.Kind == yaml.SequenceNode: // mappings to merge
			u.readPassed(c)
		case i%2 == 0:
		case n.Content[i-1].Value == "<<":
			u.readPassed(c)
		case c.ShortTag() == "!!null":
			u.use(n.Content[i-1].Value)
		}
	}
}

// paths returns the texts in a node, which may be nil, as paths in the project.
func (u *uses) paths(n *yaml.Node, dir string) (paths []string) {
	for _, text := range scalarsOf(n) {
		file := u.expand(text)
		if rel, ok := strings.CutPrefix(file, projectRoot); ok {
			paths = append(paths, path.Join(".", rel))
		} else if !path.IsAbs(file) {
			paths = append(paths, path.Join(dir, file))
		}
	}
	return paths
}

// projectRoot stands for $PWD.
const projectRoot = "/piccolo-project"

// expand substitutes the variables in a path or a name. Its limits keep the work small for any input.
func (u *uses) expand(text string) string {
	const maxLength, maxRounds = 255, 3
	lookup := func(name string) (string, bool) {
		if name == "PWD" {
			return projectRoot, true
		}
		value, ok := u.values[name]
		return value[:min(len(value), maxLength)], ok
	}
	for range maxRounds {
		if len(text) > maxLength || !strings.Contains(text, "$") {
			break
		}
		text, _ = template.SubstituteWithOptions(text, lookup, template.WithoutLogging) // empty on error
	}
	return text
}

// followDefinitions adds the variables that the used ones, and the files that services receive, depend on.
func (u *uses) followDefinitions() {
	for file := range u.whole {
		for _, s := range envfile.Split(u.project.File(file).Text) {
			u.use(s.Uses()...)
		}
	}
	dependencies := map[string][]string{}
	for file := range u.envFiles {
		for _, s := range envfile.Split(u.project.File(file).Text) {
			dependencies[s.Name] = append(dependencies[s.Name], s.Uses()...)
		}
	}
	queue := slices.Collect(maps.Keys(u.variables))
	for len(queue) > 0 {
		name := queue[0]
		queue = append(queue[1:], dependencies[name]...)
		delete(dependencies, name)
		u.use(name)
	}
}

func (u *uses) apply() keptproject.Project {
	p := u.project
	p.Files = slices.Clone(p.Files)
	for i, f := range p.Files {
		if u.envFiles[f.Path] && !u.whole[f.Path] {
			p.Files[i].Text = envfile.Map(f.Text, u.keptText)
		}
	}
	return p
}

// keptText returns what the cluster keeps of a statement.
func (u *uses) keptText(s envfile.Statement) string {
	standsForSecret := s.Name == "" && strings.HasSuffix(strings.TrimSpace(s.Text), secretComment)
	switch {
	case standsForSecret, s.Name != "" && u.variables[s.Name]:
		return s.Text
	case s.Name != "" && u.ofSecrets[s.Name]:
		return "# " + s.Name + secretComment + only(strings.HasSuffix(s.Text, "\n"), "\n")
	}
	return ""
}

// contentOf returns the children of a node, which may be nil or an alias.
func contentOf(n *yaml.Node) []*yaml.Node {
	if n == nil {
		return nil
	}
	return cmp.Or(n.Alias, n).Content
}

// scalarsOf returns the texts at any depth of a node, which may be nil.
func scalarsOf(n *yaml.Node) (texts []string) {
	if n != nil && cmp.Or(n.Alias, n).Kind == yaml.ScalarNode {
		return []string{cmp.Or(n.Alias, n).Value}
	}
	for _, c := range contentOf(n) {
		texts = append(texts, scalarsOf(c)...)
	}
	return texts
}
