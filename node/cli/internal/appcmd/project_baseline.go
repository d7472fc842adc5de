package appcmd

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/google/renameio/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/node/workload/keptproject"
	"piccolo.io/piccolo/topology/lean"
)

// maxBaselines limits the project directories whose last deploy or fetch this machine remembers.
const maxBaselines = 200

// keptProject returns the project of a revision, or of the running one if that is 0. A new app has none.
func keptProject(ctx context.Context, conn *client.HTTP, app string, revision int) (deploy.KeptProject, error) {
	return deploy.IfKept(deploy.GetProject.Call(ctx, conn, api.AppConfigQuery{App: app, Revision: revision}))
}

func isFetched(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, compose.FetchedFile))
	return err == nil
}

func fromWorkingDirectory(dir string) string {
	here, _ := os.Getwd()
	rel, _ := filepath.Rel(here, dir) // empty on error
	return cmp.Or(rel, dir)
}

// rememberDeploy makes the project that a deploy has stored the baseline of its directory.
func (a *Commands) rememberDeploy(ctx context.Context, conn *client.HTTP, read compose.Result, d api.Deployment) {
	if read.Project == nil {
		return
	}
	stored := a.kept
	if stored.Project == nil || !stored.Project.Same(*read.Project) {
		stored, _ = keptProject(ctx, conn, d.App, d.Revision) // on error, the baseline stays
	}
	if stored.Project != nil && stored.Project.Same(*read.Project) {
		a.saveProjectBaseline(read.Dir, *stored.Project)
	}
}

// baselinePath returns the file with the baseline of a directory, or "" if the user has no home directory.
func (a *Commands) baselinePath(dir string, project keptproject.Project) string {
	dir, err := filepath.Abs(dir)
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	if err != nil || a.ContextsPath() == "" {
		return ""
	}
	name := fmt.Sprintf("%.16x.json", sha256.Sum256([]byte(project.Series+dir)))
	return filepath.Join(filepath.Dir(a.ContextsPath()), "projects", name)
}

func (a *Commands) projectBaseline(dir string, project keptproject.Project) deploy.Baseline {
	var b deploy.Baseline
	text, err := os.ReadFile(a.baselinePath(dir, project))
	if err != nil || json.Unmarshal(text, &b) != nil {
		return deploy.Baseline{}
	}
	return b
}

// saveProjectBaseline ignores errors, because an outdated baseline only causes a needless warning.
func (a *Commands) saveProjectBaseline(dir string, project keptproject.Project) {
	path := a.baselinePath(dir, project)
	if path == "" || a.projectBaseline(dir, project).Version == project.Changed.Version {
		return
	}
	if info, err := os.Stat(a.ConfigDir()); err == nil {
		if owner, _ := compose.OwnerOf(info); owner != os.Geteuid() { // `sudo -E` must not leave root's files there
			return
		}
	}
	parent := filepath.Dir(path)
	baseline := deploy.BaselineOf(project)
	baseline.Fetched = isFetched(dir)
	text, _ := json.Marshal(baseline)
	_ = os.MkdirAll(parent, 0o700)
	_ = renameio.WriteFile(path, text, 0o600, renameio.WithTempDir(parent))

	var files []fs.FileInfo
	entries, _ := os.ReadDir(parent)
	for _, e := range entries {
		if info, err := e.Info(); err == nil {
			files = append(files, info)
		}
	}
	lean.SortFunc(files, func(x, y fs.FileInfo) int { return y.ModTime().Compare(x.ModTime()) })
	for _, old := range files[min(len(files), maxBaselines):] {
		_ = os.Remove(filepath.Join(parent, old.Name()))
	}
}
