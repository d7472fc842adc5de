package images

import (
	"archive/tar"
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"

	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/podman"
)

// exported is what a node has of an image.
type exported struct {
	files  [][]byte
	layers map[string][]byte
}

// newExport returns an image with an index, and its digest.
func newExport(t *testing.T) (*exported, string) {
	image, e := picture(t, "arm64"), &exported{layers: map[string][]byte{}}
	index := mutate.AppendManifests(empty.Index,
		mutate.IndexAddendum{Add: picture(t, "amd64"), Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: "linux", Architecture: "amd64"}}},
		mutate.IndexAddendum{Add: image, Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: "linux", Architecture: "arm64"}}})
	for _, read := range []func() ([]byte, error){index.RawManifest, image.RawManifest, image.RawConfigFile} {
		b, err := read()
		must(t, err)
		e.files = append(e.files, b)
	}
	layers, err := image.Layers()
	must(t, err)
	for _, l := range layers {
		r, err := l.Uncompressed()
		must(t, err)
		b, err := io.ReadAll(r)
		must(t, err)
		e.layers[strings.TrimPrefix(sumOf(b), "sha256:")+".tar"] = b
	}
	return e, sumOf(e.files[0])
}

func (e *exported) write(_ context.Context, _ string, _ podman.Platform, w io.Writer) error {
	list, _ := json.Marshal(e.files)
	_, err := w.Write(list)
	archive := tar.NewWriter(w)
	for name, b := range e.layers {
		err = errors.Join(err, archive.WriteHeader(&tar.Header{Name: name, Size: int64(len(b))}))
		_, _ = archive.Write(b) // Close reports the error
	}
	return errors.Join(err, archive.Close())
}

func TestFailedPullFallsBackToVerifiedCopyFromNode(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*rig, *exported)
		stops  bool
		want   string // part of the error
	}{
		"unreachable registry": {stops: true},
		"failed pull":          {},
		"copy of a copy": {change: func(r *rig, e *exported) {
			m, config, err := verified(e.files, sumOf(e.files[0]), r.opts.Platform)
			must(t, err)
			root, _ := json.Marshal(m)
			e.files = [][]byte{root, config}
		}},
		"another image": {want: "lacks manifest", change: func(_ *rig, e *exported) { other, _ := newExport(t); *e = *other }},
		"changed configuration": {want: "parse image configuration", change: func(_ *rig, e *exported) {
			e.files[2] = append(e.files[2], ' ')
		}},
		"changed layer": {want: "does not match its digest", change: func(_ *rig, e *exported) {
			for _, b := range e.layers {
				b[0]++
			}
		}},
		"missing layers": {want: "did not send layer", change: func(_ *rig, e *exported) { e.layers = nil }},
		"signature policy": {want: "cannot be reached", change: func(r *rig, _ *exported) {
			must(t, os.WriteFile(filepath.Join(r.opts.Origin.Config, "policy.json"), []byte(`{"default":[{"type":"reject"}]}`), 0o600))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			host, origin, server := shop(t)
			if c.stops {
				server.Close()
			}
			r := newRig(t)
			e, digest := newExport(t)
			r.opts.Origin, r.opts.Export = origin, e.write
			if c.change != nil {
				c.change(r, e)
			}
			ref := host + "/app:1@" + digest
			if !c.stops {
				r.opts.Engine = withoutRegistry{r.engine, host}
			}
			_, err := r.Pull(t.Context(), ref, podman.PullOptions{}, nil)
			switch {
			case len(r.store.Digests()) > 0:
				t.Errorf("the store keeps %v", r.store.Digests())
			case c.want != "":
				if !errors.Is(err, podman.ErrNoRegistry) || !strings.Contains(err.Error(), c.want) || len(r.engine.all()) > 0 {
					t.Errorf("names %v, error %v, want %q", r.engine.all(), err, c.want)
				}
			case err != nil || !slices.Equal(r.engine.all(), []string{imageref.Local(ref)}) || len(r.engine.pulled) != 1:
				t.Errorf("names %v, pulls %v, error %v", r.engine.all(), r.engine.pulled, err)
			}
		})
	}
}

// withoutRegistry fails the pulls from one registry.
type withoutRegistry struct {
	*engine
	host string
}

func (e withoutRegistry) Pull(ctx context.Context, ref string, o podman.PullOptions, progress func(string)) (podman.Image, error) {
	if strings.HasPrefix(ref, e.host+"/") {
		return podman.Image{}, podman.ErrNoRegistry
	}
	return e.engine.Pull(ctx, ref, o, progress)
}

// Podman 6 also reads the distribution's defaults and the drop-ins for root.
func TestPodman6DefaultsAndDropInsAreRead(t *testing.T) {
	root := t.TempDir()
	for path, text := range map[string]string{
		"usr/share/containers/registries.conf":            "[aliases]\na='vendor.example/a'",
		"usr/share/containers/registries.conf.d/1.conf":   "[aliases]\nb='vendor.example/b'",
		"usr/share/containers/registries.conf.d/2.conf":   "[aliases]\nc='vendor.example/c'\nd='vendor.example/d'",
		"etc/containers/registries.rootful.conf.d/2.conf": "[aliases]\nc='own.example/c'",
		"usr/share/containers/policy.json":                `{"default":[{"type":"reject"}]}`,
	} {
		must(t, os.MkdirAll(filepath.Dir(filepath.Join(root, path)), 0o700))
		must(t, os.WriteFile(filepath.Join(root, path), []byte(text), 0o600))
	}
	origin := Origin{Config: filepath.Join(root, "etc/containers")}
	got, err := readRegistries(origin.Config)
	if a := got.Aliases; err != nil || len(a) != 3 || a["a"] != "vendor.example/a" || a["b"] != "vendor.example/b" || a["c"] != "own.example/c" {
		t.Errorf("got %v, %v", a, err)
	}
	if _, err := origin.unrestricted(imageref.Ref{Name: "a", Tag: "1", Digest: sumOf(nil)}); err == nil {
		t.Error("the distribution's policy is ignored")
	}
}
