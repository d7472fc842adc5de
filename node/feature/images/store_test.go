package images

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestWrittenBlobSurvivesRestart(t *testing.T) {
	s, _ := newStore(t, 1<<20)
	b := content(1, 100_000)
	d := put(t, s, b)
	if got := read(t, s, d); !bytes.Equal(got, b) {
		t.Errorf("%d bytes came back", len(got))
	}
	if _, err := s.Write(d, 0, 5, strings.NewReader("other")); err != nil {
		t.Errorf("what is there is written again: %v", err)
	}
	again, err := Open(s.opts)
	must(t, err)
	if got := read(t, again, d); !bytes.Equal(got, b) {
		t.Error("it is gone after a restart")
	}
	if _, _, err := s.Open(digestOf([]byte("nothing"))); !errors.Is(err, ErrNotFound) {
		t.Errorf("a missing one: %v, want ErrNotFound", err)
	}
}

func TestPartialBlobSurvivesARestart(t *testing.T) {
	s, _ := newStore(t, 1<<20)
	b := content(1, 100_000)
	d := digestOf(b)
	have, err := s.Write(d, 0, int64(len(b)), io.MultiReader(bytes.NewReader(b[:30_000]), broken{}))
	if !errors.Is(err, errBroken) || have != 30_000 || s.Partial(d) != 30_000 {
		t.Fatalf("%d bytes, %v", have, err)
	}
	if s, err = Open(s.opts); err != nil || s.Partial(d) != 30_000 {
		t.Fatalf("after a restart there are %d, %v", s.Partial(d), err)
	}
	for _, wrong := range []int64{0, 29_999, 30_001} {
		if have, err := s.Write(d, wrong, int64(len(b)), bytes.NewReader(b[wrong:])); !errors.Is(err, ErrOffset) || have != 30_000 {
			t.Errorf("at %d: %d, %v", wrong, have, err)
		}
	}
	if have, err = s.Write(d, 30_000, int64(len(b)), bytes.NewReader(b[30_000:60_000])); err != nil || have != 60_000 {
		t.Fatalf("a piece: %d, %v", have, err)
	}
	if have, err = s.Write(d, 60_000, int64(len(b)), bytes.NewReader(b[60_000:])); err != nil || have != 100_000 {
		t.Fatalf("the rest: %d, %v", have, err)
	}
	if !bytes.Equal(read(t, s, d), b) {
		t.Error("it is another one")
	}
}

// The digest reveals that the end of a partial file never reached the disk.
func TestPartTornByAPowerCutIsRestarted(t *testing.T) {
	s, _ := newStore(t, 1<<20)
	b := content(1, 100_000)
	d := digestOf(b)
	_, err := s.Write(d, 0, int64(len(b)), io.MultiReader(bytes.NewReader(b[:50_000]), broken{}))
	if !errors.Is(err, errBroken) {
		t.Fatal(err)
	}
	must(t, os.WriteFile(s.path(partsDir, d), make([]byte, 50_000), 0o600))
	s, err = Open(s.opts)
	must(t, err)
	if _, err = s.Write(d, 50_000, int64(len(b)), bytes.NewReader(b[50_000:])); !errors.Is(err, ErrDigest) || s.Partial(d) != 0 {
		t.Fatalf("it was taken: %v, %d are left", err, s.Partial(d))
	}
	put(t, s, b)
}

func TestBlobWithAWrongDigestIsDiscarded(t *testing.T) {
	s, _ := newStore(t, 1<<20)
	d := digestOf([]byte("right"))
	for _, wrong := range []string{"wrong", "right and more"} {
		if _, err := s.Write(d, 0, 5, strings.NewReader(wrong)); !errors.Is(err, ErrDigest) {
			t.Errorf("Write(%q) = %v, want ErrDigest", wrong, err)
		}
	}
	if used := s.used(); used != 0 {
		t.Errorf("%d bytes of it are left", used)
	}
	for _, bad := range []string{"", "sha256:1", "sha512:" + d[7:], "sha256:../../../../" + d[25:], strings.ToUpper(d)} {
		if _, err := s.Write(bad, 0, 5, strings.NewReader("right")); err == nil {
			t.Errorf("digest %q is taken", bad)
		}
	}
	put(t, s, []byte("right"))
}

func TestDamagedBlobIsDetectedAndRemoved(t *testing.T) {
	s, _ := newStore(t, 1<<20)
	good, bad := put(t, s, content(1, 1000)), put(t, s, content(2, 1000))
	must(t, os.WriteFile(s.path(blobsDir, bad), content(3, 1000), 0o600))
	s.Verify(good, bad, digestOf(nil))
	if _, ok := s.Size(bad); ok {
		t.Error("it is still there")
	}
	read(t, s, good)
}

// Kept and held blobs are never evicted. If there are no others, the store is full.
func TestLeastRecentlyUsedBlobIsEvicted(t *testing.T) {
	s, c := newStore(t, 3000)
	var d [5]string
	for n := range 3 {
		d[n] = put(t, s, content(n, 1000))
		c.pass(time.Second)
	}
	read(t, s, d[0])
	c.pass(time.Second)
	d[3] = put(t, s, content(3, 1000))
	if _, ok := s.Size(d[1]); ok {
		t.Error("the one that was not used for the longest time is there")
	}
	s.Keep(map[string]bool{d[0]: true, d[2]: true, d[3]: true})
	if _, err := s.Write(digestOf(content(4, 1000)), 0, 1000, bytes.NewReader(content(4, 1000))); !errors.Is(err, ErrFull) {
		t.Errorf("more than the limit: %v, want ErrFull", err)
	}
	d[4] = digestOf(content(4, 1000))
	release := s.Hold(d[4])
	put(t, s, content(4, 1000))
	if used, limit := s.used(), s.opts.Limit; used != 4000 || limit != 3000 {
		t.Errorf("held: %d of %d", used, limit)
	}
	release()
	if _, ok := s.Size(d[4]); ok {
		t.Error("it stays although it is held no longer")
	}
	for _, n := range []int{0, 2, 3} {
		read(t, s, d[n])
	}
}

// The blobs can be evicted once the push has failed or was abandoned, or its image is no longer needed.
func TestPushDoesNotEvictItsOwnBlobs(t *testing.T) {
	for name, x := range map[string]struct {
		before func(*Store, *clock, []string)
		full   bool
	}{
		"under way": {func(*Store, *clock, []string) {}, true},
		"refused": {func(s *Store, _ *clock, _ []string) {
			if _, err := s.Write(digestOf(content(8, 1000)), 0, 1000, bytes.NewReader(nil)); !errors.Is(err, ErrFull) {
				t.Errorf("the blob that does not fit: %v, want ErrFull", err)
			}
		}, false},
		"given up": {func(_ *Store, c *clock, _ []string) { c.pass(claimLife) }, false},
		"pruned": {func(s *Store, _ *clock, digests []string) {
			s.Keep(map[string]bool{digests[0]: true, digests[1]: true})
			s.Keep(nil)
		}, false},
		"a node fetches": {func(s *Store, _ *clock, _ []string) { t.Cleanup(s.Hold(digestOf(content(9, 1000)))) }, false},
	} {
		s, c := newStore(t, 2000)
		digests := []string{put(t, s, content(1, 1000)), put(t, s, content(2, 1000))}
		for _, d := range digests {
			if size, ok := s.Claim(d); !ok || size != 1000 {
				t.Fatalf("%s: %d bytes, %v", name, size, ok)
			}
		}
		x.before(s, c, digests)
		_, err := s.Write(digestOf(content(9, 1000)), 0, 1000, bytes.NewReader(content(9, 1000)))
		if errors.Is(err, ErrFull) != x.full || err != nil && !x.full || x.full && len(s.Digests()) != 2 {
			t.Errorf("%s: %v, %d blobs are there", name, err, len(s.Digests()))
		}
	}
}

// syncedFile knows how much of it is on the disk.
type syncedFile struct {
	*os.File
	written, synced, behind int64
}

func (f *syncedFile) WriteAt(b []byte, at int64) (int, error) {
	f.written = at + int64(len(b))
	f.behind = max(f.behind, f.written-f.synced)
	return f.File.WriteAt(b, at)
}

func (f *syncedFile) Sync() error {
	f.synced = f.written
	return f.File.Sync()
}

// Data that arrives faster than the disk writes must not pile up in memory, or the end of a blob would wait for it.
func TestUnsyncedDataIsBounded(t *testing.T) {
	s, _ := newStore(t, 1<<30)
	file, err := os.Create(filepath.Join(t.TempDir(), "part"))
	must(t, err)
	defer file.Close()
	b, f := content(1, 3*syncEvery), &syncedFile{File: file}
	w := &partWriter{s: s, f: f, digest: digestOf(b)}
	must(t, w.copyFrom(bytes.NewReader(b), int64(len(b))))
	if f.written != int64(len(b)) || f.behind > syncEvery+1<<20 {
		t.Errorf("%d of %d bytes were not on the disk", f.behind, f.written)
	}
}

func TestStoreLeavesTheNodesReserveFree(t *testing.T) {
	free := int64(reserve + 1500)
	s, c := newStore(t, 1<<20, func(o *Options) { o.Free = func() (int64, error) { return free, nil } })
	old := put(t, s, content(1, 1000))
	c.pass(time.Second)
	free = reserve + 500
	if _, err := s.Write(digestOf(content(2, 1000)), 0, 1000, bytes.NewReader(content(2, 1000))); !errors.Is(err, ErrFull) {
		t.Errorf("on a full disk: %v, want ErrFull", err)
	}
	if _, ok := s.Size(old); ok {
		t.Error("what could go did not")
	}
}

func TestWriteReportsThatTheDiskFilledUp(t *testing.T) {
	b := content(1, syncEvery+1000)
	for name, x := range map[string]struct {
		free      int64
		err, want error
		says      string
	}{
		"full":               {200 << 20, nil, ErrFull, "not enough space for images: 200 MiB are free on the disk, and 256 MiB must stay free"},
		"free space unknown": {0, errBroken, errBroken, errBroken.Error()},
		"space is left":      {reserve, nil, nil, ""},
	} {
		asked := 0
		s, _ := newStore(t, 1<<30, func(o *Options) {
			o.Free = func() (int64, error) {
				if asked++; asked == 1 {
					return 1 << 40, nil
				}
				return x.free, x.err
			}
		})
		_, err := s.Write(digestOf(b), 0, int64(len(b)), bytes.NewReader(b))
		if !errors.Is(err, x.want) || err != nil && !strings.HasSuffix(err.Error(), ": "+x.says) {
			t.Errorf("%s: error = %v, want %v ending in %q", name, err, x.want, x.says)
		}
	}
}

func TestSweepRemovesOldBlobsUnlessKept(t *testing.T) {
	s, c := newStore(t, 1<<20)
	kept, old := put(t, s, content(1, 10)), put(t, s, content(2, 10))
	_, err := s.Write(digestOf(content(3, 10)), 0, 10, io.MultiReader(bytes.NewReader(content(3, 5)), broken{}))
	if !errors.Is(err, errBroken) {
		t.Fatal(err)
	}
	s.Keep(map[string]bool{kept: true})
	c.pass(30 * time.Minute)
	fresh := put(t, s, content(4, 10))
	if next := s.Sweep(time.Hour); len(s.blobs) != 3 || len(s.parts) != 1 || !next.Equal(c.now.Add(30*time.Minute)) {
		t.Errorf("%d blobs, %d parts, next %s", len(s.blobs), len(s.parts), next)
	}
	c.pass(30 * time.Minute)
	if next := s.Sweep(time.Hour); len(s.parts) != 0 || !next.Equal(c.now.Add(30*time.Minute)) {
		t.Errorf("%d parts, next %s", len(s.parts), next)
	}
	for digest, want := range map[string]bool{kept: true, old: false, fresh: true} {
		if _, ok := s.Size(digest); ok != want {
			t.Errorf("%s: there %v", Short(digest), ok)
		}
	}
	if names, _ := filepath.Glob(filepath.Join(s.opts.Dir, partsDir, "*")); len(names) != 0 {
		t.Errorf("parts stay: %v", names)
	}
}

// Every blob matches its digest, unneeded blobs stay within the limit, and kept blobs are never removed.
func TestStoreInvariantsHoldUnderRandomUse(t *testing.T) {
	for seed := range uint64(30) {
		r := rand.New(rand.NewPCG(seed, 1))
		s, c := newStore(t, 10_000)
		kept := map[string]bool{}
		there := map[string]bool{}
		for range 300 {
			c.pass(time.Duration(r.IntN(1000)) * time.Second)
			b := content(r.IntN(12), 500+100*r.IntN(10))
			d := digestOf(b)
			switch r.IntN(8) {
			case 0:
				s.Sweep(time.Duration(r.IntN(100)) * time.Minute)
			case 1:
				kept = map[string]bool{}
				for _, have := range s.Digests() {
					if len(kept) < 4 && r.IntN(3) == 0 {
						kept[have] = true
					}
				}
				s.Keep(kept)
			case 2: // a crash: everything in memory is lost, parts may be cut
				if p := s.Partial(d); p > 0 {
					must(t, os.Truncate(s.path(partsDir, d), int64(r.IntN(int(p)+1))))
				}
				again, err := Open(s.opts)
				must(t, err)
				s = again
				s.Keep(kept)
			default:
				from := s.Partial(d)
				to := from + int64(r.IntN(len(b)-int(from)+1))
				_, err := s.Write(d, from, int64(len(b)), bytes.NewReader(b[from:to]))
				if err != nil && !errors.Is(err, ErrFull) && !errors.Is(err, ErrOffset) {
					t.Fatalf("seed %d: %v", seed, err)
				}
			}
			clear(there)
			for _, have := range s.Digests() {
				there[have] = true
				if digestOf(read(t, s, have)) != have {
					t.Fatalf("seed %d: a blob is not what its digest says", seed)
				}
			}
			for d := range kept {
				if !there[d] {
					t.Fatalf("seed %d: a blob that is kept is gone", seed)
				}
			}
			if used, limit := s.used(), s.opts.Limit; used > limit {
				t.Fatalf("seed %d: %d bytes of %d", seed, used, limit)
			}
		}
	}
}
