package packs

import (
	"archive/tar"
	"bytes"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/feature/volume/capture"
	"piccolo.io/piccolo/node/feature/volume/transfer/transfertest"
)

// runRecipe restores the newest backup with the standard tools, and returns the directory.
func (w *world) runRecipe() string {
	for _, tool := range []string{"age", "zstd", "setfattr"} {
		if _, err := exec.LookPath(tool); err != nil {
			w.t.Skip("run `scripts/deps recipe` to install", tool)
		}
	}
	dir := w.t.TempDir()
	for name, content := range w.objects {
		name = filepath.Join(dir, name)
		must(w.t, os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, content, 0o600))
	}
	must(w.t, os.WriteFile(dir+"/key", w.key.Encode(), 0o600), os.Mkdir(dir+"/restored", 0o700))
	shell := exec.CommandContext(w.t.Context(), "bash", "-c", Recipe)
	shell.Dir = dir + "/restored"
	shell.Env = append(os.Environ(),
		"key="+dir+"/key", "index="+dir+"/root/"+w.newest().index, "packs="+dir+"/root/packs/volumes/shop/data/data")
	if out, err := shell.CombinedOutput(); err != nil || len(out) > 0 {
		w.t.Fatalf("the recipe printed %q, %v", out, err)
	}
	return shell.Dir
}

// The archive is that of a node with Piccolo 1.0.
func TestRecipeRestoresWithoutPiccolo(t *testing.T) {
	t.Parallel()
	from := t.TempDir()
	transfertest.Fill(t, from)
	archive, err := exec.Command("tar", "-cC", from, "--format=posix", "--sparse", "--xattrs", "--xattrs-include=*", ".").Output()
	must(t, err)
	w := newWorld(t, 1)
	w.chunkSize, w.packSize = 256<<10, 500
	must(t, w.store(w.connect(nil), func([]capture.Stamp) io.Reader { return bytes.NewReader(archive) }))

	// The recipe keeps neither holes nor the times of directories.
	ignored := regexp.MustCompile(`(?m) holes=\w+|(" 4\d{4} \S+ \S+) \{.*?\}`)
	got := ignored.ReplaceAllString(transfertest.Describe(t, w.runRecipe()), "$1")
	if want := ignored.ReplaceAllString(transfertest.Describe(t, from), "$1"); got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
}

func TestRecipeAppliesChangesAndDeletions(t *testing.T) {
	t.Parallel()
	own := func(name, content string) tar.Header {
		return tar.Header{Name: name, Uname: content, Mode: 0o700, Uid: os.Getuid(), Gid: os.Getgid()}
	}
	w := newWorld(t, 1)
	must(t, w.store(w.connect(nil), entries(t,
		own("./", ""), own("./db", "old"), own("./journal", "hot"), own("./", ""), deleted("./journal"), own("./db", "new"),
	)))
	dir := w.runRecipe()
	db, _ := os.ReadFile(dir + "/db")
	if files, err := os.ReadDir(dir); string(db) != "new" || len(files) != 1 {
		t.Errorf("restored %v, %v with the content %q; want only the new db", files, err, db)
	}
}

func TestManualHasTheRecipe(t *testing.T) {
	page, err := os.ReadFile("../../../../../docs/reference/backup.md")
	if err != nil || !strings.Contains(string(page), Recipe) {
		t.Errorf("docs/reference/backup.md lacks the text of Recipe: %v", err)
	}
}
