package appcmd

import (
	"maps"
	"os"
	"slices"

	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/node/workload/envfile"
	"piccolo.io/piccolo/node/workload/keptproject"
)

// localEnv compares the env files of a directory with the cluster's, which have only the variables that the project
// uses. The other lines of a local file are no difference, and an update leaves them alone.
type localEnv struct {
	files []string
	// here is what a deploy from the directory would keep, and there the same with the cluster's Compose files.
	here, there keptproject.Project
}

func readLocalEnv(dir *os.Root, project keptproject.Project) localEnv {
	e := localEnv{files: compose.EnvFiles(project), here: project, there: project}
	e.here.Files = slices.Clone(project.Files)
	e.there.Files = slices.Clone(project.Files)
	for i, f := range project.Files {
		local := readLocalFile(dir, project, f.Path)
		if !f.HasText() || !local.HasText() {
			continue
		}
		e.here.Files[i].Text = compose.WithoutSecrets(local.Text, f.Text)
		if slices.Contains(e.files, f.Path) {
			e.there.Files[i] = e.here.Files[i]
		}
	}
	e.here = compose.WithoutUnusedVariables(e.here)
	e.there = compose.WithoutUnusedVariables(e.there)
	return e
}

// compare returns the state of a local env file, or "" if its variables have the cluster's values. With update, it
// changes and adds the variables that have changed only in the cluster.
func (e localEnv) compare(
	dir *os.Root, local, kept keptproject.ProjectFile, baseline deploy.Baseline, update bool,
) (fetchedFile, error) {
	shown := e.there.File(kept.Path).Text
	have := envfile.Values(shown)
	want := envfile.Values(kept.Text)
	if maps.Equal(have, want) {
		return fetchedFile{}, nil
	}
	deployed := e.here.File(kept.Path)
	out := fetchedFile{Path: kept.Path, Changed: kept.Changed, Lines: deploy.ChangedLines(shown, kept.Text)}
	if baseline.Has(local.Path, local.Text) { // the directory got the whole file, or release 1.0 has deployed it
		out.State = compareFile(local, kept, baseline)
	} else {
		out.State = compareFile(deployed, kept, baseline)
	}
	if out.State == fileOutdated && changesOthers(local.Text, deployed.Text, want) {
		out.State = fileBothChanged
	}
	if out.State != fileOutdated || !update {
		return out, nil
	}
	out.State = fileUpdated
	for name := range have {
		if _, ok := want[name]; !ok { // another project may use the line, so the user must delete it
			out.State = fileDiffers
		}
	}
	kept.Text = envfile.Merge(local.Text, kept.Text)
	return out, replaceLocalFile(dir, local, kept)
}

// changesOthers reports whether want has another value for a local variable that the project has not used so far.
func changesOthers(local, used string, want map[string]string) bool {
	own := envfile.Values(used)
	for name, value := range envfile.Values(local) {
		_, isOwn := own[name]
		if next, ok := want[name]; ok && next != value && !isOwn {
			return true
		}
	}
	return false
}
