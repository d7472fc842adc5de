package compose

import (
	"path/filepath"
	"strings"
)

// warnOverridden warns of each edit of an env file that has no effect, because the VariablesFile sets the variable too.
func (p *project) warnOverridden() {
	if !p.isCompletedByCluster() {
		return
	}
	variablesFile, _ := p.readText(VariablesFile)
	overrides, _ := parseEnv(variablesFile.Text, p.env.Resolve) // environment has reported any error
	for _, file := range p.inputs.envFiles {
		file, _ = filepath.Abs(file) // empty on error
		rel := p.projectPath(file)
		if rel == "" || rel == VariablesFile {
			continue
		}
		local, _ := p.readText(rel)
		values, _ := parseEnv(local.Text, p.env.Resolve)
		deployed, _ := parseEnv(p.deployed.Project.File(rel).Text, p.env.Resolve)
		for name, value := range values {
			override, overridden := overrides[name]
			before, existed := deployed[name]
			edited := !existed || before != value
			if overridden && edited && override != value {
				p.warn(Finding{
					File:    rel,
					Line:    lineOfVariable(local.Text, name),
					Message: "the new value of " + name + " has no effect, because " + VariablesFile + " overrides it",
					Hint:    "change or remove " + name + " in that file",
					Warning: true,
				})
			}
		}
	}
}

// lineOfVariable returns the number of the last line of an env file that defines a variable, or 0.
func lineOfVariable(text, name string) int {
	found := definitionOf(name).FindAllStringIndex(text, -1)
	if len(found) == 0 {
		return 0
	}
	return 1 + strings.Count(text[:found[len(found)-1][0]], "\n")
}
