package files

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"piccolo.io/piccolo/node/agent/runner"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature/files/sealedfiles"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
)

// fakeMaster is a master that gives files; asked counts.
type fakeMaster struct {
	mu      sync.Mutex
	content map[string]string // by name
	version string
	asked   int
}

func (s *fakeMaster) File(_ context.Context, _ string, _ workload.FileKind, name string) (string, []byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.asked++
	content, ok := s.content[name]
	if !ok {
		return "", nil, api.NotFoundf("no %s", name)
	}
	_, version, _ := strings.Cut(name, "@")
	return cmp.Or(version, s.version), []byte(content), nil
}

// board is a node's files with its disk, its RAM and its master.
type board struct {
	*Files
	master *fakeMaster
	here   bool // the master is reached
	older  bool // the plan in force may be older than the newest
	boxes  []workload.Instance
	said   []string
}

// boot makes the files of a daemon that starts on the board: what was in RAM is gone.
func (b *board) boot(t *testing.T, disk string) {
	t.Helper()
	kept, err := sealedfiles.Open(sealedfiles.Options{Dir: disk, Key: make([]byte, sealedfiles.KeyBytes), MaxBytes: workload.MaxFileBytes})
	if err != nil {
		t.Fatal(err)
	}
	b.Files = New(Options{
		Dir: filepath.Join(t.TempDir(), "files"), Node: "n-1", Kept: kept, Logger: slog.New(slog.DiscardHandler),
		Master: func() Master {
			if b.here {
				return b.master
			}
			return nil
		},
		Older:      func() bool { return b.older },
		Registries: func(r imageref.Ref) []string { return []string{r.Host()} },
		Containers: func(context.Context) ([]workload.Instance, error) { return b.boxes, nil },
		Tell:       func(kind, message string) { b.said = append(b.said, kind+" "+message) },
	})
}

func (b *board) entries(t *testing.T, disk string) string {
	t.Helper()
	list, err := os.ReadDir(disk)
	if err != nil {
		t.Fatal(err)
	}
	names := []string{}
	for _, e := range list {
		names = append(names, e.Name())
	}
	return strings.Join(names, " ")
}

func withSecret(name, version string) workload.Instance {
	use := workload.SecretUse{Name: name, Version: version, UID: os.Getuid(), GID: os.Getgid(), Mode: 0o400}
	return workload.Instance{ID: "shop-db-1", App: "shop", Service: "db", Spec: workload.ContainerSpec{Image: "ghcr.io/a/db:1", Secrets: []workload.SecretUse{use}}}
}

func (b *board) provided(i workload.Instance) (string, error) {
	if err := b.Provide(context.Background(), i); err != nil {
		return "", err
	}
	path, err := b.Path(workload.KindSecret, i.Spec.Secrets[0])
	if err != nil {
		return "", err
	}
	content, err := os.ReadFile(path)
	return string(content), err
}

// The cache is encrypted, and holds only the files that an instance uses.
func TestCachedFilesNeedNoMasterAfterAReboot(t *testing.T) {
	t.Parallel()
	disk := filepath.Join(t.TempDir(), "sealed")
	b := &board{master: &fakeMaster{version: "v1", content: map[string]string{"db": "hunter2", "registry-ghcr.io": "eve:pw", "shop.example.org": "certificate"}}, here: true}
	b.boot(t, disk)
	i, host := withSecret("db", "v1"), workload.Web{Host: "shop.example.org", Certificate: "v1"}
	if err := b.Apply([]workload.Instance{i}, []workload.Web{host, {Host: "blog.example.org"}}); err != nil {
		t.Fatal(err)
	}
	if err := b.gather(t.Context()); err != nil { // its image is still being pulled
		t.Fatal(err)
	}
	if _, err := b.Login(t.Context(), "registry-ghcr.io"); err != nil {
		t.Fatal(err)
	}
	if err := b.gather(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := b.entries(t, disk); got != "certificate-shop.example.org-v1 secret-db-v1 secret-registry-ghcr.io-newest" {
		t.Errorf("kept: %s", got)
	}
	b.boot(t, disk)
	b.here = false
	if got, err := b.provided(i); err != nil || got != "hunter2" {
		t.Fatalf("after the reboot: %q, %v", got, err)
	}
	if got, err := b.Certificate(t.Context(), host); err != nil || string(got) != "certificate" {
		t.Errorf("certificate: %q, %v", got, err)
	}
	if got, err := b.Login(t.Context(), "registry-ghcr.io"); err != nil || string(got) != "eve:pw" {
		t.Errorf("registry: %q, %v", got, err)
	}
	if got, err := b.Login(t.Context(), "registry-quay.io"); err != nil || got != nil {
		t.Errorf("a registry without credentials: %q, %v", got, err)
	}
	// An older plan, because the newest is damaged, removes nothing for now.
	if err := b.Apply(nil, nil); err != nil {
		t.Fatal(err)
	}
	if err := b.gather(t.Context()); !errors.Is(err, errUnconfirmed) || !strings.Contains(b.entries(t, disk), "secret-db-v1") {
		t.Errorf("offline: %v, kept %s", err, b.entries(t, disk))
	}
	b.here, b.older = true, true
	if err := b.gather(t.Context()); !errors.Is(err, errUnconfirmed) || !strings.Contains(b.entries(t, disk), "secret-db-v1") {
		t.Errorf("before the master has given the newest plan: %v, kept %s", err, b.entries(t, disk))
	}
	b.older = false
	if err := b.gather(t.Context()); err != nil || b.entries(t, disk) != "" {
		t.Errorf("online: %v, kept %s", err, b.entries(t, disk))
	}
	<-b.changed // of the last plan
	b.Wake()
	if len(b.changed) != 0 {
		t.Error("it looks after what is whole")
	}
}

// The damage is reported once. Until a master is reachable, the instance waits with that reason.
func TestDamagedCopyIsFetchedAgain(t *testing.T) {
	t.Parallel()
	disk := filepath.Join(t.TempDir(), "sealed")
	b := &board{master: &fakeMaster{version: "v1", content: map[string]string{"db": "hunter2"}}, here: true}
	b.boot(t, disk)
	i := withSecret("db", "v1")
	if _, err := b.provided(i); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(disk, "secret-db-v1")
	sealed, err := os.ReadFile(path)
	if err != nil || bytes.Contains(sealed, []byte("hunter2")) {
		t.Fatalf("cached copy = %q, %v; want a file without the plaintext", sealed, err)
	}
	if err := os.WriteFile(path, sealed[:20], 0o600); err != nil {
		t.Fatal(err)
	}
	b.boot(t, disk)
	b.here = false
	for range 3 {
		if _, err := b.provided(i); err == nil || !strings.Contains(err.Error(), "provide secret db: this node's copy is damaged") || !strings.Contains(err.Error(), "no master is reachable") {
			t.Fatalf("error = %v, want it to name the damaged copy and the unreachable masters", err)
		}
	}
	if len(b.said) != 1 || !strings.HasPrefix(b.said[0], "FileDamaged this node's copy of secret db is damaged") {
		t.Errorf("said: %q", b.said)
	}
	b.here = true
	if got, err := b.provided(i); err != nil || got != "hunter2" {
		t.Fatalf("provided secret = %q, %v; want hunter2", got, err)
	}
	if repaired, err := os.ReadFile(path); err != nil || len(repaired) != len(sealed) {
		t.Errorf("size of the repaired copy = %d, %v; want %d", len(repaired), err, len(sealed))
	}
}

func TestCopyIsWrittenOnceTheDiskHasSpace(t *testing.T) {
	t.Parallel()
	disk := filepath.Join(t.TempDir(), "sealed")
	if err := os.WriteFile(disk, nil, 0o600); err != nil { // nothing can be put into it
		t.Fatal(err)
	}
	b := &board{master: &fakeMaster{version: "v1", content: map[string]string{"db": "hunter2"}}, here: true}
	b.boot(t, disk)
	i := withSecret("db", "v1")
	if err := b.Apply([]workload.Instance{i}, nil); err != nil {
		t.Fatal(err)
	}
	if got, err := b.provided(i); err != nil || got != "hunter2" {
		t.Errorf("it needs no copy to run: %q, %v", got, err)
	}
	if err := b.gather(t.Context()); err == nil {
		t.Error("it is said to be kept, and is not")
	}
	if err := os.Remove(disk); err != nil {
		t.Fatal(err)
	}
	if err := b.gather(t.Context()); err != nil || b.entries(t, disk) != "secret-db-v1" {
		t.Errorf("with room: %v, kept %s", err, b.entries(t, disk))
	}
}

func TestCopyStaysWhileAnOldContainerMountsIt(t *testing.T) {
	t.Parallel()
	disk := filepath.Join(t.TempDir(), "sealed")
	b := &board{master: &fakeMaster{version: "v1", content: map[string]string{"db": "old"}}, here: true}
	b.boot(t, disk)
	old, next := withSecret("db", "v1"), withSecret("db", "v2")
	if _, err := b.provided(old); err != nil {
		t.Fatal(err)
	}
	b.boxes = []workload.Instance{workload.Labelled(map[string]string{workload.LabelFiles: old.Spec.FilesLabel()})}
	b.master.version = "v2"
	if err := b.Apply([]workload.Instance{next}, nil); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"secret-db-v1 secret-db-v2", "secret-db-v2"} {
		b.Wake()
		if len(b.changed) != 1 {
			t.Error("nothing is looked after")
		}
		if err := b.gather(t.Context()); errors.Is(err, errOlder) != (b.boxes != nil) || b.entries(t, disk) != want {
			t.Errorf("%v, kept %s, want %s", err, b.entries(t, disk), want)
		}
		<-b.changed
		b.boxes = nil
	}
}

func TestSupersededFileDoesNotBlockOthers(t *testing.T) {
	t.Parallel()
	disk := filepath.Join(t.TempDir(), "sealed")
	b := &board{master: &fakeMaster{version: "v2", content: map[string]string{"db": "new"}}, here: true}
	b.boot(t, disk)
	if err := b.Apply([]workload.Instance{withSecret("db", "v1"), withSecret("db", "v2")}, nil); err != nil {
		t.Fatal(err)
	}
	if err := b.gather(t.Context()); err != nil || b.entries(t, disk) != "secret-db-v2" {
		t.Errorf("%v, kept %s", err, b.entries(t, disk))
	}
	if _, err := b.provided(withSecret("db", "v1")); !errors.Is(err, errSuperseded) {
		t.Errorf("error for the old version = %v, want errSuperseded", err)
	}
	kept := slices.Sorted(maps.Keys(b.reported))
	if len(kept) != 0 {
		t.Errorf("reported files = %v, want none", kept)
	}
}

// TestContainersListedOnlyForRemoval checks that a plan lets Podman sleep unless it leaves a copy unused.
func TestContainersListedOnlyForRemoval(t *testing.T) {
	t.Parallel()
	b := &board{master: &fakeMaster{version: "v1", content: map[string]string{"db": "hunter2"}}, here: true}
	b.boot(t, filepath.Join(t.TempDir(), "sealed"))
	lists := 0
	b.opts.Containers = func(context.Context) ([]workload.Instance, error) {
		lists++
		return nil, nil
	}
	db := []workload.Instance{withSecret("db", "v1")}
	for n, step := range []struct {
		plan  []workload.Instance
		lists int
	}{{nil, 0}, {db, 0}, {db, 0}, {nil, 1}, {nil, 1}} {
		if err := b.Apply(step.plan, nil); err != nil {
			t.Fatal(err)
		}
		if err := b.gather(t.Context()); err != nil || lists != step.lists {
			t.Errorf("plan %d: %d lists, want %d; error %v", n, lists, step.lists, err)
		}
	}
}

func TestReplacedVersionCanBeFetched(t *testing.T) {
	b := &board{here: true, master: &fakeMaster{version: "v2", content: map[string]string{"password": "new", "password@v1": "old"}}}
	b.boot(t, t.TempDir())
	if got, err := b.provided(withSecret("password", "v1")); got != "old" {
		t.Errorf("got %q, %v", got, err)
	}
}

type stalledMaster struct{}

func (stalledMaster) File(context.Context, string, workload.FileKind, string) (string, []byte, error) {
	return "", nil, context.DeadlineExceeded
}

func TestUnavailableMasterIsMarked(t *testing.T) {
	t.Parallel()
	b := &board{master: &fakeMaster{}, here: true}
	b.boot(t, filepath.Join(t.TempDir(), "sealed"))
	if _, err := b.provided(withSecret("db", "v1")); err == nil || errors.Is(err, runner.ErrNoMaster) {
		t.Errorf("missing secret: %v", err)
	}
	for _, m := range []Master{nil, stalledMaster{}} {
		b.opts.Master = func() Master { return m }
		if _, err := b.provided(withSecret("db", "v1")); !errors.Is(err, runner.ErrNoMaster) {
			t.Errorf("master %T: %v, want ErrNoMaster", m, err)
		}
	}
	if _, err := b.Login(t.Context(), "registry"); !errors.Is(err, runner.ErrNoMaster) {
		t.Errorf("credentials: %v, want ErrNoMaster", err)
	}
}
