package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cli/internal/imagecmd"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/feature/featuretest"
)

// imageFile returns an archive like that of `docker save app:1`.
func imageFile(t *testing.T) string {
	t.Helper()
	image, err := random.Image(300_000, 2)
	if err != nil {
		t.Fatal(err)
	}
	config, err := image.ConfigFile()
	if err != nil {
		t.Fatal(err)
	}
	config.OS, config.Architecture = "linux", "arm64"
	if image, err = mutate.ConfigFile(image, config); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "app.tar")
	if err := tarball.WriteToFile(file, name.MustParseReference("app:1"), image); err != nil {
		t.Fatal(err)
	}
	return file
}

// dockerWith starts a fake Docker Engine that exports file for each of images, and returns its address.
func dockerWith(t *testing.T, file string, images ...string) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "pcl") // socket paths are limited to 107 bytes
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	l, err := net.Listen("unix", filepath.Join(dir, "docker.sock"))
	if err != nil {
		t.Fatal(err)
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /images/broken:1/json", func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusInternalServerError)
		_, _ = w.Write([]byte(`{"message": "the disk is broken"}`))
	})
	for _, image := range images {
		mux.HandleFunc("GET /images/"+image+"/json", func(http.ResponseWriter, *http.Request) {})
		mux.HandleFunc("GET /images/"+image+"/get", func(w http.ResponseWriter, r *http.Request) { http.ServeFile(w, r, file) })
	}
	s := httptest.NewUnstartedServer(mux)
	_ = s.Listener.Close() // the default TCP listener
	s.Listener = l
	s.Start()
	t.Cleanup(s.Close)
	return "unix://" + l.Addr().String()
}

// An image has the same digest whether it is pushed from a file, stdin or an engine.
func TestPushGivesOneDigestForAllSources(t *testing.T) {
	c := featuretest.Start(t)
	_, socket, _ := c.Serve()
	file := imageFile(t)
	bin := t.TempDir()
	// The fake Podman has only app:1. The fake Docker also has docker.io/app:1.
	script := "#!/bin/sh\ncase \"$*\" in *' app:1') ;; *) echo no such image >&2; exit 1;; esac\n[ \"$1\" = save ] && exec cat '" + file + "'\nexit 0\n"
	if err := os.WriteFile(filepath.Join(bin, "podman"), []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	docker := dockerWith(t, file, "app:1", "docker.io/app:1")
	environment := Environment{Lookup: func(name string) (string, bool) { return docker, name == "DOCKER_HOST" }}
	piccolo := func(in string, args ...string) (code int, out, stderr string) {
		var o, e bytes.Buffer
		code = Run(t.Context(), append([]string{"piccolo", "--server", "unix://" + socket}, args...), Streams{In: strings.NewReader(in), Out: &o, Err: &e}, environment)
		return code, o.String(), e.String()
	}
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	digests := map[string]bool{}
	for _, x := range []struct {
		in   string
		args []string
		want string
	}{
		{"", []string{file}, "app:1"},
		{"", []string{file, "--name", "localhost/other:2"}, "other:2"},
		{string(text), []string{"-"}, "app:1"},
		{"", []string{"app:1"}, "app:1"},
		{"", []string{"--from", "docker", "app:1"}, "app:1"},
		{"", []string{"docker.io/app:1"}, "app:1"},
	} {
		code, out, stderr := piccolo(x.in, append([]string{"image", "push", "-o", "json"}, x.args...)...)
		var list []api.ImageStatus
		if err := json.Unmarshal([]byte(out), &list); code != 0 || err != nil || len(list) != 1 || list[0].Ref != x.want || len(list[0].HeldBy) != 1 {
			t.Fatalf("push %v: %d %s %s", x.args, code, out, stderr)
		}
		digests[list[0].Digest] = true
	}
	if len(digests) != 1 {
		t.Errorf("the same image has the digests %v", digests)
	}
	if code, out, _ := piccolo("", "image", "ls"); code != 0 || !strings.Contains(out, "other:2") || !strings.Contains(out, "linux/arm64") {
		t.Errorf("ls: %d %s", code, out)
	}
	for _, x := range []struct {
		args []string
		code int
		want string
	}{
		{[]string{"push", "nothing:1"}, 3, "image not found: no such file; not in this user's Podman storage; not in Docker at " + strings.TrimPrefix(docker, "unix://")},
		{[]string{"push", "-d", "/none/app.tar"}, 2, "open /none/app.tar: no such file or directory"},
		{[]string{"push", "--from", "docker", "broken:1"}, 3, ": the disk is broken"},
		{[]string{"push", "--from", "nowhere", "app:1"}, 2, "must be podman, docker or archive"},
		{[]string{"push", "--platform", "linux/amd64", file}, 2, "the image is for linux/arm64"},
		{[]string{"push", "--name", "x", file, file}, 2, "--name requires a single image"},
		{[]string{"push", "--name", "Not Valid", file}, 2, "invalid image name"},
		{[]string{"push"}, 2, "IMAGE… is missing"},
		{[]string{"rm", "nothing:1"}, 3, "not found in the cluster"},
	} {
		if code, _, stderr := piccolo("", append([]string{"image"}, x.args...)...); code != x.code || !strings.Contains(stderr, x.want) {
			t.Errorf("image %v: exit code %d, stderr %q; want %d, %q", x.args, code, stderr, x.code, x.want)
		}
	}
	if code, out, stderr := piccolo("", "image", "prune"); code != 0 || !strings.Contains(out, "app:1 (") {
		t.Errorf("prune: %d %s %s", code, out, stderr)
	}
}

// An interrupted push leaves no temporary files.
func TestInterruptedPushLeavesNoFiles(t *testing.T) {
	file, temporary := imageFile(t), t.TempDir()
	t.Setenv("TMPDIR", temporary)
	for arg, want := range map[string]string{file: "read archive " + file + ": interrupted", "-": "cannot read standard input: interrupted"} {
		ctx, cancel := context.WithCancel(t.Context())
		in := readerFunc(func([]byte) (int, error) {
			cancel()
			select { // block like an idle pipe
			case <-t.Context().Done():
			case <-time.After(terminalTimeout):
			}
			return 0, io.EOF
		})
		if arg == file {
			cancel()
		}
		var stderr bytes.Buffer
		code := Run(ctx, []string{"piccolo", "--server", "unix:///nowhere", "image", "push", arg}, Streams{In: in, Out: io.Discard, Err: &stderr}, Environment{})
		left, err := os.ReadDir(temporary)
		if code != 130 || !strings.Contains(stderr.String(), want) || err != nil || len(left) > 0 {
			t.Errorf("%s: exit code %d, %v left, %v: %s", arg, code, left, err, &stderr)
		}
	}
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(b []byte) (int, error) { return f(b) }

// The upload waits while the master verifies a complete blob, but gives up on one that makes no progress.
func TestUploadWaitsOnlyForVerification(t *testing.T) {
	blob := newBench(t).blob()
	for name, x := range map[string]struct {
		here int64         // bytes that the master has
		each time.Duration // the time between two clock readings
		want int           // attempts; the master completes the blob after 2*imagecmd.SendTries
	}{
		"whole": {blob.Size, time.Second, 2 * imagecmd.SendTries},
		"part":  {blob.Size - 1, time.Second, imagecmd.SendTries},
		"stuck": {blob.Size, imagecmd.VerifyTimeout, imagecmd.SendTries},
	} {
		t.Run(name, func(t *testing.T) {
			tries := 0
			mux := http.NewServeMux()
			mux.HandleFunc("GET /api/v1/blobs/{digest}/upload", func(w http.ResponseWriter, _ *http.Request) {
				_ = json.NewEncoder(w).Encode(api.BlobUpload{Digest: blob.Digest, Offset: x.here, Complete: tries == 2*imagecmd.SendTries})
			})
			b := newBench(t)
			mux.HandleFunc("PATCH /api/v1/blobs/{digest}", func(w http.ResponseWriter, _ *http.Request) {
				tries++
				b.daemon.refuse(w, api.Conflictf("the same blob is being received already"))
			})
			b.serveWith(mux)
			a, now := newApp(Streams{Out: io.Discard, Err: io.Discard}, Environment{}), time.Now()
			a.Now = func() time.Time { now = now.Add(x.each); return now }
			p := &imagecmd.Pusher{Session: a.Session, Conn: b.client(), Pause: time.Millisecond}
			_, err := p.SendBlob(t.Context(), blob, &kit.Progress{Session: a.Session, Writer: io.Discard})
			if tries != x.want || (err == nil) != (x.want > imagecmd.SendTries) {
				t.Errorf("after %d tries, want %d: %v", tries, x.want, err)
			}
		})
	}
}

func TestPushDoesNotAwaitLostMaster(t *testing.T) {
	b, mux := newBench(t), http.NewServeMux()
	mux.HandleFunc("GET /api/v1/status", func(w http.ResponseWriter, _ *http.Request) {
		st := b.daemon.statusResponse()
		st.Cluster.MasterNodes = []string{"board-1", "board-2"} // board-2 is lost
		_ = json.NewEncoder(w).Encode(st)
	})
	b.serveWith(mux)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	p := &imagecmd.Pusher{Session: b.app(&b.out).Session, Conn: b.client()}
	if p.AwaitCopy(ctx, &api.ImageStatus{HeldBy: []string{"board-1"}}); ctx.Err() != nil {
		t.Errorf("waited for the lost master: %s", b.err.String())
	}
}

func TestRepeatedPushExportsOnlyAChangedImage(t *testing.T) {
	c := featuretest.Start(t)
	_, socket, _ := c.Serve()
	dir := t.TempDir()
	script := "#!/bin/sh\ncd '" + dir + "'\ncase \"$*\" in save*) echo >>saves; cat image.tar;; *inspect*) cat id;; esac\n"
	c.Must(os.WriteFile(filepath.Join(dir, "podman"), []byte(script), 0o700))
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	build := func() {
		file := imageFile(t)
		image, err := tarball.ImageFromPath(file, nil)
		c.Must(err)
		id, err := image.ConfigName()
		c.Must(err)
		c.Must(os.WriteFile(filepath.Join(dir, "id"), []byte(id.String()+"\n"), 0o600))
		c.Must(os.Rename(file, filepath.Join(dir, "image.tar")))
	}
	push := func(wantSaves int, want string) {
		t.Helper()
		var out bytes.Buffer
		args := []string{"piccolo", "--server", "unix://" + socket, "image", "push", "--from", "podman", "app:1"}
		code := Run(t.Context(), args, Streams{Out: &out, Err: &out}, Environment{})
		saves, _ := os.ReadFile(filepath.Join(dir, "saves"))
		if code != 0 || len(saves) != wantSaves || !strings.HasPrefix(out.String(), want) {
			t.Fatalf("exit code %d after %d exports: %s; want %d exports and %q", code, len(saves), &out, wantSaves, want)
		}
	}
	build()
	push(1, "app:1 is in the cluster")
	push(1, "app:1 is already in the cluster")
	build()
	push(2, "app:1 is in the cluster")
}
