package store_test

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
)

// goodDir is a directory that a member has used: some records, a clean stop.
func goodDir(t testing.TB) string {
	t.Helper()
	dir := t.TempDir()
	err := runMember(dir, func(m *store.Member) {
		for i := range 200 {
			must[int64](t)(fruits(m).Create(bg(), fmt.Sprint("k", i), fruit{strings.Repeat("x", 100), i}))
		}
	})
	check(t, err)
	return dir
}

func copyDir(t testing.TB, from string) string {
	t.Helper()
	to := filepath.Join(t.TempDir(), "copy")
	check(t, os.CopyFS(to, os.DirFS(from)))
	for _, private := range []string{"", "etcd", "store.key"} {
		mode := os.FileMode(0o700)
		if private == "store.key" {
			mode = 0o600
		}
		check(t, os.Chmod(filepath.Join(to, private), mode))
	}
	return to
}

// fingerprint changes when anything in dir does.
func fingerprint(t testing.TB, dir string) string {
	t.Helper()
	sum := sha256.New()
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		fmt.Fprintln(sum, path, info.Mode(), info.Size(), info.ModTime())
		if d.Type().IsRegular() {
			data, err := os.ReadFile(path)
			sum.Write(data)
			return err
		}
		return nil
	})
	check(t, err)
	return fmt.Sprintf("%x", sum.Sum(nil))
}

// edit changes the bytes of a file.
func edit(t testing.TB, path string, change func([]byte) []byte) {
	t.Helper()
	data, err := os.ReadFile(path)
	if err == nil {
		err = os.WriteFile(path, change(data), 0o600)
	}
	check(t, err)
}

func dbOf(dir string) string { return filepath.Join(dir, "etcd/member/snap/db") }

func walOf(t testing.TB, dir string) string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "etcd/member/wal/*.wal"))
	if err != nil || len(files) != 1 {
		t.Fatal(files, err)
	}
	return files[0]
}

// used is the length of a preallocated log without the zeroes at its end.
func used(data []byte) int {
	for zeroes := make([]byte, 4096); bytes.HasSuffix(data, zeroes); { // byte by byte, megabytes take the race detector long
		data = data[:len(data)-len(zeroes)]
	}
	return len(bytes.TrimRight(data, "\x00"))
}

// flipBit damages a key in the middle of a log. Any byte would not do: the padding between records has no checksum.
func flipBit(b []byte) []byte {
	rest := b[used(b)/2:]
	rest[bytes.Index(rest, []byte("fruit"))] ^= 1
	return b
}

func TestDamagedDirectoryIsReportedUnchanged(t *testing.T) {
	runtest.Slow(t)
	good := goodDir(t)
	for name, c := range map[string]struct {
		spoil func(t *testing.T, dir string)
		want  error
		text  string
	}{
		"database cut in half": {func(t *testing.T, dir string) {
			edit(t, dbOf(dir), func(b []byte) []byte { return b[:len(b)/8] })
		}, store.ErrDamaged, "/db: "},
		"database without head": {func(t *testing.T, dir string) {
			edit(t, dbOf(dir), func(b []byte) []byte { clear(b[:8192]); return b })
		}, store.ErrDamaged, "invalid database"},
		"database overwritten": {func(t *testing.T, dir string) {
			edit(t, dbOf(dir), func(b []byte) []byte {
				for i := 8192; i < len(b); i++ {
					b[i] = 0xff
				}
				return b
			})
		}, store.ErrDamaged, "/db: "},
		"log missing": {func(t *testing.T, dir string) {
			check(t, os.RemoveAll(filepath.Dir(walOf(t, dir))))
		}, store.ErrDamaged, "/wal is missing"},
		"log with a flipped bit": {func(t *testing.T, dir string) {
			edit(t, walOf(t, dir), flipBit)
		}, store.ErrDamaged, "/wal: "},
		"log overwritten": {func(t *testing.T, dir string) {
			edit(t, walOf(t, dir), func(b []byte) []byte { return bytes.Repeat([]byte{0xff}, len(b)) })
		}, store.ErrDamaged, "/wal: "},
		"log without its end": {func(t *testing.T, dir string) {
			edit(t, walOf(t, dir), func(b []byte) []byte { clear(b[used(b)*3/4&^4095:]); return b })
		}, store.ErrDamaged, "the end of the log is lost"},
		"log empty": {func(t *testing.T, dir string) {
			edit(t, walOf(t, dir), func([]byte) []byte { return nil })
		}, store.ErrDamaged, "/wal: "},
		"open to others": {func(t *testing.T, dir string) {
			check(t, os.Chmod(filepath.Join(dir, "etcd"), 0o755))
		}, store.ErrAccess, "chmod 700"},
		"a file in its place": {func(t *testing.T, dir string) {
			check(t, os.RemoveAll(filepath.Join(dir, "etcd")))
			check(t, os.WriteFile(filepath.Join(dir, "etcd"), nil, 0o700))
		}, store.ErrAccess, "not a directory"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := copyDir(t, good)
			c.spoil(t, dir)
			before := fingerprint(t, dir)
			err := runMember(dir, func(*store.Member) {})
			wantErr(t, "Run", err, c.want)
			if err != nil && (!strings.Contains(err.Error(), c.text) || !strings.Contains(err.Error(), dir)) {
				t.Errorf("%v: want directory and %q in it", err, c.text)
			}
			if fingerprint(t, dir) != before {
				t.Error("the directory was changed")
			}
		})
	}
}

// The store repairs the effects of a power cut without an operator.
func TestPowerCutDamageIsRepaired(t *testing.T) {
	runtest.Slow(t)
	good := goodDir(t)
	for name, spoil := range map[string]func(t *testing.T, dir string){
		"nothing": func(*testing.T, string) {},
		"torn last entry, not yet in the database": func(t *testing.T, dir string) {
			edit(t, walOf(t, dir), func(b []byte) []byte {
				end := (used(b) + 7) &^ 7
				copy(b[end:], []byte{0xd0, 7, 0, 0, 0, 0, 0, 0, 8, 2, 16}) // the rest was in sectors that were never written
				return b
			})
		},
		"file of the log as etcd was about to lengthen it": func(t *testing.T, dir string) {
			edit(t, walOf(t, dir), func(b []byte) []byte { return b[:(used(b)+7)&^7] })
		},
		"spare file of the log, begun": func(t *testing.T, dir string) {
			check(t, os.WriteFile(filepath.Join(filepath.Dir(walOf(t, dir)), "0.tmp"), []byte("rubbish"), 0o600))
		},
		"no database, whole log": func(t *testing.T, dir string) {
			check(t, os.Remove(dbOf(dir)))
		},
		"empty database, whole log": func(t *testing.T, dir string) {
			edit(t, dbOf(dir), func([]byte) []byte { return nil })
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := copyDir(t, good)
			spoil(t, dir)
			for range 2 {
				err := runMember(dir, func(m *store.Member) {
					if list, _, err := fruits(m).List(bg()); err != nil || len(list) != 200 {
						t.Errorf("%d records, %v", len(list), err)
					}
					if _, _, err := fruits(m).Put(bg(), "k1", fruit{"again", 1}); err != nil {
						t.Error(err)
					}
				})
				if err != nil {
					t.Error(err)
				}
			}
			if info := must[os.FileInfo](t)(os.Stat(walOf(t, dir))); info.Size() < 8<<20 {
				t.Errorf("the log has %d bytes", info.Size())
			}
			if broken, _ := filepath.Glob(walOf(t, dir) + ".broken"); len(broken) > 0 {
				t.Error("etcd had to repair")
			}
		})
	}
}

// TestDatabaseFromTheLeader: a power cut between the arrival of a newer database
// and the moment when it takes the place of the old one.
func TestDatabaseFromTheLeader(t *testing.T) {
	runtest.Slow(t)
	dir := t.TempDir()
	write := func(n int) {
		err := runMember(dir, func(m *store.Member) {
			for i := range n {
				if _, _, err := fruits(m).Put(bg(), fmt.Sprint("k", i%20), fruit{"x", i}); err != nil {
					t.Error(err)
				}
			}
		})
		check(t, err)
	}
	write(10)
	old := must[[]byte](t)(os.ReadFile(dbOf(dir)))
	write(1100) // the log starts over after a thousand entries
	snaps := must[[]string](t)(filepath.Glob(filepath.Join(filepath.Dir(dbOf(dir)), "*.snap")))
	var term, index uint64
	if _, err := fmt.Sscanf(filepath.Base(snaps[len(snaps)-1]), "%x-%x.snap", &term, &index); err != nil {
		t.Fatal(err)
	}
	sent := filepath.Join(filepath.Dir(dbOf(dir)), fmt.Sprintf("%016x.snap.db", index))
	check(t, os.Rename(dbOf(dir), sent))
	check(t, os.WriteFile(dbOf(dir), old, 0o600))
	for name, spoil := range map[string]func(string) error{
		"missing": os.Remove,
		"damaged": func(path string) error { return os.Truncate(path, 9000) },
		"empty":   func(path string) error { return os.Truncate(path, 0) },
	} {
		bad := copyDir(t, dir)
		check(t, spoil(filepath.Join(filepath.Dir(dbOf(bad)), filepath.Base(sent))))
		wantErr(t, "Run, the newer database is "+name, runMember(bad, func(*store.Member) {}), store.ErrDamaged)
	}
	err := runMember(dir, func(m *store.Member) {
		if r, err := fruits(m).Get(bg(), "k19"); err != nil || r.Value.Count != 1099 {
			t.Errorf("Get(k19) = %+v, %v; want count 1099", r, err)
		}
	})
	if err != nil {
		t.Error(err)
	}
}

// TestInterruptedFirstStartRecovers: an empty database and no log yet.
func TestInterruptedFirstStartRecovers(t *testing.T) {
	runtest.Slow(t)
	dir := t.TempDir()
	check(t, runMember(dir, func(*store.Member) {}))
	check(t, os.RemoveAll(filepath.Dir(walOf(t, dir))))
	edit(t, dbOf(dir), func([]byte) []byte { return nil })
	if err := runMember(dir, func(*store.Member) {}); err != nil {
		t.Error(err)
	}
}

// What the system refuses says nothing of the files, and harms none.
func TestSystemErrorsAreNotDamage(t *testing.T) {
	runtest.Slow(t)
	dir := copyDir(t, goodDir(t))
	for files := 6; files < 14; files++ {
		cmd := childCommand(t, "starve", dir)
		cmd.Env = append(cmd.Env, fmt.Sprint(filesEnv, "=", files))
		out, _ := cmd.CombinedOutput() // some are too few even for the child
		if bytes.Contains(out, []byte("ErrDamaged")) {
			t.Errorf("%d files: %s", files, out)
		}
	}
	err := runMember(dir, func(m *store.Member) {
		if list, _, err := fruits(m).List(bg()); err != nil || len(list) != 200 {
			t.Errorf("%d records, %v", len(list), err)
		}
	})
	if err != nil {
		t.Error(err)
	}
}

// filesEnv says how many files a child can have open.
const filesEnv = "PICCOLO_TEST_FILES"

func runStarve(dir string) int {
	var files uint64
	if _, err := fmt.Sscan(os.Getenv(filesEnv), &files); err != nil {
		fmt.Println(err)
		return 1
	}
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: files, Max: files}); err != nil {
		fmt.Println(err)
		return 1
	}
	fmt.Println("result:", verdict(runMember(dir, func(*store.Member) {})))
	return 0
}

func TestDirectoryInUseIsRefused(t *testing.T) {
	runtest.Slow(t)
	opts := storetest.Options(t)
	_, _ = storetest.Start(t, opts)
	opts.PeerListen = storetest.FreeAddr()
	m := must[*store.Member](t)(store.New(opts))
	wantErr(t, "Run", m.Run(bg()), store.ErrInUse)
}
