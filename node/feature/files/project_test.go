package files

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"os"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
)

func archiveOf(t *testing.T, name string, size int) string {
	var out bytes.Buffer
	compressed := gzip.NewWriter(&out)
	w := tar.NewWriter(compressed)
	runtest.OK(t, w.WriteHeader(&tar.Header{Name: name, Mode: 0o4711, Size: int64(size)}))
	_, err := w.Write(make([]byte, size))
	runtest.OK(t, errors.Join(err, w.Close(), compressed.Close()))
	return out.String()
}

func TestSingleFileIsMountedWithoutItsDirectory(t *testing.T) {
	const name = "shop_map" + workload.UploadMark + "0123" + workload.SingleFileMark
	content := map[string]string{name: archiveOf(t, workload.SingleFileName, workload.MaxFileBytes+1)}
	b := &board{here: true, master: &fakeMaster{version: "v1", content: content}}
	b.boot(t, t.TempDir())
	b.opts.Directories = t.TempDir()
	i := withSecret(name, "v1")
	i.Spec.Secrets[0].Directory = true
	runtest.OK(t, b.Provide(t.Context(), i))
	path, err := b.Path(workload.KindSecret, i.Spec.Secrets[0])
	runtest.OK(t, err)
	if info, err := os.Stat(path); err != nil || info.Size() != workload.MaxFileBytes+1 {
		t.Errorf("the container would mount %v (%v), want the file", info, err)
	}
}

func TestDirectoryLastsAsLongAsItsContainer(t *testing.T) {
	b := &board{here: true, master: &fakeMaster{version: "v1", content: map[string]string{
		"conf": archiveOf(t, "bin/run", 1), "outside": archiveOf(t, "../run", 1), "large": archiveOf(t, "run", workload.MaxDirectoryBytes+1),
	}}}
	b.boot(t, t.TempDir())
	dir := t.TempDir()
	b.opts.Directories = dir
	using := func(name string) workload.Instance {
		i := withSecret(name, "v1")
		i.Spec.Secrets[0].Directory = true
		return i
	}
	for _, name := range []string{"outside", "large"} {
		if err := b.Provide(t.Context(), using(name)); err == nil || b.entries(t, dir) != "" {
			t.Errorf("%s: got %v and the files %q", name, err, b.entries(t, dir))
		}
	}
	b.boxes = []workload.Instance{using("conf")}
	runtest.OK(t, errors.Join(b.Provide(t.Context(), b.boxes[0]), b.Apply(nil, nil)))
	if err := b.gather(t.Context()); !errors.Is(err, errOlder) {
		t.Errorf("got %v while the container exists", err)
	}
	if info, err := os.Stat(dir + "/secret-conf-v1/bin/run"); err != nil || info.Mode() != 0o711 {
		t.Errorf("got %v, %v", info, err)
	}
	b.boxes = nil
	if err := b.gather(t.Context()); err != nil || b.entries(t, dir) != "" {
		t.Errorf("got %v and the files %q", err, b.entries(t, dir))
	}
}
