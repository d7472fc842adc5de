package packs

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/feature/volume/capture"
	"piccolo.io/piccolo/node/feature/volume/target"
	"piccolo.io/piccolo/node/feature/volume/tarstream"
)

const testChunk, testPack = 2 << 10, 16 << 10

func must(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// bucket is the content of a target, and the number of bytes that it has received and sent.
type bucket struct {
	mu             sync.Mutex
	objects        map[string][]byte
	received, sent int
	// refuse, if set, may fail a request for an object.
	refuse func(method, name string) error
}

func (b *bucket) refusal(method, name string) error {
	if b.refuse == nil {
		return nil
	}
	return b.refuse(method, name)
}

// names returns the sorted names of the objects that contain a text.
func (b *bucket) names(text string) []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	var names []string
	for name := range b.objects {
		if strings.Contains(name, text) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

func (b *bucket) size() (total int) {
	for _, content := range b.objects {
		total += len(content)
	}
	return total
}

// connection is one master's access to a bucket. before may delay or fail each request.
type connection struct {
	target.Target
	*bucket
	before func() error
}

func (c connection) do(request func() error) error {
	if err := c.before(); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return request()
}

func (c connection) Put(_ context.Context, name string, r io.Reader) error {
	content, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	return c.do(func() error {
		if err := c.refusal("put", name); err != nil {
			return err
		}
		c.objects[name] = content
		c.received += len(content)
		return nil
	})
}

func (c connection) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	return c.GetRange(ctx, name, 0, 1<<40)
}

func (c connection) GetRange(_ context.Context, name string, offset, length int64) (r io.ReadCloser, _ error) {
	err := c.do(func() error {
		if err := c.refusal("get", name); err != nil {
			return err
		}
		content, found := c.objects[name]
		if !found {
			return fs.ErrNotExist
		}
		content = content[min(offset, int64(len(content))):min(offset+length, int64(len(content)))]
		c.sent += len(content)
		r = io.NopCloser(bytes.NewReader(content))
		return nil
	})
	return r, err
}

func (c connection) List(_ context.Context, dir string) (list []target.Object, _ error) {
	err := c.do(func() error {
		for name, content := range c.objects {
			if strings.HasPrefix(name, dir+"/") {
				list = append(list, target.Object{Name: name, Size: int64(len(content))})
			}
		}
		return nil
	})
	slices.SortFunc(list, func(a, b target.Object) int { return strings.Compare(a.Name, b.Name) })
	return list, err
}

func (c connection) Delete(_ context.Context, name string) error {
	return c.do(func() error { delete(c.objects, name); return nil })
}

var errOutage = errors.New("outage")

// failAfter lets a number of requests pass, and fails all later ones.
func failAfter(requests int) func() error {
	var mu sync.Mutex
	return func() error {
		mu.Lock()
		defer mu.Unlock()
		if requests--; requests < 0 {
			return errOutage
		}
		return nil
	}
}

// file is a regular file in a simulated volume.
type file struct {
	content string
	stamp   capture.Stamp
}

// backup is a published backup, and the contents that the volume had.
type backup struct {
	index string
	files map[string]string
}

// world is a volume with its backups. It does what package volumebackup does around a Repository.
type world struct {
	t *testing.T
	*bucket
	random  *rand.Rand
	key     clusterbackup.Key
	volume  map[string]file
	backups []backup
	// summary is nil unless the leader keeps one.
	summary *Summary
	// started counts the attempts at a backup, and read the bytes of content that the last one got from the node.
	started, read       int
	chunkSize, packSize int
	// settled is that of the last backup.
	settled bool
}

func newWorld(t *testing.T, seed uint64) *world {
	w := &world{
		t:         t,
		bucket:    &bucket{objects: map[string][]byte{}},
		random:    rand.New(rand.NewPCG(seed, 0)),
		volume:    map[string]file{},
		chunkSize: testChunk,
		packSize:  testPack,
	}
	w.newKey()
	return w
}

func (w *world) newKey() {
	var err error
	w.key, err = clusterbackup.NewKey("home", strings.Repeat("ab", 16), time.Now())
	must(w.t, err)
}

// connect returns the repository as a master sees it whose requests pass before, which may be nil.
func (w *world) connect(before func() error) *Repository {
	if before == nil {
		before = func() error { return nil }
	}
	return &Repository{
		Target:        connection{bucket: w.bucket, before: before},
		Root:          "root",
		Series:        "volumes/shop/data",
		CheckPresent:  func(context.Context) error { return before() },
		CheckReadable: func(context.Context) error { return cmp.Or(before(), w.refusal("get", "marker")) },
		Summary:       w.summary,
		NeedsClaim: func(_ context.Context, name string) (bool, error) {
			return len(w.names(name+".json")) > 0, nil
		},
		chunkSize: w.chunkSize,
		packSize:  w.packSize,
	}
}

func (w *world) bytes(size int) string {
	content := make([]byte, size)
	for i := range content {
		content[i] = byte(w.random.Uint32())
	}
	return string(content)
}

// write creates or replaces a file, which gets a new stamp.
func (w *world) write(name, content string) {
	w.volume[name] = file{content, capture.Stamp([]byte(w.bytes(len(capture.Stamp{}))))}
}

func (w *world) fill(files, size int) {
	for i := range files {
		w.write(fmt.Sprintf("./album/photo-%03d", i), w.bytes(size))
	}
}

func (w *world) contents() map[string]string {
	files := map[string]string{}
	for name, f := range w.volume {
		files[name] = f.content
	}
	return files
}

// archive returns what a node sends for the volume.
func (w *world) archive(known []capture.Stamp) io.Reader {
	var out bytes.Buffer
	archive := tar.NewWriter(&out)
	must(w.t, archive.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: "./"}))
	w.read = 0
	for _, name := range slices.Sorted(maps.Keys(w.volume)) {
		f := w.volume[name]
		c := tarstream.Content{Stamp: f.stamp, Omitted: slices.Contains(known, f.stamp), Size: int64(len(f.content))}
		if c.Omitted {
			f.content = ""
		}
		h := &tar.Header{Name: name, Size: int64(len(f.content)), PAXRecords: map[string]string{}}
		c.AddTo(h)
		must(w.t, archive.WriteHeader(h))
		_, err := io.WriteString(archive, f.content)
		must(w.t, err)
		w.read += len(f.content)
	}
	must(w.t, archive.Close())
	return &out
}

// store makes a backup of what archive returns.
func (w *world) store(r *Repository, archive func([]capture.Stamp) io.Reader) error {
	ctx := w.t.Context()
	w.started++
	b := backup{index: fmt.Sprintf("%s/%08d.tar.zst.age", r.Series, w.started), files: w.contents()}
	o := Options{Secret: []byte("secret"), Recipient: w.key.Recipient(), Check: func(*tar.Header) error { return nil }}
	writer, err := r.Begin(ctx, o)
	if err != nil {
		return err
	}
	defer writer.Close()
	known, err := capture.ReadStamps(writer.Stamps(), writer.Stamps().Size())
	must(w.t, err)
	var index bytes.Buffer
	sealed, err := clusterbackup.Encrypt(&index, w.key.Recipient())
	must(w.t, err)
	if err := writer.Store(ctx, archive(known), sealed, func(int64) {}); err != nil {
		return err
	}
	must(w.t, sealed.Close())
	w.settled = writer.Settled()
	if err := r.Target.Put(ctx, "root/"+b.index, &index); err != nil {
		return err
	}
	if err := writer.Claim(ctx, b.index); err != nil {
		return err
	}
	if err := r.Target.Put(ctx, "root/"+b.index+".json", strings.NewReader("signed")); err != nil {
		return err
	}
	w.backups = append(w.backups, b)
	return nil
}

// backUp makes a backup, and returns the number of bytes that it has uploaded.
func (w *world) backUp() (uploaded int) {
	w.t.Helper()
	before := w.received
	must(w.t, w.store(w.connect(nil), w.archive))
	return w.received - before
}

func (w *world) newest() backup { return w.backups[len(w.backups)-1] }

// expire deletes the indexes of all but the newest backups, and those of failed attempts.
func (w *world) expire(keep int) {
	w.backups = w.backups[max(len(w.backups)-keep, 0):]
	for _, name := range w.names("root/volumes/") {
		kept := slices.ContainsFunc(w.backups, func(b backup) bool { return strings.Contains(name, b.index) })
		if !kept && !strings.HasSuffix(name, claimSuffix) {
			delete(w.objects, name)
		}
	}
}

func (w *world) sweep() { must(w.t, w.connect(nil).Sweep(w.t.Context(), 0)) }

func (w *world) open(b backup) *Index {
	plain, err := w.key.Decrypt(bytes.NewReader(w.objects["root/"+b.index]))
	must(w.t, err)
	compressed, err := io.ReadAll(plain)
	must(w.t, err)
	x, err := w.connect(nil).Open(compressed, w.key)
	must(w.t, err)
	return x
}

// restore returns the contents of the regular files below a path.
func (w *world) restore(b backup, path string) (map[string]string, error) {
	var out bytes.Buffer
	failure := w.open(b).WriteTar(w.t.Context(), &out, path)
	files := map[string]string{}
	for archive := tarstream.NewReader(&out); ; {
		h, err := archive.Next()
		if err == io.EOF && failure != nil {
			w.t.Fatalf("the archive looks complete after %v", failure)
		} else if err == io.EOF || failure != nil && err != nil {
			return files, failure
		}
		must(w.t, err)
		if content, _ := io.ReadAll(archive); h.Typeflag == tar.TypeReg {
			files[h.Name] = string(content)
		}
	}
}

func (w *world) wantRestores(backups ...backup) {
	w.t.Helper()
	for _, b := range backups {
		if got, err := w.restore(b, ""); err != nil || !maps.Equal(got, b.files) {
			w.t.Fatalf("%s restores to %d files, %v; want its %d files", b.index, len(got), err, len(b.files))
		}
	}
}

func (w *world) packs() []string {
	return slices.DeleteFunc(w.names("/packs/"), func(name string) bool { return !strings.HasSuffix(name, packSuffix) })
}

// flip changes one byte of an object.
func (w *world) flip(name string, at int) {
	w.objects[name] = bytes.Clone(w.objects[name])
	w.objects[name][at] ^= 1
}

func (w *world) scrub(now time.Time) []string {
	damaged, err := w.connect(nil).Scrub(w.t.Context(), now, func() {})
	must(w.t, err)
	return damaged
}
