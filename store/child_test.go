package store_test

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
)

// A child is this test program, started again, running one of the functions of
// runChild on a directory. It prints lines; its exit code is 0 unless it crashed.
const (
	childEnv = "PICCOLO_TEST_CHILD"
	dirEnv   = "PICCOLO_TEST_DIR"
)

func childCommand(t testing.TB, name, dir string) *exec.Cmd {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute) // only one that hangs takes so long
	t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, os.Args[0])
	cmd.Env = append(os.Environ(), childEnv+"="+name, dirEnv+"="+dir)
	return cmd
}

func runChild(name string) int {
	dir := os.Getenv(dirEnv)
	switch name {
	case "member":
		return runClusterChild(dir)
	case "history":
		return runHistory(dir)
	case "dump":
		return runDump(dir)
	case "restore":
		return runRestore(dir)
	case "replace":
		return runReplace(dir)
	case "untidy":
		return runUntidy(dir)
	case "shelve":
		return runShelve(dir)
	case "full":
		return runFull(dir)
	case "small":
		return runSmall(dir)
	case "starve":
		return runStarve(dir)
	}
	return 0
}

// verdict is err in words that a parent can look for.
func verdict(err error) string {
	for name, sentinel := range map[string]error{
		"ErrDamaged": store.ErrDamaged, "ErrInUse": store.ErrInUse, "ErrDiskFull": store.ErrDiskFull, "ErrAccess": store.ErrAccess,
	} {
		if errors.Is(err, sentinel) {
			return name + " " + err.Error()
		}
	}
	return fmt.Sprint("other ", err)
}

// runMember runs a member in dir/etcd, calls fn once it serves, and stops it,
// unless it has ended by itself.
func runMember(dir string, fn func(*store.Member)) error {
	return runMemberAt(dir, dir, fn)
}

// runMemberAt is runMember with the key file in another directory.
func runMemberAt(keyDir, dir string, fn func(*store.Member)) error {
	keys := filepath.Join(keyDir, "store.key")
	if err := store.CreateKeyFile(keys); err != nil && !errors.Is(err, store.ErrExists) {
		return err
	}
	sealer, err := store.LoadKeyFile(keys)
	if err != nil {
		return err
	}
	m, err := store.New(store.Options{
		Name: "n-child", Dir: filepath.Join(dir, "etcd"), PeerListen: storetest.FreeAddr(), Sealer: sealer,
		Logger:    slog.New(slog.NewTextHandler(os.Stdout, nil)),
		Heartbeat: 10 * time.Millisecond, StartTimeout: time.Minute, StopTimeout: time.Second,
	})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- m.Run(ctx) }()
	select {
	case <-m.Ready():
		fn(m)
	case err := <-ended:
		return err
	case <-time.After(2 * time.Minute):
		return errors.New("neither ready nor ended")
	}
	select {
	case err := <-ended:
		return err
	case <-time.After(100 * time.Millisecond): // it may be about to say why
	}
	cancel()
	return <-ended
}

// dumped is what a child has shown.
func dumped(out []byte) map[string]int {
	found := map[string]int{}
	lines := bufio.NewScanner(bytes.NewReader(out))
	for lines.Scan() {
		var key string
		var count int
		if n, _ := fmt.Sscanf(lines.Text(), "record %s %d", &key, &count); n == 2 && key != "new" {
			found[key] = count
		}
	}
	return found
}
