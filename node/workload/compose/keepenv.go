package compose

import (
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v4"

	"piccolo.io/piccolo/node/workload/keptproject"
)

// inputs records where a Load has taken its variables from.
type inputs struct {
	// envFiles are .env or its replacements, and serviceFiles the env and label files of the services.
	envFiles, serviceFiles []string
	// variables has the names that were looked up.
	variables map[string]bool
}

// recording returns a mapping that records the names which are looked up in env.
func (in *inputs) recording(env template.Mapping) template.Mapping {
	return func(name string) (string, bool) {
		in.variables[name] = true
		return env(name)
	}
}

// addEnvFiles adds what the project uses of its env files, and a VariablesFile with the values that came from
// elsewhere.
func (c *collector) addEnvFiles() {
	c.findPassedVariables()
	var kept []string
	for _, file := range c.inputs.envFiles {
		file, _ = filepath.Abs(file) // empty on error
		if rel := c.addEnvFile(file); c.entries[rel].HasText() {
			kept = append(kept, rel)
		}
	}
	if !slices.Equal(kept, []string{".env"}) {
		c.out.Options.EnvFiles = kept
	}
	others := slices.Concat(c.includedEnvFiles(), c.inputs.serviceFiles)
	for _, file := range others {
		if c.folder.exists(file) { // it may be optional
			c.addEnvFile(file)
			c.require(file)
		}
	}
	c.listEntries()
	for _, f := range findUses(c.out, c.env).apply().Files {
		c.entries[f.Path] = f
	}
	lookup := dotenv.LookupFn(c.inputs.recording(c.env.Resolve))
	for _, file := range others {
		_, _ = parseEnv(c.entries[c.projectPath(file)].Text, lookup) // only to record the variables that it refers to
	}
	provided := types.Mapping{"PWD": c.env["PWD"]}
	for _, rel := range kept {
		values, _ := parseEnv(c.entries[rel].Text, provided.Resolve) // on error, it provides none
		maps.Copy(provided, values)
	}
	if strings.Join(c.opts.Profiles, ",") != provided["COMPOSE_PROFILES"] {
		c.out.Options.Profiles = slices.Compact(slices.Sorted(slices.Values(c.opts.Profiles)))
	}
	c.addVariables(provided)
}

// parseEnv parses the text of an env file. Unlike dotenv.UnmarshalWithLookup, it accepts a byte order mark.
func parseEnv(text string, lookup dotenv.LookupFn) (map[string]string, error) {
	return dotenv.ParseWithLookup(strings.NewReader(text), lookup)
}

// findPassedVariables records the variables that reach the app without a substitution, as in `environment: [TZ]`.
func (c *collector) findPassedVariables() {
	record := func(environment types.MappingWithEquals) {
		for name, value := range environment {
			if own, ok := c.env[name]; ok && value != nil && *value == own {
				c.inputs.variables[name] = true
			}
		}
	}
	for _, s := range c.compose.Services {
		record(s.Environment)
		for _, h := range s.PreStart {
			record(h.Environment)
		}
		for _, h := range slices.Concat(s.PostStart, s.PreStop) {
			record(h.Environment)
		}
	}
	for _, config := range c.compose.Configs {
		c.inputs.variables[config.Environment] = true
	}
}

// includedEnvFiles returns the files from which included projects may take their variables.
func (p *project) includedEnvFiles() (files []string) {
	for _, s := range p.sources {
		add := func(n *yaml.Node, suffix string) {
			if n == nil {
				return
			}
			for _, item := range append([]*yaml.Node{n}, n.Content...) {
				if item.Kind == yaml.ScalarNode && n.Kind != yaml.MappingNode {
					files = append(files, filepath.Join(filepath.Dir(s.path), p.expand(item.Value), suffix))
				}
			}
		}
		for _, doc := range s.docs {
			include := nodeAt(root(doc), "include")
			if include == nil {
				continue
			}
			for _, item := range include.Content {
				add(item, "../.env")
				add(nodeAt(item, "path"), "../.env")
				add(nodeAt(item, "project_directory"), ".env")
				add(nodeAt(item, "env_file"), "")
			}
		}
	}
	return files
}

// addEnvFile adds an env file without the variables that only secrets use. It returns the file's path, or "" if the
// file is not part of the project.
func (c *collector) addEnvFile(file string) string {
	rel := c.projectPath(file)
	if rel == "" || rel == VariablesFile {
		return ""
	}
	f := c.read(rel)
	mounted := slices.ContainsFunc(c.paths, func(m mountedPath) bool { return inside(rel, m.rel) })
	for _, secret := range c.compose.Secrets {
		name := secret.Environment
		if name == "" || c.inputs.variables[name] {
			continue
		}
		line := definitionOf(name)
		for _, definition := range line.FindAllString(f.Text, -1) {
			_, err := parseEnv(definition, c.env.Resolve)
			if err != nil || mounted { // the value continues on the next line, or a service needs the whole file
				f = keptproject.ProjectFile{Path: rel, Omitted: omittedSecret}
			}
		}
		f.Text = line.ReplaceAllLiteralString(f.Text, "# "+name+secretComment)
	}
	c.add(f)
	return rel
}

// secretComment follows the name of a variable in the comment that replaces its definition.
const secretComment = " is a secret, which keeps its value in the cluster."

func definitionOf(name string) *regexp.Regexp {
	return regexp.MustCompile(`(?m)^[\x{feff} \t]*(export\s+)?` + regexp.QuoteMeta(name) + `[ \t]*[=:].*`)
}

// WithoutSecrets returns a local env file without the variables that were removed from its kept version.
func WithoutSecrets(local, kept string) string {
	for line := range strings.SplitSeq(kept, "\n") {
		if name, ok := strings.CutSuffix(strings.TrimPrefix(line, "# "), secretComment); ok {
			local = definitionOf(name).ReplaceAllLiteralString(local, line)
		}
	}
	return local
}

// addVariables adds the VariablesFile, if the app uses values that the kept env files do not provide.
func (c *collector) addVariables(provided types.Mapping) {
	quote := strings.NewReplacer(`\`, `\\`, `"`, `\"`, "$", `\$`, "\n", `\n`, "\r", `\r`)
	var text strings.Builder
	for _, name := range slices.Sorted(maps.Keys(c.inputs.variables)) {
		value, set := c.env[name]
		inFile, isProvided := provided[name]
		fromElsewhere := set && (!isProvided || inFile != value)
		if fromElsewhere && name != "COMPOSE_PROJECT_NAME" && !c.onlyBuildsUse(value) {
			fmt.Fprintf(&text, "%s=\"%s\"\n", name, quote.Replace(value))
		}
	}
	if text.Len() == 0 {
		return
	}
	const heading = "# The deploy took these variables from outside the project. They override .env.\n"
	c.add(keptproject.ProjectFile{Path: VariablesFile, Text: heading + text.String(), Private: true})
	c.require(filepath.Join(c.dir, VariablesFile))
}

// onlyBuildsUse reports whether a value, such as a token, is in a build argument but not in the app.
func (c *collector) onlyBuildsUse(value string) bool {
	for _, s := range c.compose.AllServices() {
		if s.Build == nil {
			continue
		}
		for _, arg := range s.Build.Args {
			if arg != nil && strings.Contains(*arg, value) {
				app, _ := json.Marshal(c.app) // plain data always marshals
				quoted, _ := json.Marshal(value)
				return !strings.Contains(string(app), string(quoted[1:len(quoted)-1]))
			}
		}
	}
	return false
}
