package transfer

import (
	"bytes"
	"context"
	"encoding/json"
	"io"

	"piccolo.io/piccolo/node/api"
)

// PatchFormat is the format that a node needs for a Patch.
const PatchFormat = 6

// patchedSuffix ends the name of an old copy that has only what a Patch has replaced.
const patchedSuffix = "-part"

// Patch is one file or directory that is staged beside a place, and replaces its namesake there while containers use the
// place. It can be stored: any master can then apply it, and none repeats it.
type Patch struct {
	Place Place  `json:"place"`
	ID    string `json:"id"`
	Path  Path   `json:"path"`
	// Inode is that of the staged file or directory.
	Inode uint64 `json:"inode,omitempty"`
	// Suffix follows the place's path in that of the old copy.
	Suffix string `json:"suffix,omitempty"`
}

// NoSuchPath returns the error for a path that an earlier state lacks.
func NoSuchPath(name string) error {
	return api.NotFoundf("that state has no file or directory %.200q", name).
		WithHint("run `piccolo volume files` to list its files, or choose another time with --at")
}

// ExportPath is like Export for one path of a place in an image, and the directories above it.
func (n Node) ExportPath(ctx context.Context, p Place, name string, w io.Writer) error {
	_, err := n.run(ctx, job{Do: doExport, Place: p, Options: Options{Only: Path(name)}}, nil, w)
	return err
}

// StagePatch is like Stage, but prepares only the replacement of one path. The place must be an existing directory.
func (n Node) StagePatch(ctx context.Context, p Place, name string, r io.Reader, o Options) (Patch, error) {
	patch := Patch{Place: p, ID: newID(), Path: Path(name)}
	j := patch.job(doStagePatch)
	j.Options = o
	var answer bytes.Buffer
	_, err := n.run(ctx, j, r, &answer)
	if err == nil {
		err = json.Unmarshal(answer.Bytes(), &patch)
	}
	patch.Place = p // the node has resolved it
	if err != nil {
		n.DiscardPatch(ctx, patch) // the archive may have been complete
	}
	return patch, err
}

// ApplyPatch puts the staged file or directory in its place in one step, unless that has happened. It creates missing
// directories above it as the archive had them. It returns the old copy with what it has replaced, if anything.
func (n Node) ApplyPatch(ctx context.Context, p Patch) (kept string, err error) {
	r, err := n.run(ctx, p.job(doApplyPatch), nil, nil)
	return r.Kept, err
}

// DiscardPatch deletes what is left of the staged files. ApplyPatch must not be called afterward.
func (n Node) DiscardPatch(ctx context.Context, p Patch) {
	(&Staged{node: n, job: job{Place: p.Place, ID: p.ID}}).Discard(ctx)
}

func (p Patch) name() string { return string(p.Path) }

func (p Patch) job(do string) job { return job{Do: do, Place: p.Place, ID: p.ID, Patch: p} }
