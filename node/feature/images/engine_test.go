package images

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"github.com/google/go-containerregistry/pkg/v1/validate"

	"piccolo.io/piccolo/podman"
)

// engine is a Podman that really pulls from what is lent to it.
type engine struct {
	mu     sync.Mutex
	names  map[string]string // an image's id by its names
	images map[string]podman.Image
	remote map[string]podman.Image // what registries have
	used   map[string]bool         // ids that containers use
	pulled []string
	logins []map[string]podman.Login
	fail   error
	// damaged are ids of images that the disk has spoilt.
	damaged map[string]bool
	// blind: it lists no images.
	blind bool
}

func (e *engine) CheckImageWithProgress(ctx context.Context, ref string, _ func(string)) error {
	i, err := e.Image(ctx, ref)
	if err == nil && e.damaged[i.ID] {
		err = fmt.Errorf("check image %s: %w", ref, podman.ErrImageDamaged)
	}
	return err
}

func newEngine() *engine {
	return &engine{names: map[string]string{}, images: map[string]podman.Image{}, remote: map[string]podman.Image{}, used: map[string]bool{}, damaged: map[string]bool{}}
}

// full is a name as Podman keeps it.
func full(name string) string {
	if first, _, ok := strings.Cut(name, "/"); ok && strings.ContainsAny(first, ".:") || strings.HasPrefix(name, "localhost/") {
		return name
	}
	return "localhost/" + name
}

func (e *engine) Image(_ context.Context, ref string) (podman.Image, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, key := range []string{ref, full(ref), "docker.io/library/" + ref} {
		if id, ok := e.names[key]; ok {
			return e.images[id], nil
		}
	}
	if i, ok := e.images[ref]; ok {
		return i, nil
	}
	return podman.Image{}, fmt.Errorf("%s: %w", ref, podman.ErrImageNotFound)
}

func (e *engine) Images(context.Context) ([]podman.Image, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.blind {
		return nil, podman.ErrRejected
	}
	var out []podman.Image
	for id, i := range e.images {
		i.Names, i.Digests = nil, nil
		for name, of := range e.names {
			if of == id && strings.Contains(name, "@") {
				i.Digests = append(i.Digests, name)
			} else if of == id {
				i.Names = append(i.Names, name)
			}
		}
		out = append(out, i)
	}
	return out, nil
}

func (e *engine) Pull(ctx context.Context, ref string, o podman.PullOptions, _ func(string)) (podman.Image, error) {
	e.mu.Lock()
	fail, image, ok := e.fail, e.remote[ref], false
	e.pulled = append(e.pulled, ref)
	e.logins = append(e.logins, o.Logins)
	_, ok = e.remote[ref]
	e.mu.Unlock()
	switch {
	case fail != nil:
		return podman.Image{}, fail
	case strings.HasPrefix(ref, "127.0.0.1:"):
		r, err := name.NewTag(ref, name.Insecure)
		if err != nil {
			return image, err
		}
		got, err := remote.Image(r, remote.WithContext(ctx), remote.WithTransport(&http.Transport{DisableKeepAlives: true}), remote.WithPlatform(v1.Platform{OS: "linux", Architecture: "arm64"}))
		if err != nil {
			return image, err
		}
		if err := readAllLayers(got); err != nil {
			return image, err
		}
		config, err := got.ConfigFile()
		if err != nil {
			return image, err
		}
		id, err := got.ConfigName()
		if err != nil {
			return image, err
		}
		image = podman.Image{ID: id.Hex, OS: config.OS, Architecture: config.Architecture}
	case !ok:
		return image, fmt.Errorf("pull %s: %w", ref, podman.ErrNoRegistry)
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.images[image.ID] = image
	e.names[full(ref)] = image.ID
	return image, nil
}

func (e *engine) Tag(_ context.Context, ref, name string) error {
	i, err := e.Image(context.Background(), ref)
	e.mu.Lock()
	defer e.mu.Unlock()
	e.names[full(name)] = i.ID
	return err
}

func (e *engine) RemoveImage(_ context.Context, ref string) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	id, ok := e.names[full(ref)]
	if !ok {
		return nil
	}
	more := 0
	for _, of := range e.names {
		if of == id {
			more++
		}
	}
	if more == 1 && e.used[id] {
		return podman.ErrInUse
	}
	delete(e.names, full(ref))
	if more == 1 {
		delete(e.images, id)
		delete(e.damaged, id)
	}
	return nil
}

func (e *engine) all() (out []string) {
	for n := range e.names {
		out = append(out, n)
	}
	slices.Sort(out)
	return out
}

// readAllLayers downloads and verifies an image. The library validates only compressed layers.
func readAllLayers(image v1.Image) error {
	layers, err := image.Layers()
	if err != nil {
		return err
	}
	for _, l := range layers {
		if media, _ := l.MediaType(); media != types.DockerUncompressedLayer {
			return validate.Image(image)
		}
		r, err := l.Compressed()
		if err != nil {
			return err
		}
		if _, err = io.Copy(io.Discard, r); errors.Join(err, r.Close()) != nil {
			return err
		}
	}
	return nil
}
