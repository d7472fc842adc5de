package images

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"
	"golang.org/x/sync/semaphore"

	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology/lean"
)

// upstreamStall is how long a registry may send nothing.
const upstreamStall = 30 * time.Second

// NearFunc is like Guide.Near, for a layer of a registry's image.
type NearFunc func(ctx context.Context, digest string, not []string) ([]Neighbour, error)

// share loads a registry's image through the store, so that a site downloads each layer once. r must have a digest.
//
// Each node gets the manifests from the registry with its own credentials. They are never stored: other nodes take a
// manifest in a master's store for a pushed image, and would expect all of its layers there.
func (l *Local) share(
	ctx context.Context, r imageref.Ref, o podman.PullOptions, near NearFunc, progress func(string),
) (podman.Image, error) {
	u, err := l.opts.Origin.upstream(ctx, r)
	if err != nil {
		return podman.Image{}, err
	}
	defer u.close()
	u.near = near
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	slots := semaphore.NewWeighted(maxFetches) // a slow registry must not delay other images
	g := &registry{
		store:    l.opts.Store,
		root:     r.Digest,
		manifest: u.manifest,
		fetch: func(ctx context.Context, digest string) error {
			err := l.opts.Fetcher.fetchFrom(ctx, digest, func(string) []Source { return []Source{u} }, slots, progress)
			if err != nil && ctx.Err() == nil {
				fail(err) // Podman would retry until the pull counts as stalled
			}
			l.opts.Store.markShared(digest)
			return err
		},
	}
	ref := r.Tagged() + "@" + r.Digest
	image, err := l.load(ctx, ref, imageref.Local(ref), g, o, progress)
	if err != nil {
		err = cmp.Or(context.Cause(ctx), err)
	}
	if errors.Is(err, podman.ErrNoSpace) || errors.Is(err, ErrFull) {
		l.opts.Store.DropShared() // the image may fit without the cache
	}
	return image, err
}

// upstream is one image at a registry or mirror. It implements Guide.
type upstream struct {
	repository name.Repository
	transport  http.RoundTripper
	root       *remote.Descriptor
	near       NearFunc
	close      func()
}

// restrictive matches the requirements in policy.json that refuse some images.
var restrictive = lean.Regexp(`"(reject|signedBy|sigstoreSigned|signedBaseLayer)"`)

// unrestricted returns the sources of an image with a digest, or an error if Podman must pull it from there itself.
func (o Origin) unrestricted(r imageref.Ref) ([]podman.Source, error) {
	// Podman selects a policy by the registry's name, which it does not see when it pulls from this process.
	for _, path := range []string{podman.ConfigFile(o.Config, "policy.json"), "/root/.config/containers/policy.json"} {
		if policy, _ := os.ReadFile(path); restrictive.MatchString(string(policy)) {
			return nil, errors.New("policy.json restricts images")
		}
	}
	return o.places(r, "@"+r.Digest)
}

// probe returns nil if any of the sources responds and is not at its pull limit, and otherwise the last one's error.
func (o Origin) probe(ctx context.Context, places []podman.Source) (err error) {
	for _, place := range places {
		if err = o.probeSource(ctx, place); err == nil {
			break
		}
	}
	return err
}

// probeSource does not download the manifest, which Docker Hub would count as a pull.
func (o Origin) probeSource(ctx context.Context, place podman.Source) error {
	ctx, cancel := context.WithTimeout(ctx, originTime)
	defer cancel()
	ref, auth, link, err := o.access(ctx, place)
	if err != nil {
		return err
	}
	defer link.CloseIdleConnections()
	if _, err := transport.Ping(ctx, ref.Context().Registry, link); err != nil {
		return registryError(err)
	}
	_, err = remote.Head(ref, remote.WithContext(ctx), remote.WithAuth(auth), remote.WithTransport(link))
	if err = registryError(err); errors.Is(err, errRateLimit) {
		return err
	}
	return nil // Podman reports any other refusal at once
}

// upstream connects to the first of an image's sources that has it.
func (o Origin) upstream(ctx context.Context, r imageref.Ref) (*upstream, error) {
	places, failed := o.unrestricted(r)
	for _, place := range places {
		u, err := o.connect(ctx, place)
		if err == nil {
			return u, nil
		}
		failed = errors.Join(failed, err)
	}
	return nil, cmp.Or(failed, ErrNotFound)
}

func (o Origin) connect(ctx context.Context, place podman.Source) (*upstream, error) {
	ctx, cancel := context.WithTimeout(ctx, originTime)
	defer cancel()
	ref, auth, link, err := o.access(ctx, place)
	if err != nil {
		return nil, err
	}
	link.ForceAttemptHTTP2 = false // canceling a stalled request must close its connection
	u := &upstream{repository: ref.Context(), close: link.CloseIdleConnections}
	scopes := []string{ref.Scope(transport.PullScope)}
	u.transport, err = transport.NewWithContext(ctx, u.repository.Registry, auth, link, scopes)
	if err == nil {
		u.root, err = u.get(ctx, ref.Identifier())
	}
	if err != nil {
		u.close()
		return nil, registryError(err)
	}
	return u, nil
}

// get downloads a manifest and verifies its digest.
func (u *upstream) get(ctx context.Context, digest string) (*remote.Descriptor, error) {
	ctx, cancel := context.WithTimeout(ctx, upstreamStall)
	defer cancel()
	return remote.Get(u.repository.Digest(digest), remote.WithContext(ctx), remote.WithTransport(u.transport))
}

func (u *upstream) manifest(ctx context.Context, digest string) ([]byte, error) {
	if digest == u.root.Digest.String() {
		return u.root.Manifest, nil
	}
	got, err := u.get(ctx, digest)
	if err != nil {
		return nil, registryError(err)
	}
	return got.Manifest, nil
}

func (u *upstream) Name() string      { return u.repository.RegistryStr() }
func (u *upstream) Unreachable() bool { return false }

func (u *upstream) Near(ctx context.Context, digest string, not []string) ([]Neighbour, error) {
	return u.near(ctx, digest, not)
}

// Blob implements Source. The library's own download cannot resume.
func (u *upstream) Blob(ctx context.Context, digest string, offset int64) (io.ReadCloser, int64, error) {
	url := fmt.Sprintf("%s://%s/v2/%s/blobs/%s", u.repository.Scheme(), u.Name(), u.repository.RepositoryStr(), digest)
	request, err := http.NewRequest(http.MethodGet, url, nil)
	if err != nil {
		return nil, 0, err
	}
	if offset > 0 {
		request.Header.Set("Range", fmt.Sprintf("bytes=%d-", offset))
	}
	ctx, cancel := context.WithCancel(ctx)
	stall := time.AfterFunc(upstreamStall, cancel)
	response, err := (&http.Client{Transport: u.transport}).Do(request.WithContext(ctx))
	stall.Stop()
	if err != nil {
		cancel()
		return nil, 0, cmp.Or(errors.Unwrap(err), err) // without the URL, which may be signed
	}
	body := stallReader{body: response.Body, stall: stall, cancel: cancel}
	status := response.StatusCode
	wholeBlob := offset == 0 && status == http.StatusOK
	restOfBlob := offset > 0 && status == http.StatusPartialContent
	switch {
	case status == http.StatusRequestedRangeNotSatisfiable:
		err = ErrOffset
	case response.ContentLength >= 0 && (wholeBlob || restOfBlob):
		return body, offset + response.ContentLength, nil
	default: // not retried: Podman takes over, and reports what is wrong
		err = fmt.Errorf("%w: status %d", ErrNotFound, status)
	}
	return nil, 0, errors.Join(err, body.Close())
}

// stallReader cancels a download when a read blocks for upstreamStall.
type stallReader struct {
	body   io.ReadCloser
	stall  *time.Timer
	cancel context.CancelFunc
}

func (r stallReader) Read(p []byte) (int, error) {
	r.stall.Reset(upstreamStall)
	defer r.stall.Stop()
	return r.body.Read(p)
}

func (r stallReader) Close() error {
	defer r.cancel()
	return r.body.Close()
}
