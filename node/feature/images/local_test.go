package images

import (
	"context"
	"errors"
	"io"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/podman"
)

// picture is an image for a platform.
func picture(t *testing.T, arch string) v1.Image {
	t.Helper()
	image, err := random.Image(5000, 3)
	must(t, err)
	config, err := image.ConfigFile()
	must(t, err)
	config.OS, config.Architecture = "linux", arch
	image, err = mutate.ConfigFile(image, config)
	must(t, err)
	return image
}

// spread puts all blobs of an image into a peer.
func spread(t *testing.T, p *peer, image v1.Image) (digest string) {
	t.Helper()
	if p.blobs == nil {
		p.blobs = map[string][]byte{}
	}
	raw, err := image.RawManifest()
	must(t, err)
	config, err := image.RawConfigFile()
	must(t, err)
	for _, b := range [][]byte{raw, config} {
		p.blobs[digestOf(b)] = b
	}
	layers, err := image.Layers()
	must(t, err)
	for _, l := range layers {
		r, err := l.Compressed()
		must(t, err)
		b, err := io.ReadAll(r)
		must(t, err)
		p.blobs[digestOf(b)] = b
	}
	return digestOf(raw)
}

type rig struct {
	*Local
	engine *engine
	peer   *peer
	store  *Store
	clock  *clock
	index  map[string]workload.Image
	down   error
	known  []string
}

func newRig(t *testing.T) *rig {
	r := &rig{engine: newEngine(), peer: &peer{name: "master"}, index: map[string]workload.Image{}, clock: &clock{now: time.Now()}}
	f, s := fetcher(t, 1<<20, r.peer)
	r.store = s
	r.Local = NewLocal(LocalOptions{
		Logger: s.opts.Logger,
		Engine: r.engine, Store: s, Fetcher: f, Platform: podman.Platform{OS: "linux", Architecture: "arm64"}, Now: func() time.Time { return r.clock.now },
		Resolve: func(_ context.Context, ref string) (workload.Image, bool, error) {
			i, ok := r.index[ref]
			return i, ok, r.down
		},
		Sharing:    func(string) NearFunc { return nil },
		Known:      func(context.Context) []string { return r.known },
		Registries: func(r imageref.Ref) []string { return []string{r.Host()} },
		Login: func(_ context.Context, host string) (string, string, error) {
			if host == "ghcr.io" {
				return "eve", "hunter2", nil
			}
			return "", "", nil
		},
	})
	return r
}

func TestPushedImageIsPulledByDigestOrName(t *testing.T) {
	r := newRig(t)
	image := picture(t, "arm64")
	digest := spread(t, r.peer, image)
	ref := "app:1@" + digest
	got, err := r.Pull(t.Context(), ref, podman.PullOptions{}, nil)
	must(t, err)
	id, _ := image.ConfigName()
	want := imageref.Local(ref)
	if got.ID != id.Hex || !slices.Equal(r.engine.all(), []string{want}) {
		t.Errorf("%+v under %v", got, r.engine.all())
	}
	asked := len(r.peer.asked)
	if _, err := r.Pull(t.Context(), ref, podman.PullOptions{Policy: podman.PullAlways}, nil); err != nil || len(r.peer.asked) != asked || len(r.engine.pulled) != 1 {
		t.Errorf("the same content is brought again: %v, %v", err, r.engine.pulled)
	}
	i, err := Describe(r.store, "app:1", digest)
	must(t, err)
	if !slices.Equal(i.Platforms, []string{"linux/arm64"}) || len(i.Blobs) != 5 || i.Blobs[0].Digest != digest {
		t.Errorf("image = %+v, want linux/arm64 with 5 blobs, starting with %s", i, digest)
	}
	r.index["app:1"] = i
	_, err = r.Pull(t.Context(), "app:1", podman.PullOptions{}, nil)
	must(t, err)
	if got := r.engine.all(); !slices.Equal(got, []string{"localhost/app:1", want, imageref.LocalMark("app:1")}) {
		t.Errorf("names %v", got)
	}
}

func TestOnlyTheNodesPlatformIsFetched(t *testing.T) {
	r := newRig(t)
	arm, amd := picture(t, "arm64"), picture(t, "amd64")
	spread(t, r.peer, arm)
	other := spread(t, r.peer, amd)
	index := mutate.AppendManifests(empty.Index,
		mutate.IndexAddendum{Add: arm, Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: "linux", Architecture: "arm64"}}},
		mutate.IndexAddendum{Add: amd, Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: "linux", Architecture: "amd64"}}})
	raw, err := index.RawManifest()
	must(t, err)
	r.peer.blobs[digestOf(raw)] = raw
	_, err = r.Pull(t.Context(), "app:1@"+digestOf(raw), podman.PullOptions{}, nil)
	must(t, err)
	if _, ok := r.store.Size(other); ok {
		t.Error("the other platform's was brought too")
	}
	for d, b := range r.peer.blobs {
		put(t, r.store, b)
		_ = d
	}
	i, err := Describe(r.store, "app:1", digestOf(raw))
	if err != nil || len(i.Blobs) != 11 || !slices.Equal(i.Platforms, []string{"linux/arm64", "linux/amd64"}) {
		t.Errorf("index = %+v, %v; want 11 blobs for linux/arm64 and linux/amd64", i, err)
	}
}

func TestImageForAnotherPlatformIsRefused(t *testing.T) {
	r := newRig(t)
	digest := spread(t, r.peer, picture(t, "amd64"))
	_, err := r.Pull(t.Context(), "app:1@"+digest, podman.PullOptions{}, nil)
	if !errors.Is(err, podman.ErrWrongPlatform) || !strings.Contains(err.Error(), "found linux/amd64, need linux/arm64") || len(r.engine.pulled) != 0 {
		t.Errorf("%v; pulled %v", err, r.engine.pulled)
	}
}

func TestNeverFetchesPushedImage(t *testing.T) {
	r := newRig(t)
	ref, o := "app:1@"+spread(t, r.peer, picture(t, "arm64")), podman.PullOptions{Policy: podman.PullNever}
	if _, err := r.Pull(t.Context(), ref, o, nil); !errors.Is(err, podman.ErrImageNotFound) {
		t.Fatalf("a check for the image returned %v, want ErrImageNotFound", err)
	}
	o.FromCluster = true
	_, err := r.Pull(t.Context(), ref, o, nil)
	must(t, err)
	r.engine.pulled = nil
	if _, err := r.Pull(t.Context(), "redis@sha256:"+strings.Repeat("1", 64), o, nil); err == nil || len(r.engine.pulled) > 0 {
		t.Errorf("an image of a registry: %v; pulled %v", err, r.engine.pulled)
	}
}

func TestPullFollowsItsPolicy(t *testing.T) {
	r := newRig(t)
	r.engine.remote["redis:7"] = podman.Image{ID: "1", OS: "linux", Architecture: "arm64"}
	if _, err := r.Pull(t.Context(), "redis:7", podman.PullOptions{Policy: podman.PullNever}, nil); !errors.Is(err, podman.ErrImageNotFound) || len(r.engine.pulled) > 0 {
		t.Errorf("never: %v, %v", err, r.engine.pulled)
	}
	for policy, want := range map[podman.PullPolicy]int{podman.PullMissing: 1, podman.PullNever: 1, podman.PullAlways: 2} {
		_, err := r.Pull(t.Context(), "redis:7", podman.PullOptions{}, nil)
		must(t, err)
		r.engine.pulled = r.engine.pulled[:1]
		if _, err := r.Pull(t.Context(), "redis:7", podman.PullOptions{Policy: policy}, nil); err != nil || len(r.engine.pulled) != want {
			t.Errorf("policy %s: error %v, pulled %v; want %d pulls", policy, err, r.engine.pulled, want)
		}
	}
}

// An image that the cluster lacks is pulled from the registry in its name, with that registry's credentials.
func TestOtherImagesComeFromTheirRegistry(t *testing.T) {
	r := newRig(t)
	d := digestOf([]byte("x"))
	r.engine.remote["ghcr.io/x/app:1"] = podman.Image{ID: "1", OS: "linux", Architecture: "arm64"}
	r.engine.remote["redis@"+d] = podman.Image{ID: "2", OS: "linux", Architecture: "arm64"}
	_, err := r.Pull(t.Context(), "ghcr.io/x/app:1", podman.PullOptions{}, nil)
	must(t, err)
	_, err = r.Pull(t.Context(), "redis:7@"+d, podman.PullOptions{}, nil)
	must(t, err)
	want := []map[string]podman.Login{{"ghcr.io": {Username: "eve", Password: "hunter2"}}, {}}
	if got := r.engine.logins; !reflect.DeepEqual(got, want) {
		t.Errorf("logins %v", got)
	}
	if _, err := r.Image(t.Context(), "redis:7@"+d); err != nil {
		t.Errorf("by its content: %v", err)
	}
	if slices.ContainsFunc(r.engine.all(), func(n string) bool { return strings.Contains(n, "@") }) {
		t.Errorf("a name that no list shows keeps it: %v", r.engine.all())
	}
	r.down = errBroken
	if _, err := r.Pull(t.Context(), "app:2", podman.PullOptions{}, nil); !errors.Is(err, podman.ErrNoRegistry) || !errors.Is(err, errBroken) {
		t.Errorf("neither is reached: %v", err)
	}
}

func TestDamagedLocalBlobIsFetchedAgain(t *testing.T) {
	r := newRig(t)
	digest := spread(t, r.peer, picture(t, "arm64"))
	for _, b := range r.peer.blobs {
		put(t, r.store, b)
	}
	raw := r.peer.blobs[digest]
	m, err := v1.ParseManifest(strings.NewReader(string(raw)))
	must(t, err)
	damage(t, r.store, m.Layers[0].Digest.String())
	if _, err := r.Pull(t.Context(), "app:1@"+digest, podman.PullOptions{}, nil); err == nil {
		t.Fatal("a damaged layer was taken")
	}
	_, err = r.Pull(t.Context(), "app:1@"+digest, podman.PullOptions{}, nil)
	must(t, err)
}

func TestUnpushedLocalImageContactsNoRegistry(t *testing.T) {
	r := newRig(t)
	_, err := r.Pull(t.Context(), "localhost/mine:1", podman.PullOptions{}, nil)
	if !errors.Is(err, podman.ErrImageNotFound) || !strings.Contains(err.Error(), "piccolo image push localhost/mine:1") || len(r.engine.pulled) > 0 {
		t.Errorf("error %v, pulled %q; want ErrImageNotFound with the advice to push, and no pull", err, r.engine.pulled)
	}
}

// A damaged image stays if Piccolo did not pull it, or if a container uses it.
func TestOnlyDamagedImagesArePulledAgain(t *testing.T) {
	r := newRig(t)
	image := picture(t, "arm64")
	ref := "app:1@" + spread(t, r.peer, image)
	r.engine.remote["redis:7"] = podman.Image{ID: "1", OS: "linux", Architecture: "arm64"}
	r.engine.images["2"] = podman.Image{ID: "2", OS: "linux", Architecture: "arm64"}
	r.engine.names["localhost/mine:1"] = "2"
	id, err := image.ConfigName()
	must(t, err)
	pull := func(ref string, suspect bool) (int, error) {
		before := len(r.engine.pulled)
		_, err := r.Pull(t.Context(), ref, podman.PullOptions{Suspect: suspect}, nil)
		return len(r.engine.pulled) - before, err
	}
	for _, x := range []struct{ ref, id string }{{ref, id.Hex}, {"redis:7", "1"}} {
		for step, want := range []int{1, 0, 1} { // it comes, is sound, is damaged
			r.engine.damaged[x.id] = step == 2
			if n, err := pull(x.ref, true); n != want || err != nil || r.engine.damaged[x.id] {
				t.Errorf("%s, step %d: pulled %d times, %v", x.ref, step, n, err)
			}
		}
	}
	// What is damaged beside it goes, too: they may share the layer.
	r.engine.damaged["1"], r.engine.damaged[id.Hex] = true, true
	if n, err := pull(ref, true); n != 1 || err != nil || len(r.engine.damaged) != 0 && r.engine.damaged["1"] {
		t.Errorf("two: %d, %v, damaged %v", n, err, r.engine.damaged)
	}
	other := "db:1@" + digestOf([]byte("other"))
	r.engine.images["4"], r.engine.names[imageref.Local(other)] = podman.Image{ID: "4"}, "4"
	r.known, r.engine.blind = []string{ref, other}, true
	r.engine.damaged["4"], r.engine.damaged[id.Hex] = true, true
	if n, err := pull(ref, true); n != 1 || err != nil || r.engine.damaged["4"] {
		t.Errorf("where Podman lists none: %d, %v, damaged %v", n, err, r.engine.damaged)
	}
	r.engine.blind = false
	r.engine.damaged["2"] = true
	if n, err := pull("mine:1", true); n != 0 || !errors.Is(err, podman.ErrImageDamaged) || !strings.Contains(err.Error(), "load it again") {
		t.Errorf("image loaded by the user: %d pulls, error %v; want none, and ErrImageDamaged with advice", n, err)
	}
	r.engine.damaged[id.Hex], r.engine.used[id.Hex] = true, true
	if n, err := pull(ref, true); n != 0 || !errors.Is(err, podman.ErrImageDamaged) || !errors.Is(err, podman.ErrInUse) {
		t.Errorf("in use: %d, %v", n, err)
	}
}

func TestPruneRemovesOnlyPiccolosUnusedImages(t *testing.T) {
	r := newRig(t)
	digest := spread(t, r.peer, picture(t, "arm64"))
	ref := "app:1@" + digest
	for name, id := range map[string]string{"redis:7": "1", "used:1": "2", "mine:1": "3"} {
		r.engine.remote[name] = podman.Image{ID: id, OS: "linux", Architecture: "arm64"}
	}
	r.engine.images["3"] = r.engine.remote["mine:1"]
	r.engine.names["localhost/mine:1"] = "3"
	for _, n := range []string{ref, "redis:7", "used:1"} {
		_, err := r.Pull(t.Context(), n, podman.PullOptions{}, nil)
		must(t, err)
	}
	_, err := r.Pull(t.Context(), "mine:1", podman.PullOptions{Policy: podman.PullAlways}, nil)
	must(t, err)
	r.engine.names["127.0.0.1:4711/abcdefghijklmnopqrstuvwxyz/image:lent"] = "1"
	r.engine.used["2"] = true
	before := len(r.engine.all())
	prune := func(refs ...string) time.Time {
		t.Helper()
		next, err := r.Prune(t.Context(), refs, time.Hour)
		must(t, err)
		return next
	}
	if next := prune(ref); !next.Equal(r.clock.now.Add(time.Hour)) || len(r.engine.all()) != before {
		t.Errorf("at once: %v, %s", r.engine.all(), next)
	}
	r.clock.pass(time.Hour)
	prune(ref)
	want := []string{"localhost/mine:1", imageref.Local(ref)}
	for n, name := range r.engine.all() {
		if strings.Contains(name, "used") {
			continue // a container has it
		}
		if !slices.Contains(want, name) {
			t.Errorf("name %d: %s stays", n, name)
		}
	}
	if _, ok := r.engine.images["2"]; !ok {
		t.Error("an image that a container uses is gone")
	}
	r.engine.used["2"] = false
	prune()
	r.clock.pass(2 * time.Hour)
	prune()
	if got := r.engine.all(); !slices.Equal(got, []string{"localhost/mine:1"}) {
		t.Errorf("at the end: %v", got)
	}
}
