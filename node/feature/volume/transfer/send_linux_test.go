package transfer

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"

	"piccolo.io/piccolo/node/feature/volume/transfer/transfertest"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload/tree"
)

// receiver stages the uploads of a source, as a node does.
type receiver struct {
	t     *testing.T
	place Place
	o     Options
	bytes int
}

func newReceiver(t *testing.T, name string) *receiver {
	return &receiver{t: t, place: Place{Path: filepath.Join(t.TempDir(), name)}}
}

func (r *receiver) staging() *Staged { return inProcess().Staging(r.place, "1", r.o) }

func (r *receiver) upload(archive io.Reader) error {
	var read bytes.Buffer
	err := r.staging().Extract(r.t.Context(), io.TeeReader(archive, &read))
	r.bytes += read.Len()
	r.o.Continue = true
	return err
}

func (r *receiver) commit() {
	r.t.Helper()
	_, err := r.staging().Commit(r.t.Context())
	must(r.t, err)
}

func TestSendUploadsOnlyChangesAfterTheStop(t *testing.T) {
	runtest.Slow(t)
	const large = 1 << 20
	dir, file := t.TempDir(), filepath.Join(t.TempDir(), "counter")
	transfertest.Fill(t, dir)
	must(t, os.WriteFile(dir+"/photo", make([]byte, large), 0o600), os.WriteFile(dir+"/gone", nil, 0o600))
	must(t, os.WriteFile(file, []byte("1"), 0o600))
	toDir, toFile := newReceiver(t, "data"), newReceiver(t, "state+counter")
	toFile.o.File = true
	sources := []Source{{Path: dir, Upload: toDir.upload}, {Path: file, Name: "state+counter", Upload: toFile.upload}}

	before := 0
	must(t, Send(t.Context(), sources, func() error {
		before = toDir.bytes
		return errors.Join(os.Remove(dir+"/gone"), os.WriteFile(dir+"/last", nil, 0o600), os.WriteFile(file, []byte("22"), 0o600))
	}))
	if after := toDir.bytes - before; before < large || after > large/10 {
		t.Errorf("%d bytes were staged before the stop and %d after it, want the photo before", before, after)
	}
	toDir.commit()
	toFile.commit()
	if got, want := fmt.Sprint(transfertest.Describe(t, toDir.place.Path)), fmt.Sprint(transfertest.Describe(t, dir)); got != want {
		t.Errorf("copy:\n%s\nwant:\n%s", got, want)
	}
	if got, err := os.ReadFile(toFile.place.Path); string(got) != "22" {
		t.Errorf("single file = %q, %v; want 22", got, err)
	}
}

func TestSendDoesNotStopAfterARefusedUpload(t *testing.T) {
	runtest.Slow(t)
	refusal := errors.New("the disk is full")
	source := Source{Path: t.TempDir(), Upload: func(io.Reader) error { return refusal }}
	err := Send(t.Context(), []Source{source}, func() error { return errors.New("stopped") })
	if !errors.Is(err, refusal) {
		t.Errorf("error = %v, want the refusal", err)
	}
}

func TestDiscardedFilesCannotBeContinued(t *testing.T) {
	r := newReceiver(t, "data")
	must(t, r.upload(bytes.NewReader(packed(t, "a=1"))))
	r.staging().Discard(t.Context())
	if err := r.upload(bytes.NewReader(packed(t, "b=2"))); err == nil {
		t.Error("the changes were staged without the earlier files")
	}
}

func TestStagedFilesCountAsADelivery(t *testing.T) {
	r := newReceiver(t, "data")
	must(t, r.upload(bytes.NewReader(packed(t, "a=1"))))
	files := tree.Tree{".": {Sum: tree.Dir}, "a": {Sum: "1"}}
	var list bytes.Buffer
	r.o.Record = true
	r.o.Delivery = files.Digest()
	must(t, WriteDelivered(&list, files), r.upload(&list))
	r.commit()
	if got, known := readRecord(r.place.Path); !known || got.Current != files.Digest() || got.Digest != files.Digest() {
		t.Errorf("record = %+v, want delivery %s", got, files.Digest())
	}
}
