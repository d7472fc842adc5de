package images

import (
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

func TestPullLimitIsAvoidedOrNamed(t *testing.T) {
	host, origin, server := shop(t)
	server.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, "/manifests/") {
			w.Header().Set("Retry-After", "3600")
			w.WriteHeader(http.StatusTooManyRequests)
		}
	})
	export, digest := newExport(t)
	ref := host + "/app:1@" + digest

	r := newRig(t)
	r.opts.Origin, r.opts.Export = origin, export.write
	_, err := r.Pull(t.Context(), ref, podman.PullOptions{}, nil)
	if err != nil || len(r.engine.pulled) != 1 || strings.HasPrefix(r.engine.pulled[0], host+"/") {
		t.Errorf("with a copy: pulls = %v, error = %v, want only a pull of the copy", r.engine.pulled, err)
	}

	r = newRig(t)
	r.opts.Origin = origin
	r.opts.Engine = withoutRegistry{engine: r.engine, host: host}
	r.opts.Export = func(context.Context, string, podman.Platform, io.Writer) error { return ErrNotFound }
	if _, err := r.Pull(t.Context(), ref, podman.PullOptions{}, nil); !errors.Is(err, podman.ErrPullLimit) {
		t.Errorf("without a copy: error = %v, want %v", err, podman.ErrPullLimit)
	}
}

func TestLostPushedImageAsksForAPush(t *testing.T) {
	r := newRig(t)
	lost := workload.Image{Ref: "registry.invalid/app:1", Digest: sumOf(nil)}
	r.opts.Engine = withoutRegistry{engine: r.engine, host: "registry.invalid"}
	r.opts.Resolve = func(context.Context, string) (workload.Image, bool, error) { return lost, true, nil }
	_, err := r.Pull(t.Context(), lost.Ref+"@"+lost.Digest, podman.PullOptions{}, nil)
	want := "piccolo image push " + lost.Ref
	if !errors.Is(err, podman.ErrImageNotFound) || !strings.HasSuffix(err.Error(), want) {
		t.Errorf("error = %v, want the hint %q", err, want)
	}
}

func TestMirrorsAndBlocksApplyFromEveryDropInDirectory(t *testing.T) {
	root := t.TempDir()
	for path, text := range map[string]string{
		"etc/containers/registries.conf":                  "location='a.example'\nblocked=true",
		"usr/share/containers/registries.conf.d/1.conf":   "location='a.example/private'\nblocked=true",
		"etc/containers/registries.rootful.conf.d/2.conf": "location='a.example'\nmirror=[{location='b.example'}]",
	} {
		must(t, os.MkdirAll(filepath.Dir(filepath.Join(root, path)), 0o700))
		must(t, os.WriteFile(filepath.Join(root, path), []byte("[[registry]]\n"+text), 0o600))
	}
	config := filepath.Join(root, "etc/containers")
	if got, err := podman.Sources(config, "a.example/app:1"); len(got) != 2 || got[0].Ref != "b.example/app:1" {
		t.Errorf("sources = %v, %v, want the mirror and then the registry", got, err)
	}
	if _, err := podman.Sources(config, "a.example/private/app:1"); !errors.Is(err, podman.ErrBlocked) {
		t.Errorf("error = %v, want %v", err, podman.ErrBlocked)
	}
}
