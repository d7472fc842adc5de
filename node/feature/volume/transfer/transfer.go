package transfer

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"io"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/streamproto"
)

// Reserve is the disk space that an import leaves free, in bytes.
const Reserve = 100_000_000

// Place is a Podman volume or a host path.
type Place struct {
	Volume string `json:"volume,omitempty"`
	Path   string `json:"path,omitempty"`
	// Image is a disk image on the node, which Path is then a directory of. Only exports, Exists and KeepRestored
	// support it.
	Image string `json:"image,omitempty"`
	// Binds lists the host paths that the app's containers can write. Path must not pass through a symlink below them.
	Binds []string `json:"binds,omitempty"`
	// App and Definition are used to create the volume. App is empty for a volume that no app defines.
	App        string          `json:"app,omitempty"`
	Definition workload.Volume `json:"definition,omitzero"`
}

// PlaceOf returns the place of an app's plain data.
func PlaceOf(app workload.App, d workload.Data) Place {
	if d.Volume == "" {
		return Place{Path: d.Path, Binds: writableBinds(app)}
	}
	v := app.Volumes[d.Name]
	if path := v.Bound(); path != "" {
		return Place{Path: path, Binds: writableBinds(app)}
	}
	return Place{Volume: d.Volume, App: app.Name, Definition: v}
}

func writableBinds(app workload.App) (paths []string) {
	for _, s := range app.Services {
		for _, m := range s.Spec.Mounts {
			path := m.Source
			if m.Type != workload.MountBind {
				path = app.Volumes[m.Source].Bound()
			}
			if path != "" && !m.ReadOnly && !slices.Contains(paths, path) {
				paths = append(paths, path)
			}
		}
	}
	return paths
}

func (p Place) String() string { return cmp.Or(p.Volume, p.Path) }

// Usage describes the files of a place on one node.
type Usage struct {
	// Exists is set if the node has the place. File means that it is a single file instead of a directory.
	Exists bool `json:"exists,omitempty"`
	File   bool `json:"file,omitempty"`
	// Empty means that it is an empty directory.
	Empty bool `json:"empty,omitempty"`
	// Path is the location of the files on the node.
	Path string `json:"path,omitempty"`
	// Bytes is the size of the files without their holes, and Free the space left on their disk.
	Bytes int64 `json:"bytes,omitempty"`
	Free  int64 `json:"free,omitempty"`
	// Taken is the space of the files; use Needs to read it. FreeFiles is the number of free inodes, if it is known.
	Taken     Space  `json:"taken,omitzero"`
	FreeFiles *int64 `json:"free_files,omitempty"`
	// Fingerprint changes with the names, sizes and change times of the files. Writes through mmap may go unnoticed.
	Fingerprint string `json:"fingerprint,omitempty"`
	// Written is the latest modification time of the files and directories. A node of format 5 does not report it.
	Written time.Time `json:"written,omitzero"`
	// Created is the identity of a volume: when its directory or file was created, in Unix nanoseconds by its
	// first node's clock. It survives moves, imports and restores. It is 0 if the node or its file system does
	// not record that.
	Created int64 `json:"created,omitempty"`
	// Inode changes when a commit replaces the files. It is 0 if the node is too old to report it.
	Inode uint64 `json:"inode,omitempty"`
	// Kept lists the paths of the contents that deliveries have removed and then of those that imports have replaced,
	// each oldest first.
	Kept []string `json:"kept,omitempty"`
	// Project is the directory of the user's project that the files belong to. Stat does not set it.
	Project string `json:"project,omitempty"`
}

// Options configures an import.
type Options struct {
	// Size is the space that the files need, if known. The import fails at once if it is not available.
	Size int64 `json:"size,omitempty"`
	// Strip is the number of leading components to remove from each path.
	Strip int `json:"strip,omitempty"`
	// Only limits an import or export to one path and the directories above it.
	Only Path `json:"only,omitempty"`
	// File is Usage.File of the exported place.
	File bool `json:"file,omitempty"`
	// Created becomes Usage.Created of the place. By default, the place keeps its own.
	Created int64 `json:"created,omitempty"`
	// IfMissing discards the archive if the place exists.
	IfMissing bool `json:"if_missing,omitempty"`
	// Continue applies the archive to the files that are already staged, instead of starting with none.
	Continue bool `json:"continue,omitempty"`
	// SkipDevices leaves out device nodes and hard links to them, instead of refusing the archive.
	SkipDevices bool `json:"skip_devices,omitempty"`
	// NoReserve lets the files use the space of Reserve.
	NoReserve bool `json:"no_reserve,omitempty"`
	// Record makes an export include the record of deliveries. It makes an import adopt that record, and count the
	// files as the delivery with the ID in Delivery.
	Record   bool   `json:"record,omitempty"`
	Delivery string `json:"delivery,omitempty"`
}

// Node runs transfers on one node. Its methods do not check whether containers use a place.
type Node struct {
	// run has in and out only for the jobs that use them.
	run func(ctx context.Context, j job, in io.Reader, out io.Writer) (result, error)
}

// Stat measures a place. It reads all its directories.
func (n Node) Stat(ctx context.Context, p Place) (Usage, error) {
	r, err := n.run(ctx, job{Do: doStat, Place: p}, nil, nil)
	return r.Usage, err
}

// StatForDisplay is like Stat, but may take a volume's driver and owner from the node's last list of volumes. That
// saves starting Podman's service. No decision may depend on the result.
func (n Node) StatForDisplay(ctx context.Context, p Place) (Usage, error) {
	r, err := n.run(ctx, job{Do: doStat, Place: p, ForDisplay: true}, nil, nil)
	return r.Usage, err
}

// Exists reports whether the node has a place.
func (n Node) Exists(ctx context.Context, p Place) (bool, error) {
	r, err := n.run(ctx, job{Do: doExists, Place: p}, nil, nil)
	return r.Usage.Exists, err
}

// HasFiles reports whether the node has a place that is not an empty directory.
func (n Node) HasFiles(ctx context.Context, p Place) (bool, error) {
	r, err := n.run(ctx, job{Do: doExists, Place: p}, nil, nil)
	if fromFormat5 := r.Usage.Exists && r.Usage.Inode == 0; fromFormat5 { // it reports Empty only when it measures
		r.Usage, err = n.Stat(ctx, p)
	}
	return r.Usage.Exists && !r.Usage.Empty, err
}

// KeepIdentity stores Usage.Created on the directory or file of a volume, so that a copy with its attributes continues
// its backups.
func KeepIdentity(path string) { setCreated(path, created(path)) }

// Created returns Usage.Created of a place without reading its directories, or 0 if the node does not have it.
func (n Node) Created(ctx context.Context, p Place) (int64, error) {
	r, err := n.run(ctx, job{Do: doExists, Place: p}, nil, nil)
	return r.Usage.Created, err
}

// OldCopies returns Usage.Kept of a place without reading its directories.
func (n Node) OldCopies(ctx context.Context, p Place) ([]string, error) {
	r, err := n.run(ctx, job{Do: doExists, Place: p}, nil, nil)
	return r.Usage.Kept, err
}

// Export writes an uncompressed tar archive to w. After an error, the archive may look complete but lack files.
func (n Node) Export(ctx context.Context, p Place, w io.Writer) error {
	_, err := n.run(ctx, job{Do: doExport, Place: p}, nil, w)
	return err
}

// Import calls Stage and Commit.
func (n Node) Import(ctx context.Context, p Place, r io.Reader, o Options) (kept string, err error) {
	s, err := n.Stage(ctx, p, r, o)
	if err != nil {
		return "", err
	}
	defer s.Discard(ctx)
	return s.Commit(ctx)
}

// Staged is an archive that has been extracted and synced beside its place.
type Staged struct {
	node      Node
	job       job
	committed bool
}

// Stage extracts a tar archive, which may be compressed with gzip or zstd. It succeeds only if r ends with io.EOF. It
// creates an empty Podman volume if there is none, and discards anything else that was staged for the place.
func (n Node) Stage(ctx context.Context, p Place, r io.Reader, o Options) (*Staged, error) {
	s := n.Staging(p, newID(), o)
	if err := s.Extract(ctx, r); err != nil {
		return nil, err
	}
	return s, nil
}

// Staging returns the staged files with an ID of letters and digits, for a caller that fills and commits them in
// separate requests. It does not contact the node.
func (n Node) Staging(p Place, id string, o Options) *Staged {
	return &Staged{node: n, job: job{Place: p, ID: id, Options: o}}
}

// Extract does the work of Stage. After an error, nothing is staged.
func (s *Staged) Extract(ctx context.Context, r io.Reader) error {
	s.job.Do = doStage
	_, err := s.node.run(ctx, s.job, r, nil)
	if err != nil {
		s.Discard(ctx) // the archive may have been complete
	}
	return err
}

func newID() string { return rand.Text()[:10] }

// Commit atomically replaces the contents of the place. It returns the new path of the old contents, if there were any.
func (s *Staged) Commit(ctx context.Context) (kept string, err error) {
	s.job.Do = doCommit
	r, err := s.node.run(ctx, s.job, nil, nil)
	s.committed = err == nil
	return r.Kept, err
}

// discardTimeout is how long Discard waits for the node.
const discardTimeout = 10 * time.Second

// Discard deletes the staged files unless they were committed, even if ctx is done. If that fails, the next import or
// removal of the place deletes them.
func (s *Staged) Discard(ctx context.Context) {
	if !s.committed {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), discardTimeout)
		defer cancel()
		s.job.Do = doDiscard
		_, _ = s.node.run(ctx, s.job, nil, nil)
	}
}

// SetAside renames the files of a place as if an import had replaced them, and returns their new path. The place then
// does not exist. It returns "" if the place did not exist before.
func (n Node) SetAside(ctx context.Context, p Place) (kept string, err error) {
	r, err := n.run(ctx, job{Do: doSetAside, Place: p}, nil, nil)
	return r.Kept, err
}

// Remove deletes a place, including the contents that imports have replaced.
func (n Node) Remove(ctx context.Context, p Place) error {
	_, err := n.run(ctx, job{Do: doRemove, Place: p}, nil, nil)
	return err
}

// RemoveOld deletes only the contents that imports have replaced.
func (n Node) RemoveOld(ctx context.Context, p Place) error {
	_, err := n.run(ctx, job{Do: doRemoveOld, Place: p}, nil, nil)
	return err
}

// bulkPiece is the best size for the writes of an archive to a stream. With its headers, such a piece still fits into
// two frames of HTTP/2, and four of them fit into the stream's window. A full piece needs three frames, and only three fit.
const bulkPiece = streamproto.MaxPiece - 128

// copyInPieces is like io.Copy, but each write except the last has bulkPiece bytes.
func copyInPieces(w io.Writer, r io.Reader) error {
	buffered := bufio.NewWriterSize(w, bulkPiece)
	if _, err := buffered.ReadFrom(r); err != nil {
		return err
	}
	return buffered.Flush()
}

// streamName is the name of the node's handler.
const streamName = "transfer"

// On returns the node with the given ID, as seen from a master.
func On(h *feature.Host, id string) Node {
	return Node{func(ctx context.Context, j job, in io.Reader, out io.Writer) (r result, err error) {
		s, err := h.Open(ctx, id, streamName, j)
		if err != nil {
			return r, err
		}
		defer s.Close()

		// Read the answer during the upload, because the node may refuse before it has read everything.
		answered := make(chan error, 1)
		go func() {
			var answer []byte
			var err error
			if out != nil {
				_, err = io.Copy(out, s)
			} else if answer, err = io.ReadAll(io.LimitReader(s, maxStatus)); err == nil {
				err = json.Unmarshal(answer, &r)
			}
			answered <- err
			_ = s.Close() // stops the upload if the node has refused it
		}()
		if in != nil {
			source := &source{Reader: in}
			err := copyInPieces(s, source)
			if source.failed() != nil {
				return result{}, causeIfFailed(ctx, source.failed())
			}
			if err == nil {
				_ = s.CloseWrite() // the read fails too
			}
		}
		err = <-answered
		return r, causeIfFailed(ctx, err)
	}}
}

func causeIfFailed(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	return causeOr(ctx, err)
}

// source records the error of a reader, to distinguish it from that of the writer.
type source struct {
	io.Reader
	mu  sync.Mutex
	err error
}

func (s *source) Read(b []byte) (int, error) {
	n, err := s.Reader.Read(b)
	if err != nil && err != io.EOF {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.err = err
	}
	return n, err
}

func (s *source) failed() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err
}
