package main

import (
	"context"
	"errors"
	"fmt"
	"os"

	"piccolo.io/piccolo/scripts/lab/postgres"
)

const (
	// projectEdits is the number of deploys with one edit.
	projectEdits = 3
	projectApp   = `
services:
  idle:
    image: ` + postgres.Image + `
    command: [sleep, infinity]
    stop_signal: SIGKILL
    volumes: ["./files:/files:%s"]
    x-piccolo: {pin: board2}
`
)

func measureProjects(ctx context.Context, _ *session, c *cluster) error {
	t, err := newTransfers(ctx, c)
	if err != nil {
		return err
	}
	return errors.Join(t.measureProject(ctx, "writable", "rw"), t.measureProject(ctx, "read-only", "ro"))
}

// measureProject deploys a directory from the laptop, and then times the deploys of single edits until the new
// container runs. rsync updates its own copy on the same board.
func (t transfers) measureProject(ctx context.Context, name, mode string) error {
	dir := scratchDir + "/" + name
	entries := t.s.opts.smallFiles / 5 // by default the limit of a read-only directory, which counts directories too
	l := library{files: max(1, entries-entries/filesPerDir-3), size: smallSize}
	if _, err := t.fill(ctx, t.laptop(), dir+"/files", l); err != nil {
		return err
	}
	edited := t.laptop().path(dir + "/files/index.html")
	composeFile := t.laptop().path(dir + "/compose.yaml")
	if err := os.WriteFile(composeFile, fmt.Appendf(nil, projectApp, mode), 0o644); err != nil {
		return err
	}

	label := fmt.Sprintf("%s project directory of %d entries: deploy of one edit, more than rsync", name, entries)
	f := newFigure(t.cluster, label, "s", atMost(1, "≤ 1 s"))
	for edit := range 1 + projectEdits {
		if err := os.WriteFile(edited, fmt.Append(nil, "edit ", edit), 0o644); err != nil {
			return err
		}
		theirs, err := t.seconds(ctx, t.laptop(), rsync+dir+"/files/ "+t.boards[1].Address+":"+dir)
		if err != nil {
			return err
		}
		ours, err := t.seconds(ctx, t.laptop(), "cd "+dir+"; piccolo deploy")
		if err != nil {
			return err
		}
		if edit == 0 {
			f.note("the first deploy: %.2f s, rsync %.2f s", ours, theirs)
		} else {
			f.value(ours - theirs)
			f.note("%.2f s, rsync %.2f s", ours, theirs)
		}
	}
	f.add(t.s)
	return t.shell(ctx, t.laptop().Name, "piccolo app rm "+name)
}
