//go:build !race

package history

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"log/slog"
	"math"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/volume/disk"
	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/feature/volume/disk/mirror"
	"piccolo.io/piccolo/node/feature/volume/target"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

var busyDays = flag.Int("busy-days", 1, "days in each simulated year on which the busy volume is written every minute")

const day = 24 * time.Hour

// memory is a target without the cost of syncs.
type memory struct {
	target.Target
	files map[string][]byte
}

func (m memory) Put(_ context.Context, name string, r io.Reader) error {
	b, err := io.ReadAll(r)
	if err == nil {
		m.files[name] = b
	}
	return err
}

func (m memory) Get(_ context.Context, name string) (io.ReadCloser, error) {
	if b, ok := m.files[name]; ok {
		return io.NopCloser(bytes.NewReader(b)), nil
	}
	return nil, fs.ErrNotExist
}

func (m memory) List(_ context.Context, dir string) (list []target.Object, _ error) {
	for name, b := range m.files {
		if strings.HasPrefix(name, dir+"/") {
			list = append(list, target.Object{Name: name, Size: int64(len(b))})
		}
	}
	return list, nil
}

func (m memory) Delete(_ context.Context, name string) error { delete(m.files, name); return nil }
func (memory) Close() error                                  { return nil }

// world is a leader, a target, and a node whose disk has one block: the number of writes so far.
type world struct {
	*testing.T
	attempt
	files    map[string][]byte
	key      clusterbackup.Key
	identity *pki.Identity
	encoder  *zstd.Encoder
	log      []byte
	bases    map[string][]byte
	writes   []time.Time
}

func newWorld(t *testing.T) *world {
	w := &world{T: t, files: map[string][]byte{}, bases: map[string][]byte{}}
	clock, err := pki.NewClock(pki.ClockOptions{})
	w.must(err)
	ca, err := pki.NewCA("home", clock)
	w.must(err)
	w.identity, err = pki.CreateKey(t.TempDir())
	w.must(err)
	csr, err := w.identity.CSR()
	w.must(err)
	certificates, err := ca.SignNode(csr, pki.NodeProfile{ID: w.identity.ID(), Role: topology.RoleMaster})
	w.must(errors.Join(err, w.identity.SaveCertificate(certificates, ca.PEM())))
	w.key, err = clusterbackup.NewKey("home", ca.Fingerprint(), time.Now())
	w.must(err)
	w.encoder, err = zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
	w.must(err)

	w.now, w.Keep, w.Continuous = time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC), volumebackup.DefaultKeep, true
	w.store = volumebackup.NewStore(memory{files: w.files}, "c", w.key.Recipient(), w.identity)
	w.record.App, w.record.ID, w.record.Size, w.record.Volumes = "shop", "d", sizeUnit, []disk.Volume{{Name: "db", Dir: "db"}}
	w.List = func(ctx context.Context, st *volumebackup.Store) (*volumebackup.Series, volumebackup.Listing, error) {
		return st.Series(ctx, "disks/shop/"+w.record.ID, w.Keep)
	}
	w.read = func(q mirror.Query, to io.Writer) error {
		frames := w.log[q.From:q.To]
		if q.Do == mirror.DoReadAll {
			frames = slices.Concat(w.bases[q.Chain.ID], frames)
		}
		_, err := to.Write(frames)
		return err
	}
	w.newLeader()
	w.newChain()
	return w
}

func (w *world) must(err error) {
	w.Helper()
	if err != nil {
		w.Fatalf("at %s: %v", w.now, err)
	}
}

func (w *world) newLeader() {
	w.uploader = &uploader{readers: new(atomic.Int32), logger: slog.New(slog.NewTextHandler(w.Output(), nil))}
}

// frame returns the disk's block in the released format.
func (w *world) frame() []byte {
	le, block := binary.LittleEndian, make([]byte, chain.BlockSize)
	le.PutUint32(block, uint32(len(w.writes)))
	f := w.encoder.EncodeAll(block, make([]byte, 44+8))
	le.PutUint32(f[4:], uint32(len(f)-44))
	f[8], f[9], f[10] = 1, 1, 1
	le.PutUint64(f[36:], uint64(w.now.UnixMilli()))
	le.PutUint32(f, crc32.ChecksumIEEE(f[4:]))
	return f
}

func (w *world) end() chain.Point {
	return chain.Point{Position: chain.Position(len(w.log)), Stamp: chain.Stamp{Time: w.now.UnixMilli()}}
}

// newChain starts a chain, and keeps only the one before it.
func (w *world) newChain() {
	c := chain.Chain{ID: fmt.Sprintf("%016d", len(w.bases)), From: w.end().Position, Start: w.end(), End: w.end()}
	w.bases[c.ID], w.history.Chains = w.frame(), append(w.history.Chains[max(len(w.history.Chains)-1, 0):], c)
}

func (w *world) write(after time.Duration) {
	w.now = w.now.Add(after)
	w.writes = append(w.writes, w.now)
	w.log = append(w.log, w.frame()...)
	w.history.Chains[len(w.history.Chains)-1].End = w.end()
}

func (w *world) upload() error {
	return w.run(w.Context(), func() (*volumebackup.Store, error) { return w.store, nil })
}

// work writes and uploads n times.
func (w *world) work(n int, interval time.Duration) {
	w.Helper()
	for range n {
		w.write(interval)
		w.must(w.upload())
	}
}

// counter is a restored disk. It fails if a write is missing or repeated.
type counter struct{ writes int }

func (c *counter) WriteAt(p []byte, _ int64) (int, error) {
	n := int(binary.LittleEndian.Uint32(p))
	if c.writes >= 0 && n != c.writes+1 {
		return 0, fmt.Errorf("write %d follows write %d", n, c.writes)
	}
	c.writes = n
	return len(p), nil
}

func (w *world) replay(src Source) (int, error) {
	c := &counter{-1}
	err := volumebackup.Pipe(func(to io.Writer) error { return src.read(w.Context(), to) },
		func(r io.Reader) error { _, err := chain.Replay(r, c, src.size); return err })
	return c.writes, err
}

func (w *world) find(st *volumebackup.Store, at time.Time, last int) (Source, error) {
	return findInBackup(w.Context(), &volumebackup.Source{
		Archive: volumebackup.Archive{Number: last}, Wanted: volumebackup.Wanted{Key: w.key, At: at}, Dir: "disks/shop/" + w.record.ID,
		Volume: workload.Data{App: "shop", Name: "db"}, Store: st,
	})
}

// restores checks that the target has exactly the writes up to each of the times ago.
func (w *world) restores(ago ...time.Duration) {
	w.Helper()
	for _, d := range ago {
		src, err := w.find(w.store, w.now.Add(-d), math.MaxInt)
		w.must(err)
		got, err := w.replay(src)
		if want, _ := slices.BinarySearchFunc(w.writes, w.now.Add(1-d), time.Time.Compare); got != want || err != nil {
			w.Fatalf("at %s, the state of %s ago has %d writes, want %d: %v", w.now, d, got, want, err)
		}
	}
}

func TestFiveYearsOfBackupsStayBounded(t *testing.T) {
	runtest.Slow(t)
	for name, c := range map[string]struct {
		keep, interval time.Duration
		busy           bool
	}{
		"busy":        {35 * day, day, true},
		"nearly idle": {7 * day, 3 * day, false}, // its node never starts a second chain
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.Keep = c.keep
			// An object for each day of two periods, each hour of a day and each minute of two hours; each has a manifest.
			limit, most := 2*(2*int(c.keep/day)+24+120), 0
			w.must(w.upload())
			for start, checked := w.now, w.now.Add(c.keep); w.now.Before(start.AddDate(5, 0, 0)); {
				if c.busy && w.now.YearDay() <= *busyDays {
					w.work(1, time.Minute)
				} else {
					w.work(1, c.interval)
				}
				if most = max(most, len(w.files)); most > limit {
					t.Fatalf("at %s, the target has %d files, want at most %d", w.now, most, limit)
				}
				if c.busy && len(w.writes)%max(1000, 20**busyDays) == 0 {
					w.newChain()
				}
				if w.now.Sub(checked) > 30*day {
					w.restores(0, 90*time.Second, c.keep/3, c.keep)
					if ago := time.Duration(w.now.YearDay()-1)*day - 500*time.Minute; ago > 0 && ago < c.keep {
						w.restores(ago) // within a busy day
					}
					w.newLeader()
					checked = w.now
				}
			}
			t.Logf("%d uploads, at most %d files", len(w.writes), most)
		})
	}
}

func TestBackupFromBeforeDamageNeverExpires(t *testing.T) {
	w := newWorld(t)
	w.work(20, day)
	before := w.now
	w.losses = []int64{before.Add(time.Hour).Unix()}
	for n := range 60 {
		if w.work(1, day); n == 2 {
			w.losses = nil // the alert has ended, or the node is gone
			w.newLeader()
		}
	}
	w.restores(0, w.Keep, w.now.Sub(before))
	for _, ago := range []time.Duration{30 * day, 79 * day} {
		if src, err := w.find(w.store, w.now.Add(-ago), math.MaxInt); err == nil {
			if writes, _ := w.replay(src); writes == 80-int(ago/day) {
				t.Errorf("the backup of %s ago has not expired", ago)
			}
		}
	}
}

// overfill adds 35 days of uploads in format 2. To save time, only the objects at the ends of a day or in the last hour
// have content.
func (w *world) overfill() {
	const minutes = 35 * 24 * 60
	o := object{dir: "disks/shop/d", chain: w.history.Chains[0].ID}
	for o.number = 1; o.number < minutes; o.number++ {
		w.write(time.Minute)
		o.base, o.uploaded, o.written, o.from, o.to = o.number == 1, w.now.Unix(), w.now.UnixMilli(), o.to, w.end().Position
		w.files["c/"+o.name()], w.files["c/"+o.name()+".json"] = nil, nil
		if (o.number+1)%(24*60) < 4 || minutes-o.number <= 60 || minutes-o.number < 24*60 && (o.number+1)%60 < 2 {
			_, err := w.store.Put(w.Context(), o.name(), map[string]string{metaSize: "4096", metaDirs: `{"db":"db"}`}, func(to io.Writer) error {
				return w.read(mirror.Query{From: o.from, To: o.to}, to)
			})
			w.must(err)
		}
	}
}

func TestOverfilledTargetRecovers(t *testing.T) {
	w := newWorld(t)
	w.overfill()

	dir, seed, n := t.TempDir(), "", 0
	w.must(os.MkdirAll(filepath.Join(dir, "c/disks/shop/d"), 0o700))
	for name, content := range w.files {
		if name = filepath.Join(dir, name); content != nil || n == 0 {
			w.must(os.WriteFile(name, content, 0o600))
			seed, n = name, 10_000
		} else {
			w.must(os.Link(seed, name))
			n--
		}
	}
	directory, err := target.Open(t.Context(), target.Config{URL: dir})
	w.must(err)
	defer directory.Close()
	src, err := w.find(volumebackup.NewStore(directory, "c", "", w.identity), time.Time{}, math.MaxInt)
	if err != nil || !src.Time.Equal(w.now) {
		t.Fatalf("in a directory of %d files, found the state of %s: %v", len(w.files), src.Time, err)
	}

	w.work(1, time.Minute)
	if l, _ := w.store.List(t.Context(), "disks/shop/d/1"); !slices.ContainsFunc(parseObjects(l.Complete), func(o object) bool { return o.base }) {
		t.Error("no checked base was uploaded outside the full directory")
	}
	w.work(125, time.Minute)
	if w.restores(0, time.Hour, 5*time.Hour, 30*day); len(w.files) > 400 {
		t.Errorf("%d files are left after two hours", len(w.files))
	}
	w.work(9, day)
	if w.restores(0, w.Keep); len(w.files) > 40 {
		t.Errorf("%d files are left after the retention", len(w.files))
	}
}

func TestDamagedLogIsNotUploaded(t *testing.T) {
	w := newWorld(t)
	w.work(3, time.Minute)
	w.write(time.Minute)
	w.log[len(w.log)-1] ^= 1
	w.log[len(w.log)/2] ^= 1
	if err := w.upload(); !errors.Is(err, chain.ErrDamaged) {
		t.Fatalf("upload of a damaged log = %v, want ErrDamaged", err)
	}
	w.newChain()
	w.work(3, time.Hour) // the failed merge must keep the intact objects
	w.restores(0, 3*time.Hour+time.Minute)
}

func TestManualBackupReplacesDamagedObjects(t *testing.T) {
	w := newWorld(t)
	w.work(3, time.Minute)
	for name, content := range w.files {
		if strings.HasPrefix(path.Base(name), "00000002-") && path.Ext(name) == ".age" {
			content[len(content)-1] ^= 1
		}
	}
	w.Force = true
	w.must(w.upload())
	w.restores(0)
}

func TestMergeSparesARunningRestore(t *testing.T) {
	w := newWorld(t)
	w.work(5, time.Minute)
	w.readers.Add(1)
	src, err := w.find(w.store, time.Time{}, math.MaxInt)
	w.must(err)
	w.work(4, time.Hour)
	if n, err := w.replay(src); n != 5 || err != nil {
		t.Errorf("restored %d writes: %v", n, err)
	}
	w.restores(0, 4*time.Hour+time.Minute)
}

func TestShorterKeepSparesEarlierObjects(t *testing.T) {
	w := newWorld(t)
	w.work(20, day)
	w.Keep = time.Minute
	w.work(4, day)
	w.restores(0, 7*day)
	w.work(10, day)
	if src, err := w.find(w.store, w.now.Add(-7*day), math.MaxInt); err == nil {
		t.Errorf("at %s, the state of %s has not expired", w.now, src.Time)
	}
}

// spans checks the spans of the volume db, as DISK, with + if it is present and ? if it is young.
func (w *world) spans(want string) []volumebackup.Span {
	w.Helper()
	spans, err := spansOf(w.Context(), w.store, "shop", w.record.ID, w.record.Volumes[0])
	var got []string
	for _, sp := range spans {
		got = append(got, sp.Disk+map[bool]string{true: "+"}[sp.Present]+map[bool]string{true: "?"}[sp.Young])
	}
	if strings.Join(got, " ") != want || err != nil {
		w.Fatalf("got spans %q, %v; want %q", got, err, want)
	}
	return spans
}

func TestDeletedDiskKeepsItsBackup(t *testing.T) {
	w := newWorld(t)
	w.work(2, time.Minute)
	w.record.ID, w.record.Volumes[0].Name = "other", "files"
	w.newLeader()
	w.work(1, time.Minute)
	w.record.ID, w.record.Volumes[0].Name = "new", "db"
	w.spans("d?")
	w.newLeader()
	w.work(1, time.Minute)
	w.spans("d? new+?")
	w.record.Volumes[0].Converted = true
	w.spans("d? new+")
	w.record.Volumes[0].Converted = false
	w.work(20, day)
	w.spans("d? new+")
}

// The volume is deleted and created again, while another one keeps the disk.
func TestVolumeDeletedFromSharedDiskKeepsItsBackup(t *testing.T) {
	w := newWorld(t)
	w.record.Volumes = append(w.record.Volumes, disk.Volume{Name: "wal", Dir: "wal"})
	w.work(5, time.Minute)
	writes := len(w.writes)
	w.record.Volumes[0].Dir = "db-2"
	w.work(5, time.Minute)
	w.spans("d? d+?")
	w.work(40, day)
	deleted := w.spans("d? d+")[0]
	src, err := w.find(w.store, time.Time{}, deleted.Archives[len(deleted.Archives)-1].Number)
	w.must(err)
	if got, err := w.replay(src); got != writes || err != nil || src.Continues(w.record, w.record.Volumes[0]) {
		t.Errorf("the deleted volume has %d writes, want %d: %v", got, writes, err)
	}
	w.restores(0, 6*day)

	series, l, err := w.List(t.Context(), w.store)
	w.must(err)
	old, err := diskBackups{}.Expired(t.Context(), w.store, series, l, w.now, true)
	w.must(errors.Join(err, w.store.Delete(t.Context(), old...)))
	w.spans("d+")
	w.restores(0, 6*day)
}

func TestSpanNamesEveryOtherVolumeThatWasOnItsDisk(t *testing.T) {
	w := newWorld(t)
	w.record.Volumes = append(w.record.Volumes, disk.Volume{Name: "wal", Dir: "wal"})
	w.work(2, time.Minute)
	w.record.Volumes = w.record.Volumes[:1]
	w.work(2, time.Minute)
	if got := w.spans("d+?")[0].SharedWith; !slices.Equal(got, []string{"wal"}) {
		t.Errorf("SharedWith = %q, want wal", got)
	}
}

func TestSizeIsThatOfTheNewestBaseAndItsFrames(t *testing.T) {
	w := newWorld(t)
	for step, change := range []func(){func() {}, w.newLeader, w.newChain} {
		change()
		for range 3 {
			w.work(1, time.Minute)
			_, listing, err := w.List(t.Context(), w.store)
			w.must(err)
			var want int64
			for _, o := range lineage(parseObjects(listing.Complete)) {
				want += o.bytes
			}
			if w.bytes != want || want == 0 {
				t.Errorf("step %d: got %d bytes, want %d", step, w.bytes, want)
			}
		}
	}
}

func TestForcedBackupSaysThatItVerifiesThePreviousOne(t *testing.T) {
	w := newWorld(t)
	w.work(1, time.Minute)
	w.Data = workload.Data{App: "shop", Name: "db"}
	w.Force = true
	var got string
	_, err := w.listTarget(op.WithProgress(t.Context(), func(p op.Progress) { got = p.Text }))
	w.must(err)
	if want := "verifying the previous backup of shop/db"; got != want {
		t.Errorf("got the step %q, want %q", got, want)
	}
}
