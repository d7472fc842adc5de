package appcmd

import (
	"errors"
	"flag"
	"path/filepath"
	"strconv"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/workload/tree"
)

// pathsFlag is a boolean flag that also accepts paths, as in --flag=PATH. It can be repeated.
type pathsFlag struct{ *ucli.BoolFlag }

func newPathsFlag(name, usage string) pathsFlag {
	return pathsFlag{&ucli.BoolFlag{Name: name, Usage: usage + "; add =PATH to select some", DisableDefaultText: true}}
}

// Apply implements ucli.Flag.
func (f pathsFlag) Apply(set *flag.FlagSet) error {
	set.Var(&selectedPaths{}, f.Name, f.Usage)
	return nil
}

// selectedPaths is the value of a pathsFlag.
type selectedPaths struct {
	all   bool
	paths []string
}

func (*selectedPaths) IsBoolFlag() bool { return true }

func (s *selectedPaths) String() string { return strings.Join(s.paths, ",") }

func (s *selectedPaths) Set(value string) error {
	if value == "" { // an unset variable in a script must not select all files
		return errors.New("the path is empty")
	}
	if all, err := strconv.ParseBool(value); err == nil {
		s.all = all
	} else {
		s.paths = append(s.paths, filepath.ToSlash(value))
	}
	return nil
}

func fileChoiceFlags() []ucli.Flag {
	return []ucli.Flag{
		newPathsFlag("overwrite-files", "deliver the project's version of files that the service has changed too"),
		newPathsFlag("keep-files", "keep the service's version of files that the project has changed too"),
		newPathsFlag("remove-files", "move the files that the project no longer has to an old copy"),
	}
}

// fileChoices returns the choices that the flags make.
func fileChoices(c *ucli.Context) (deploy.Choices, error) {
	selected := func(name string) selectedPaths {
		if value, ok := c.Generic(name).(*selectedPaths); ok {
			return *value
		}
		return selectedPaths{}
	}
	return combineChoices(selected("overwrite-files"), selected("keep-files"), selected("remove-files"))
}

func combineChoices(overwrite, keep, remove selectedPaths) (deploy.Choices, error) {
	const hint = "limit one of them to a file or directory, as in --keep-files=data/app.db"
	choices := deploy.Choices{Paths: tree.Choices{Overwrite: overwrite.paths, Keep: keep.paths, Remove: remove.paths}}
	switch {
	case keep.all && overwrite.all:
		return choices, api.Invalidf("flags --overwrite-files and --keep-files cannot be used together").WithHint(hint)
	case keep.all && remove.all:
		return choices, api.Invalidf("flags --remove-files and --keep-files cannot be used together").WithHint(hint)
	case keep.all:
		choices.Conflicts = deploy.Keep
	case overwrite.all:
		choices.Conflicts = deploy.Overwrite
	}
	if remove.all {
		choices.Paths.Remove = append(choices.Paths.Remove, ".")
	}
	return choices, nil
}
