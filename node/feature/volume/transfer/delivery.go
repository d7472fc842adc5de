package transfer

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/tree"
)

// The kinds of job for project files. docs/dev/project-files.md describes them.
const (
	doCompare      = "compare"
	doPrepare      = "prepare"
	doDeliver      = "deliver"
	doKeepRestored = "keep-restored"
)

// recordSuffix follows the name of a project path in that of the directory that records its deliveries.
const recordSuffix = ".piccolo-files"

// MaxListing limits a tree.Tree in JSON, in bytes.
const MaxListing = 32 << 20

// removedSuffix ends the name of an old copy with the files that a delivery has removed.
const removedSuffix = "-removed"

// RemovedFiles returns the old copies that deliveries have made of a path on this node, oldest first.
func RemovedFiles(path string) []string {
	return slices.DeleteFunc(siblings(path, oldSuffix), func(dir string) bool {
		return !strings.HasSuffix(dir, removedSuffix)
	})
}

// Delivery is a version of the project's files for a place.
type Delivery struct {
	// ID is that of workload.Mount. From is the ID that the app has so far.
	ID   string `json:"id,omitempty"`
	From string `json:"from,omitempty"`
	// Digest is that of the project's files in a comparison.
	Digest string `json:"digest,omitempty"`
	// Overwrite and Keep resolve all conflicts that Paths does not.
	Overwrite bool `json:"overwrite,omitempty"`
	Keep      bool `json:"keep,omitempty"`
	// Paths has the user's choices for single paths.
	Paths tree.Choices `json:"paths,omitzero"`
	// Inspect asks for Comparison.Written.
	Inspect bool `json:"inspect,omitempty"`
	// Rollback asks a comparison for the conflicts of a return to the delivery ID.
	Rollback bool `json:"rollback,omitempty"`
	// Plain is the host path that the place stands for. It differs for a protected volume.
	Plain string `json:"plain,omitempty"`
	// Revision is that of the instance that is about to start.
	Revision int `json:"revision,omitempty"`
}

// Comparison is what a delivery would do on a node.
type Comparison struct {
	// Exists means that the node has the place, and Known that it has a record of what was delivered.
	Exists bool `json:"exists,omitempty"`
	Known  bool `json:"known,omitempty"`
	// Current and Digest identify the last delivery and its files.
	Current string `json:"current,omitempty"`
	Digest  string `json:"digest,omitempty"`
	// Changed has the files that would change, and Conflicts those that need the user's consent.
	Changed   tree.Tree `json:"changed,omitempty"`
	Conflicts tree.Tree `json:"conflicts,omitempty"`
	// Of the files that the project no longer has, Removed counts those that the user removes, and Left those that stay
	// without the user's decision.
	Removed tree.Summary `json:"removed,omitzero"`
	Left    tree.Summary `json:"left,omitzero"`
	// Needless means that all the project's files were delivered before, and that nothing is to be removed.
	Needless bool `json:"needless,omitempty"`
	// Restored means that a restore has taken the files back to before the app's delivery.
	Restored bool `json:"restored,omitempty"`
	// Written means that the node's files are neither the delivered ones nor the project's.
	Written bool `json:"written,omitempty"`
}

// record is the state of the deliveries to a place.
type record struct {
	// Current is the last delivery, Digest identifies its files, and Revision is the app's revision at that time.
	Current  string `json:"current"`
	Digest   string `json:"digest"`
	Revision int    `json:"revision,omitempty"`
	// HasLeft means that the last delivery has left files that its project lacked.
	HasLeft bool `json:"has_left,omitempty"`
	// Versions lists the deliveries whose files are listed on disk, oldest first.
	Versions []string `json:"versions"`
	// Moves is the journal of a delivery that has not completed.
	Moves []move `json:"moves,omitempty"`
}

// move renames the file with the given inode, or exchanges it with the one at To. The paths are relative to the place's
// parent, and need not be UTF-8.
type move struct {
	From     []byte `json:"from"`
	To       []byte `json:"to"`
	Inode    uint64 `json:"inode"`
	Exchange bool   `json:"exchange,omitempty"`
}

// readRecord reports false if a place has no readable record.
func readRecord(path string) (r record, ok bool) {
	text, err := os.ReadFile(filepath.Join(path+recordSuffix, "record"))
	if err != nil || json.Unmarshal(text, &r) != nil {
		return record{}, false
	}
	return r, true
}

// Due reports whether Deliver has work for a path on this node, and returns the path's last delivery. It
// starts no process.
func (d Delivery) Due(path string, hasArchive bool) (current string, due bool) {
	r, ok := readRecord(path)
	if ok {
		interrupted := len(r.Moves) > 0
		needsUpdate := r.Current != d.ID && (d.ID != "" || slices.Contains(r.Versions, ""))
		return r.Current, interrupted || needsUpdate
	}

	// A path without a record can get one from its time as a plain volume, or from the archive.
	_, ok = readRecord(d.Plain)
	_, err := os.Lstat(path)
	canAdopt := d.ID != "" && hasArchive
	return d.ID, err == nil && (ok || canAdopt)
}

// Compare returns what a delivery would change. files is a tree.Tree in JSON.
func (n Node) Compare(ctx context.Context, path string, d Delivery, files io.Reader) (c Comparison, err error) {
	var answer strings.Builder
	if _, err := n.run(ctx, job{Do: doCompare, Place: Place{Path: path}, Delivery: d}, files, &answer); err != nil {
		return c, err
	}
	return c, json.Unmarshal([]byte(answer.String()), &c)
}

// RollbackFormat is the first format whose nodes support RollbackConflicts.
const RollbackFormat = 6

// RollbackConflicts returns the files that would make Deliver fail for an earlier delivery. It has the same arguments.
func (n Node) RollbackConflicts(ctx context.Context, path string, d Delivery, archive io.Reader) (tree.Tree, error) {
	d.Rollback = true
	c, err := n.Compare(ctx, path, d, archive)
	return c.Conflicts, err
}

// Prepare stores a delivery beside a path, and changes nothing in it. files is a tree.Tree in JSON, followed by a
// tar.gz archive with at least the changed files. If d.ID is d.From, it only records which files the node has already.
func (n Node) Prepare(ctx context.Context, path string, d Delivery, files io.Reader) error {
	_, err := n.run(ctx, job{Do: doPrepare, Place: Place{Path: path}, Delivery: d}, files, nil)
	return err
}

// Deliver updates the files of a path, all of them or none. archive has the delivery's files as tar.gz, or is empty. If
// the service can start although the files stay as they are, skipped is the reason.
func (n Node) Deliver(ctx context.Context, path string, d Delivery, archive io.Reader) (skipped string, err error) {
	r, err := n.run(ctx, job{Do: doDeliver, Place: Place{Path: path}, Delivery: d}, archive, nil)
	return r.Kept, err
}

// KeepRestored makes the files of a project path in a restored disk image count as the delivery d.ID.
func (n Node) KeepRestored(ctx context.Context, inImage Place, d Delivery) error {
	_, err := n.run(ctx, job{Do: doKeepRestored, Place: inImage, Delivery: d}, nil, nil)
	return err
}

// ExportWithRecord is like Export, but the archive of a project path also lists what was delivered to it.
func (n Node) ExportWithRecord(ctx context.Context, p Place, w io.Writer) error {
	_, err := n.run(ctx, job{Do: doExport, Place: p, Options: Options{Record: true}}, nil, w)
	return err
}

// Restoring returns the options for restoring an app's data at a host path. They differ from o only for a project path.
func (o Options) Restoring(app workload.App, path string) Options {
	if name := filepath.Base(path); path == workload.OwnPath(app.Name, name) {
		o.Delivery, o.Record = app.Deliveries()[name]
	}
	return o
}

// CopyRecord copies the record of a project path's deliveries, with the replaced files, if there is one.
func CopyRecord(ctx context.Context, from Node, fromPath string, to Node, toPath string) error {
	source := Place{Path: fromPath + recordSuffix}
	p := Place{Path: toPath + recordSuffix}
	if exists, err := from.Exists(ctx, source); !exists {
		return err
	}
	staged, err := Copy(ctx, from, source, to, p, Options{}, "")
	if err != nil {
		return err
	}
	defer staged.Discard(ctx)
	_, err = staged.Commit(ctx)
	return cmp.Or(err, to.RemoveOld(ctx, p))
}

// compareQuickly answers a comparison without the privileged command if the project's files were delivered last.
func (j job) compareQuickly(path string, out io.Writer) (done bool, err error) {
	r, known := readRecord(path)
	_, statErr := os.Lstat(path)
	unchanged := known && r.Digest == j.Delivery.Digest && !r.HasLeft
	needsFiles := !unchanged || j.Delivery.Inspect
	if needsFiles && !os.IsNotExist(statErr) {
		return false, nil
	}
	return true, json.NewEncoder(out).Encode(Comparison{
		Exists:  statErr == nil,
		Known:   known,
		Current: r.Current,
		Digest:  r.Digest,
	})
}
