package deploy

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/node/workload/tree"
	"piccolo.io/piccolo/topology"
)

// Choices holds the user's decisions about the writable paths of a project.
type Choices struct {
	// Conflicts is Overwrite, Keep or empty. It applies to the files that Paths does not name.
	Conflicts string
	// Paths are relative to the project's directory.
	Paths tree.Choices
}

// request returns the comparison of one writable path, with the choices that concern it.
func (c Choices) request(app string, w compose.Writable) FilesRequest {
	return FilesRequest{
		App:       app,
		Name:      w.Name,
		Digest:    w.Files.Digest(),
		Conflicts: c.Conflicts,
		Overwrite: inside(w, c.Paths.Overwrite...),
		Keep:      inside(w, c.Paths.Keep...),
		Remove:    inside(w, c.Paths.Remove...),
	}
}

// inside makes paths of the project relative to a writable path, and omits those that do not overlap it.
func inside(w compose.Writable, paths ...string) (relative []string) {
	root := path.Clean(w.Source)
	for _, name := range paths {
		name = path.Clean(name)
		if name == "." || strings.HasPrefix(root+"/", name+"/") {
			relative = append(relative, ".")
		} else if rest, below := strings.CutPrefix(name, root+"/"); below || root == "." {
			relative = append(relative, rest)
		}
	}
	return relative
}

// Removes reports whether the user has asked for the removal of a file, which is relative to the project's directory.
func (c Choices) Removes(file string) bool {
	return slices.ContainsFunc(c.Paths.Remove, func(name string) bool {
		return path.Clean(name) == "." || workload.PathWithin(file, path.Clean(name))
	})
}

// checkPaths refuses a path that can have no effect. Only a removal also applies to the read-only ones among mounted.
func (c Choices) checkPaths(writable []compose.Writable, mounted ...compose.MountedPath) error {
	remove := slices.DeleteFunc(slices.Clone(c.Paths.Remove), func(name string) bool {
		return name != "" && slices.ContainsFunc(mounted, func(m compose.MountedPath) bool {
			return len(inside(compose.Writable{Source: m.Path}, name)) > 0
		})
	})
	for _, name := range slices.Concat(c.Paths.Overwrite, c.Paths.Keep, remove) {
		overlaps := func(w compose.Writable) bool { return len(inside(w, name)) > 0 }
		if name == "" || name != "." && !slices.ContainsFunc(writable, overlaps) {
			return api.Invalidf("%q is not in a writable path that this copy of the project has",
				topology.Shorten(name)).
				WithHint("name it relative to the project's directory, such as data/config.yaml")
		}
	}
	return nil
}

func (d *Deliveries) command() string { return cmp.Or(d.Command, "piccolo deploy") }

func (d *Deliveries) chooseHint() string {
	return "run `" + d.command() + "` with --keep-files to leave the node's version of these files, " +
		"or with --overwrite-files to move it to an old copy; " +
		"add =PATH to either flag to choose for one file or directory"
}

func (d *Deliveries) conflict(files []string, restored bool) error {
	why := "these files have changed in the project, and may hold the service's data on the node"
	if restored {
		why = "the project differs from these restored files"
	}
	return api.Conflictf("nothing was deployed, because %s: %s", why, strings.Join(files, ", ")).
		WithHint("%s", d.chooseHint())
}

// warnOfMissing reports what becomes of the files that the project no longer has.
func (d *Deliveries) warnOfMissing(app workload.App, w compose.Writable, c FilesComparison) {
	d.warnOfLeft(w, c.Left)
	if c.Removed.Files > 0 {
		d.Warnings = append(d.Warnings, fmt.Sprintf("the deploy moves %s to an old copy, "+
			"which stays until you run `piccolo volume rm %s --old`", describe(w, c.Removed), volumeOf(app, w)))
	}
}

// volumeOf returns the name of a writable path for the volume commands.
func volumeOf(app workload.App, w compose.Writable) string {
	for _, data := range app.Data() {
		if data.Path == workload.OwnPath(app.Name, w.Name) {
			return app.Name + "/" + data.Name
		}
	}
	return app.Name + "/" + w.Name
}

func describe(w compose.Writable, s tree.Summary) string {
	if s.Files == 1 {
		return fmt.Sprintf("1 file (%s, %s/%s)", op.Bytes(s.Bytes), w.Source, s.First)
	}
	return fmt.Sprintf("%d files (%s, such as %s/%s)", s.Files, op.Bytes(s.Bytes), w.Source, s.First)
}

// checkRenamed refuses to start a service on the project's copy of a renamed path if it has written to the former one.
// If the nodes cannot be asked, the deploy only warns, as for any mount that is replaced.
func (d *Deliveries) checkRenamed(ctx context.Context, app workload.App, w compose.Writable) error {
	_, stillMounted := app.Deliveries()[w.Replaces]
	if w.Replaces == "" || stillMounted {
		return nil
	}
	if slices.Contains(d.request(app.Name, w).Choices().Overwrite, ".") {
		return nil
	}
	former := FilesRequest{App: app.Name, Name: w.Replaces, Digest: w.Files.Digest(), Inspect: true}
	if c, _ := d.compare(ctx, former, w); !c.Written {
		return nil
	}
	return api.Conflictf("nothing was deployed, because %s would take the place of %s, "+
		"without what the service has written there", w.Source, workload.OwnPath(app.Name, w.Replaces)).
		WithHint("keep the former name, or run `%s` with --overwrite-files=%s to start with the project's files; "+
			"the former path is kept", d.command(), w.Source)
}
