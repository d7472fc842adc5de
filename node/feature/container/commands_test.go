package container

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
	"testing/synctest"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/workload"
)

// restartingMaster sends only half of its archive, unless the request is a repetition.
type restartingMaster struct {
	op.Doer
	archive []byte
}

func (m restartingMaster) Stream(_ context.Context, _, path string, _, out any) error {
	w := out.(io.Writer)
	if strings.Contains(path, "again=true") {
		_, err := w.Write(m.archive)
		return err
	}
	_, _ = w.Write(m.archive[:len(m.archive)/2])
	return api.Interruptedf("lost the connection")
}

func TestInterruptedDownloadStartsOverInTheSamePlace(t *testing.T) {
	source := t.TempDir()
	content := bytes.Repeat([]byte("line\n"), 5000)
	if err := os.WriteFile(filepath.Join(source, "log"), content, 0o600); err != nil {
		t.Fatal(err)
	}
	var archive bytes.Buffer
	if err := (tree{top: "/", open: os.OpenRoot}).pack(&archive, source); err != nil {
		t.Fatal(err)
	}
	for destination, want := range map[string]string{"new": "new", ".": "logs"} {
		dir := t.TempDir()
		arg := arguments{First: "shop/web:/logs", Second: filepath.Join(dir, destination)}
		if _, err := copyFiles(t.Context(), restartingMaster{archive: archive.Bytes()}, arg); err != nil {
			t.Fatalf("copy to %s: %v", destination, err)
		}
		entries, _ := os.ReadDir(filepath.Join(dir, want))
		got, _ := os.ReadFile(filepath.Join(dir, want, "log"))
		if len(entries) != 1 || !bytes.Equal(got, content) {
			t.Errorf("%s has %v with %d bytes, want only log with %d", want, entries, len(got), len(content))
		}
	}
}

// restartingNode unpacks each upload to a path, but loses the connection afterwards unless the request is a repetition.
type restartingNode struct {
	op.Doer
	to string
}

func (n restartingNode) Stream(_ context.Context, _, path string, in, _ any) error {
	archive, err := io.ReadAll(in.(io.Reader))
	if err != nil {
		return err
	}
	err = tree{top: "/", open: os.OpenRoot, uid: -1, gid: -1}.unpack(bytes.NewReader(archive), n.to, "")
	if err != nil || strings.Contains(path, "again=true") {
		return err
	}
	return api.Interruptedf("lost the connection")
}

func TestInterruptedUploadStartsOverOnlyInTheSamePlace(t *testing.T) {
	source := t.TempDir()
	if err := os.CopyFS(source, fstest.MapFS{"site/page": {Data: []byte("text")}}); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		from, to, want string
		err            error
	}{
		{from: "/site/page", to: "/new", want: "/new"},
		{from: "/site/page", to: "", want: "/page"},
		{from: "/site", to: "/", want: "/site/page"},
		{from: "/site/.", to: "/new", want: "/new/page"},
		{from: "/site", to: "/new", want: "/new/page", err: op.ErrInterrupted},
	} {
		synctest.Test(t, func(t *testing.T) {
			dir := t.TempDir()
			arg := arguments{First: source + c.from, Second: "shop/web:" + dir + c.to}
			if _, err := copyFiles(t.Context(), restartingNode{to: dir + c.to}, arg); !errors.Is(err, c.err) {
				t.Errorf("copy of %s to %q returned %v, want %v", c.from, c.to, err, c.err)
			}
			entries, _ := os.ReadDir(filepath.Dir(dir + c.want))
			if got, _ := os.ReadFile(dir + c.want); string(got) != "text" || len(entries) != 1 {
				t.Errorf("copy of %s to %q left %v with %q, want only %s", c.from, c.to, entries, got, c.want)
			}
		})
	}
}

func TestRepeatedDownloadWaitsForItsOwnInstance(t *testing.T) {
	instances := []workload.InstanceStatus{
		{Service: "web", Slot: "1", State: workload.StateLost},
		{Service: "web", Slot: "2", State: workload.StateRunning},
	}
	for slot, want := range map[string]bool{"": true, "1": true, "2": false} {
		if got := (Target{Service: "web", Slot: slot}).isAway(instances); got != want {
			t.Errorf("slot %q: away = %t, want %t", slot, got, want)
		}
	}
}
