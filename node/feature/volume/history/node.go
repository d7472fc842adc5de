package history

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/feature/volume/disk/mirror"
	"piccolo.io/piccolo/node/feature/volume/disk/server"
	hostdisk "piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/topology/lean"
)

const (
	streamName   = "history"
	stagedPrefix = "staged-"
	// syncEvery limits the unsynced bytes of a staged image, which would delay the commits of other disks.
	syncEvery = 16 << 20
)

// request is a mirror.Query, or one of the following steps for a staged image.
type request struct {
	mirror.Query
	Disk string `json:"disk"`
	// Image names the staged image. Size is its size, of which Reserve bytes must be free.
	Image   string `json:"image,omitempty"`
	Size    int64  `json:"size,omitempty"`
	Reserve int64  `json:"reserve,omitempty"`
}

const (
	// doStage replays the stream into a new image, and responds with its path as a JSON string.
	doStage = "stage"
	// doOffer makes the image available to a record whose Restore names it.
	doOffer   = "offer"
	doDiscard = "discard"
)

var validName = lean.Regexp(`^[\w-]{1,64}$`)

// ServeNode lets the masters use the history on a node.
func ServeNode(n *feature.Node, disks *server.Client) {
	removeWithPrefix(filepath.Join(server.DiskDir(n.DataDir, "*"), stagedPrefix))
	n.Handle(streamName, func(ctx context.Context, body json.RawMessage, s io.ReadWriter) error {
		var r request
		if json.Unmarshal(body, &r) != nil || !validName.MatchString(r.Disk+r.Image) || r.Disk == "" {
			return api.Invalidf("invalid request for a volume's history")
		}
		dir := server.DiskDir(n.DataDir, r.Disk)
		staged := filepath.Join(dir, stagedPrefix+r.Image)
		switch r.Do {
		case doStage:
			if why := server.Unsupported(); why != "" {
				return api.Conflictf("the node cannot hold protected volumes: %s", why)
			}
			if err := stage(staged, r, s); err != nil {
				removeWithPrefix(staged)
				return err
			}
			return json.NewEncoder(s).Encode(staged)
		case doOffer:
			removeWithPrefix(filepath.Join(dir, mirror.RestorePrefix))
			offered := filepath.Join(dir, mirror.RestorePrefix+r.Image)
			return errors.Join(os.Rename(staged, offered), hostdisk.SyncDir(dir))
		case doDiscard:
			removeWithPrefix(staged)
			_ = os.Remove(dir) // succeeds only if the node does not have the disk
			return nil
		case mirror.DoMark:
			if err := disks.Sync(ctx, r.Disk); err != nil {
				return err
			}
		}
		err := disks.History(ctx, r.Disk, r.Query, s)
		if errors.Is(err, server.ErrNoService) {
			return api.Interruptedf("%w", err)
		}
		return err
	})
}

// removeWithPrefix removes the files that start with prefix. The next restore tries again.
func removeWithPrefix(prefix string) {
	paths, _ := filepath.Glob(prefix + "*")
	for _, path := range paths {
		_ = os.Remove(path)
	}
}

// stage writes a synced image.
func stage(path string, r request, frames io.Reader) error {
	dir := filepath.Dir(path)
	removeWithPrefix(filepath.Join(dir, stagedPrefix))
	err := errors.Join(
		os.MkdirAll(dir, 0o700),
		hostdisk.SyncDir(filepath.Dir(dir)),
		hostdisk.SyncDir(filepath.Dir(filepath.Dir(dir))),
	)
	if err == nil {
		err = checkRoom(dir, r.Reserve)
	}
	if err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := f.Truncate(r.Size); err != nil {
		return err
	}
	if _, err := chain.Replay(frames, &image{File: f}, r.Size); err != nil {
		return err
	}
	return f.Sync()
}

func checkRoom(dir string, size int64) error {
	err := chain.CheckReserve(dir, size)
	if errors.Is(err, syscall.ENOSPC) {
		return api.Conflictf("not enough disk space for a second image: %s more needed: %w", op.Bytes(size), err).
			WithHint("free up space, for example with `podman image prune --all`")
	}
	return err
}

// image is a staged image. Its writes fail before the node's disk is full.
type image struct {
	*os.File
	unsynced int
}

func (i *image) WriteAt(p []byte, offset int64) (int, error) {
	if i.unsynced += len(p); i.unsynced > syncEvery {
		i.unsynced = 0
		if err := errors.Join(i.Sync(), checkRoom(filepath.Dir(i.Name()), syncEvery)); err != nil {
			return 0, err
		}
	}
	return i.File.WriteAt(p, offset)
}
