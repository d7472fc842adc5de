package container

import (
	"bytes"
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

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
