package packs

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"path"
	"strings"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/volume/target"
)

const (
	// maxChunk is the size of the pieces into which files are cut, and maxPack the size at which a pack is finished.
	maxChunk, maxPack = 4 << 20, 128 << 20

	packSuffix, tableSuffix = ".tar.zst.age", ".table"
	// Up to maxReads small objects are downloaded at a time, as long as they have no more than maxReadBytes together.
	maxReads, maxReadBytes = 8, 1 << 20
)

// ErrDamaged means that a target returned something other than what the cluster stored.
var ErrDamaged = errors.New("the backup is incomplete or was altered")

// Repository holds the packs of all backups of one volume's name on a target.
type Repository struct {
	Target target.Target
	// Root is the cluster's directory on the target, and Series the directory of the indexes in it.
	Root, Series string
	// CheckPresent returns an error unless the target responds and its disk is mounted. Without that, a missing object
	// proves nothing.
	CheckPresent func(context.Context) error
	// CheckReadable returns an error unless the target also sends an object that it is known to have.
	CheckReadable func(context.Context) error
	// NeedsClaim reports whether an object in Series is the index of a complete backup, or may be one.
	NeedsClaim func(ctx context.Context, name string) (bool, error)
	// Summary is optional. It saves downloads if it outlasts the Repository.
	Summary *Summary
	// Scratch is a directory for the temporary files of a large volume. Without it, their content stays in memory.
	Scratch string

	// chunkSize and packSize replace the constants in tests.
	chunkSize, packSize int
}

// path returns the name on the target of one of the repository's own objects.
func (r *Repository) path(elements ...string) string {
	return path.Join(r.Root, "packs", r.Series, path.Join(elements...))
}

// packName identifies a pack. It is random, and is never used again.
type packName string

// packNameLength is the number of hexadecimal digits in a packName.
const packNameLength = 24

func randomHex(digits int) string {
	random := make([]byte, digits/2)
	_, _ = rand.Read(random) // never fails
	return hex.EncodeToString(random)
}

// file returns the path of the pack below the directory "data". The subdirectories keep FAT32 from running out of
// entries.
func (n packName) file() string { return string(n[:1]+"/"+n) + packSuffix }

// parsePackName returns the pack to which an object belongs. ok is false for the files of other programs.
func parsePackName(object, suffix string) (name packName, ok bool) {
	digits, found := strings.CutSuffix(path.Base(object), suffix)
	_, err := hex.DecodeString(digits)
	return packName(digits), found && err == nil && len(digits) == packNameLength
}

func (r *Repository) packPath(n packName) string { return r.path("data", n.file()) }
func (r *Repository) markPath(n packName) string { return r.path("retired", string(n)) }

func (r *Repository) tablePath(n packName) string {
	return strings.TrimSuffix(r.packPath(n), packSuffix) + tableSuffix
}

// holding is what the target has of one pack. A size is 0 if the object is missing.
type holding struct {
	size, tableSize int64
	// retired means that no new backup may use the pack.
	retired bool
}

// usable reports whether a new backup may rely on the pack, which was uploaded with the given size.
func (h holding) usable(size int64) bool { return h.size == size && h.tableSize > 0 && !h.retired }

// list returns what the target has of each pack. The marks are listed first: Sweep deletes a mark after its pack, so a
// pack whose mark has disappeared cannot be in the later listing.
func (r *Repository) list(ctx context.Context) (map[packName]holding, error) {
	held := map[packName]holding{}
	marks, err := r.Target.List(ctx, r.path("retired"))
	if err != nil {
		return nil, fmt.Errorf("cannot list the retired packs: %w", err)
	}
	for _, o := range marks {
		if name, ok := parsePackName(o.Name, ""); ok {
			held[name] = holding{retired: true}
		}
	}

	objects, err := r.Target.List(ctx, r.path("data"))
	if err != nil {
		return nil, fmt.Errorf("cannot list the packs: %w", err)
	}
	for _, o := range objects {
		if name, ok := parsePackName(o.Name, packSuffix); ok && o.Name == r.packPath(name) {
			h := held[name]
			h.size = o.Size
			held[name] = h
		} else if name, ok := parsePackName(o.Name, tableSuffix); ok && o.Name == r.tablePath(name) {
			h := held[name]
			h.tableSize = o.Size
			held[name] = h
		}
	}
	return held, r.CheckPresent(ctx)
}

// retire marks a pack so that no new backup uses it.
func (r *Repository) retire(ctx context.Context, name packName) error {
	return r.Target.Put(ctx, r.markPath(name), strings.NewReader(""))
}

// blameObject calls read, which reads one object. The error wraps ErrDamaged if read fails twice although the target
// sends other objects, as it does with a missing file or a bad sector. Any other error is an outage. To take one for
// damage would upload all packs again.
func (r *Repository) blameObject(ctx context.Context, read func() error) (err error) {
	for range 2 {
		if err = read(); err == nil {
			return nil
		} else if ctx.Err() != nil {
			return context.Cause(ctx)
		} else if target.IsRefusal(err) || errors.Is(err, op.ErrInterrupted) {
			return err
		} else if outage := r.CheckReadable(ctx); outage != nil {
			return outage
		}
	}
	return &damage{err}
}

// damage is an ErrDamaged with the words of its cause.
type damage struct{ cause error }

func (d *damage) Error() string      { return d.cause.Error() }
func (*damage) Is(target error) bool { return target == ErrDamaged }

// reads downloads small objects concurrently.
type reads struct {
	*errgroup.Group
	bytes *semaphore.Weighted
}

func newReads(ctx context.Context) (reads, context.Context) {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxReads)
	return reads{group, semaphore.NewWeighted(maxReadBytes)}, ctx
}

// start calls read for an object with the listed size, once there is room for it.
func (r reads) start(size int64, read func() error) {
	size = min(max(size, 0), maxReadBytes)
	_ = r.bytes.Acquire(context.Background(), size) // the reads end with their context
	r.Go(func() error {
		defer r.bytes.Release(size)
		return read()
	})
}

// readSmall passes the first limit bytes of an object to parse. The error is that of blameObject.
func (r *Repository) readSmall(ctx context.Context, object string, limit int64, parse func([]byte) error) error {
	return r.blameObject(ctx, func() error {
		in, err := r.Target.Get(ctx, object)
		if err != nil {
			return err
		}
		defer in.Close()
		content, err := io.ReadAll(io.LimitReader(in, limit))
		if err != nil {
			return err
		}
		return parse(content)
	})
}

// verify downloads a pack and compares it with its checksum. The error is that of blameObject.
func (r *Repository) verify(ctx context.Context, p packInfo) error {
	return r.blameObject(ctx, func() error {
		in, err := r.Target.Get(ctx, r.packPath(p.name))
		if err != nil {
			return err
		}
		defer in.Close()
		sum := sha256.New()
		if _, err := io.Copy(sum, io.LimitReader(in, p.size+1)); err != nil {
			return err
		}
		if [sha256.Size]byte(sum.Sum(nil)) != p.sum {
			return errors.New("its checksum differs from that of the upload")
		}
		return nil
	})
}

// packInfo describes a pack as it was uploaded.
type packInfo struct {
	name packName
	size int64
	sum  [sha256.Size]byte
}

// chunkID is a keyed hash of a chunk's content. The zero value stands for a whole chunk of zeros, which is not stored.
type chunkID [16]byte

// secret is the key of a repository's IDs and tables. It cannot decrypt a pack or an index.
type secret []byte

// derive returns an independent key for one purpose.
func (s secret) derive(purpose string) secret {
	mac := hmac.New(sha256.New, s)
	mac.Write([]byte(purpose))
	return mac.Sum(nil)
}

// identifier returns a function that computes IDs. It is not safe for concurrent use.
func (s secret) identifier() func(content []byte) chunkID {
	mac := hmac.New(sha256.New, s.derive("chunk IDs"))
	sum := make([]byte, 0, sha256.Size)
	return func(content []byte) chunkID {
		mac.Reset()
		mac.Write(content)
		return chunkID(mac.Sum(sum))
	}
}

// chunk is a piece of a file.
type chunk struct {
	id chunkID
	location
}

// location is the range of a decrypted pack that has the zstd frames of a chunk.
type location struct {
	// pack is an index into a list of packs that belongs to the holder of the chunk.
	pack, offset, length uint32
}

func (c chunk) isZeros() bool { return c.id == chunkID{} }
