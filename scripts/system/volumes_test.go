//go:build lab

package system

import (
	"os"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/feature/volume/transfer/transfertest"
	"piccolo.io/piccolo/scripts/lab"
)

const notesApp = `
name: notes
services:
  web:
    image: localhost/notes:1
    volumes: [data:/data, /srv/notes/files:/files]
    deploy: {update_config: {monitor: 1ms}}
volumes:
  data:
`

const (
	notesData  = "/var/lib/containers/storage/volumes/piccolo-notes-data/_data"
	notesFiles = "/srv/notes/files"
)

// TestVolumes moves, exports, imports and removes a named volume and a bind mount, from within the daemon's sandbox.
// It uses Podman 4, which resets the owner of a new volume by default.
func TestVolumes(t *testing.T) {
	t.Parallel()
	f := &fleet{cluster: &cluster{Lab: lab.Up(t, 2, lab.Options{Base: "bookworm"}), t: t}}
	f.enrol(1)
	c, one, two := f.cluster, f.Board(1), f.Board(2)
	one.Exec("mkdir", "-p", "/srv/notes")
	one.WriteFile("/root/notes.yaml", notesApp)
	one.Exec("podman", "tag", "localhost/web:1", "localhost/notes:1")
	c.piccolo(one, ok(), "deploy -f /root/notes.yaml")
	want := map[string]string{}
	for _, dir := range []string{notesData, notesFiles} {
		transfertest.Fill(t, onBoard(one, dir))
		one.Exec("sh", "-c", "chown 1234:5678 "+dir+" && chmod 2750 "+dir)
		want[dir] = transfertest.Describe(t, onBoard(one, dir))
	}
	same := func(b *lab.Board, dir string) {
		t.Helper()
		if got := transfertest.Describe(t, onBoard(b, dir)); got != want[dir] {
			t.Errorf("%s on %s:\n%s\nwant:\n%s", dir, b.Name, got, want[dir])
		}
	}
	c.shows(one, "volume ls", `notes +data +board1 +piccolo-notes-data +notes-web\S+ +(9[789]\d\.\d KiB|10\d\d\.\d KiB|1\.0 MiB)`, `notes +files +board1 +/srv/notes/files`)

	running := one.Exec("podman", "ps", "--format={{.ID}} {{.StartedAt}}")
	c.piccolo(one, fails(4, "board2 cannot get the image of notes/web", "piccolo image push"), "volume move notes/data board2")
	if now := one.Exec("podman", "ps", "--format={{.ID}} {{.StartedAt}}"); now != running {
		t.Errorf("a refused move changed the container from %q to %q", running, now)
	}
	c.piccolo(one, ok(), "image push localhost/notes:1")
	c.piccolo(one, ok("copying notes/files to board2", "Moved notes/data, notes/files to board2"), "volume move notes/data board2")
	c.shows(one, "app show notes", `web.* board2 +Healthy`)
	c.shows(one, "volume ls", `data +board1 .* old copy`, `files +board1 .* old copy`, `data +board2 +\S+ +notes-web`)
	for dir := range want {
		same(one, dir)
		same(two, dir)
	}

	c.piccolo(one, ok("Saved as"), "volume export notes/data /root/data.tar.zst")
	c.piccolo(one, fails(4, "is in use", "app stop notes"), "volume import notes/data /root/data.tar.zst")
	c.piccolo(one, ok(), "app stop notes")
	c.expect(one, fails(2, "truncated"), "sh", "-c", "piccolo volume export notes/data - | head -c 500000 | piccolo volume import notes/data -")
	same(two, notesData)
	two.Exec("rm", "-r", notesData+"/sub")
	c.piccolo(one, ok("previous contents are kept"), "volume import notes/data /root/data.tar.zst")
	same(two, notesData)
	c.piccolo(one, ok(`Replaced .*_data.piccolo-old-.* on board2`), "volume show notes/data")

	c.piccolo(one, fails(4, "belong to a service"), "volume rm notes/data --yes")
	c.piccolo(one, ok(), "volume rm notes/data --old --yes")
	c.piccolo(one, ok(), "volume rm notes/files --old --yes")
	if list := one.Exec("piccolo", "volume", "ls"); strings.Contains(list, one.Name) {
		t.Errorf("a deleted copy is still listed:\n%s", list)
	}
	for dir := range want {
		same(two, dir)
		if _, err := os.Stat(onBoard(one, dir)); !os.IsNotExist(err) {
			t.Errorf("the old copy of %s: %v", dir, err)
		}
	}
	c.piccolo(one, ok(), "app rm notes --yes")
	c.shows(one, "volume ls", `notes +data +board2 +piccolo-notes-data +- .*no app defines it`, `- +- +board2 +/srv/notes/files`)
	c.Eventually(ready, "the container is gone and the volume can be removed", func() error {
		_, err := one.TryExec(t.Context(), "piccolo", "volume", "rm", "piccolo-notes-data", "--yes")
		return err
	})
	c.piccolo(one, ok(), "volume rm /srv/notes/files --yes")
	c.shows(one, "volume ls -o json", `^\[\]`)
	c.expect(two, ok(`^$`), "find", "/srv/notes", "-mindepth", "1")
}
