package volume

import (
	"archive/tar"
	"context"
	"io"
	"path"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature/volume/history"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
)

// PastState selects an earlier state of one volume. The fields are those of a RestoreRequest.
type PastState struct {
	From         string    `json:"from,omitempty"`
	Key          string    `json:"key,omitempty"`
	TrustOldKeys bool      `json:"trust_old_keys,omitempty"`
	At           time.Time `json:"at,omitzero"`
	Snapshot     string    `json:"snapshot,omitempty"`
	Deleted      bool      `json:"deleted,omitempty"`
}

func (r RestoreRequest) pastState() PastState {
	return PastState{
		From: r.From, Key: r.Key, TrustOldKeys: r.TrustOldKeys, At: r.At, Snapshot: r.Snapshot, Deleted: r.Deleted,
	}
}

// of returns the request that would restore a whole volume to this state.
func (p PastState) of(volume string) RestoreRequest {
	return RestoreRequest{
		Volume: volume,
		From:   p.From, Key: p.Key, TrustOldKeys: p.TrustOldKeys, At: p.At, Snapshot: p.Snapshot, Deleted: p.Deleted,
	}
}

// describe returns the words for the audit log. They lack the key.
func (p PastState) describe() string {
	return "of " + strings.TrimPrefix(p.of("").operation(), "restore ")
}

// past reads the files of an earlier state of a volume, wherever that is stored. It must be closed.
type past struct {
	volume       place.Volume
	time         time.Time
	inconsistent string
	// Either backup is the backup of a plain volume, or image is a rebuilt disk on node.
	backup *volumebackup.Source
	image  *history.Image
	node   transfer.Node
	// disconnect ends the connection to the target, if there is one.
	disconnect context.CancelFunc
}

// openPast finds a state as a restore would. It rebuilds that of a protected volume as a temporary image.
func (s *server) openPast(ctx context.Context, v place.Volume, state PastState) (_ *past, err error) {
	p := &past{volume: v}
	ctx, p.disconnect = context.WithCancel(ctx)
	defer func() {
		if err != nil {
			p.close()
		}
	}()

	x := &diskRestore{server: s, RestoreRequest: state.of(v.Ref()), volume: v}
	var src history.Source
	if v.Protection.Copies != nil || state.Snapshot != "" {
		if x.disk, err = s.settledDisk(v); err != nil {
			return nil, err
		}
		src, err = x.source(ctx)
	} else {
		src, err = x.plainSource(ctx)
	}
	if err != nil {
		return nil, err
	}
	if x.archive != nil {
		p.backup = x.archive
		p.time = x.archive.Time
		p.inconsistent = x.archive.Inconsistent
		return p, nil
	}

	if !src.Has(v.Name) {
		return nil, api.NotFoundf("the volume did not exist at that time")
	}
	node := src.Node
	if node == "" {
		if node, err = x.workplace(); err != nil {
			return nil, err
		}
	}
	p.time = src.Time
	p.node = transfer.On(s.Host, node)
	p.image, err = s.history.Open(ctx, x.disk, src, node)
	return p, err
}

// plainSource is like source for a volume that has no disk, although it may have had one at that time.
func (x *diskRestore) plainSource(ctx context.Context) (src history.Source, err error) {
	w, err := x.wanted()
	if err != nil {
		return src, err
	}
	b, err := x.backups.Find(ctx, x.volume.Data, w)
	if err != nil {
		return src, err
	}
	context.AfterFunc(ctx, b.Close)
	if b.Disk == "" {
		x.archive = b
		return src, nil
	}
	x.disk.ID = b.Disk
	return x.history.InBackup(ctx, b)
}

// workplace returns the ID of the node that rebuilds a disk from a backup.
func (x *diskRestore) workplace() (string, error) {
	if x.volume.Protection.Copies != nil {
		return x.destination()
	}
	n, err := x.places.Where(x.volume.Data)
	return n.ID, err
}

func (p *past) close() {
	if p.image != nil {
		p.image.Close()
	}
	p.disconnect()
}

// isWholeArchive reports whether the state is a backup of a release up to 1.0, which can only be read from its start.
func (p *past) isWholeArchive() bool { return p.backup != nil && p.backup.Index == nil }

// read calls use with an archive that has at least a path and the directories above it. use must read it to its end.
func (p *past) read(ctx context.Context, name string, use func(io.Reader) error) error {
	switch {
	case p.isWholeArchive():
		return p.backup.Read(ctx, use)
	case p.backup != nil:
		return p.backup.ReadPath(ctx, name, use)
	}
	export := func(w io.Writer) error { return p.node.ExportPath(ctx, p.image.Place(p.volume.Name), name, w) }
	return volumebackup.Pipe(export, use)
}

// entries calls visit for a path and everything below it, with the content and with clean names in the header.
func (p *past) entries(ctx context.Context, name string, visit func(*tar.Header, io.Reader) error) error {
	found := false
	err := p.read(ctx, name, func(archive io.Reader) error {
		return transfer.Entries(archive, func(h *tar.Header, content io.Reader) error {
			if !transfer.Below(withCleanNames(h).Name, name) {
				return nil
			}
			found = true
			return visit(h, content)
		})
	})
	if err == nil && !found {
		return transfer.NoSuchPath(name)
	}
	return err
}

// headers is like entries without the contents, which an incremental backup then need not download.
func (p *past) headers(ctx context.Context, name string, visit func(*tar.Header)) error {
	if p.backup != nil && p.backup.Index != nil {
		return p.backup.Walk(name, func(h *tar.Header) error {
			visit(withCleanNames(h))
			return nil
		})
	}
	return p.entries(ctx, name, func(h *tar.Header, _ io.Reader) error {
		visit(h)
		return nil
	})
}

func withCleanNames(h *tar.Header) *tar.Header {
	h.Name = path.Clean(h.Name)
	if h.Typeflag == tar.TypeLink {
		h.Linkname = path.Clean(h.Linkname)
	}
	return h
}
