package images

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/podman"
)

// originTime is the timeout for resolving an image. It is short because the user is waiting.
const originTime = 5 * time.Second

// A registry that is busy for at most maxShortWait is asked again, for up to maxAttempts attempts in all. The pause
// grows by minPause with each attempt.
const (
	maxShortWait = 2 * time.Second
	maxAttempts  = 3
	minPause     = 100 * time.Millisecond
)

// Origin resolves image tags to digests at their registries.
type Origin struct {
	// Login returns the credentials for a registry, or empty strings if there are none.
	Login func(ctx context.Context, host string) (user, password string, err error)
	// Config is the directory that contains Podman's registries.conf and certs.d, normally /etc/containers.
	Config string
	// Proxy is as in http.Transport. Nil means no proxy.
	Proxy func(*http.Request) (*url.URL, error)
}

// Resolve returns the digest and platforms of a tagged image. It retries only if the registry asks for a short wait,
// and times out after five seconds. The error matches ErrNotFound if the registry has no such image. If the tag still
// points to r.Digest, the result has no platforms: Resolve skips the manifest download, which Docker Hub counts as a
// pull.
func (o Origin) Resolve(ctx context.Context, r imageref.Ref) (workload.Image, error) {
	out := workload.Image{Ref: r.Tagged(), Registry: r.Host(), Platforms: []string{}, Blobs: []workload.Blob{}}
	ctx, cancel := context.WithTimeout(ctx, originTime)
	defer cancel()
	if err := o.resolve(ctx, r, &out); err != nil {
		return out, fmt.Errorf("resolve image %s at registry %s: %w", r.Tagged(), out.Registry, err)
	}
	return out, nil
}

// places returns the sources of an image, in Podman's order. version is ":TAG" or "@DIGEST".
func (o Origin) places(r imageref.Ref, version string) ([]podman.Source, error) {
	conf, err := readRegistries(o.Config)
	if err != nil {
		return nil, err
	}
	full, err := conf.full(r)
	if err != nil {
		return nil, err
	}
	return podman.Sources(o.Config, strings.TrimSuffix(full, ":"+r.Tag)+version)
}

func (o Origin) resolve(ctx context.Context, r imageref.Ref, out *workload.Image) error {
	places, err := o.places(r, ":"+r.Tag)
	if err != nil {
		return err
	}
	var failed error
	for _, place := range places {
		each, cancel := context.WithTimeout(ctx, originTime/time.Duration(len(places)))
		err := o.askWithRetries(each, place, r.Digest, out)
		cancel()
		if err == nil {
			return nil
		}
		if len(places) > 1 {
			err = fmt.Errorf("%s: %w", place.Ref, err)
		}
		if failed != nil {
			err = fmt.Errorf("%w; %w", failed, err)
		}
		failed = err
	}
	return failed
}

// access returns what a request to one registry or mirror needs. It uses only that host's own credentials, regardless
// of redirections in registries.conf.
func (o Origin) access(ctx context.Context, place podman.Source) (name.Reference, authn.Authenticator, guarded, error) {
	options := []name.Option{name.StrictValidation}
	if place.Insecure {
		options = append(options, name.Insecure)
	}
	ref, err := parseReference(place.Ref, options)
	if err != nil {
		return nil, nil, guarded{}, err
	}
	host := ref.Context().RegistryStr()
	user, password, err := o.Login(ctx, strings.Replace(host, "index.docker.io", "docker.io", 1))
	if err != nil {
		return nil, nil, guarded{}, fmt.Errorf("read registry credentials: %w", err)
	}
	auth := authn.Anonymous
	if user != "" {
		auth = &authn.Basic{Username: user, Password: password}
	}
	direct, err := o.transport(host, place.Insecure)
	link := guarded{
		Transport:  direct,
		registry:   &url.URL{Host: host},
		insecure:   place.Insecure,
		retryAfter: new(atomic.Int64),
	}
	return ref, auth, link, err
}

// askWithRetries is like ask, but outlasts a short rate limit. GHCR has one of about a millisecond, which it does not
// state in a valid Retry-After header, so a 429 without a delay counts as short too.
func (o Origin) askWithRetries(ctx context.Context, place podman.Source, known string, out *workload.Image) error {
	for attempt := 1; ; attempt++ {
		err := o.ask(ctx, place, known, out)
		pause := time.Duration(attempt) * minPause
		retry, hasDelay := errors.AsType[*RetryError](err)
		if hasDelay {
			pause = max(pause, retry.After)
		}
		busy := hasDelay || errors.Is(err, errRateLimit)
		if !busy || pause > maxShortWait || attempt == maxAttempts || !wake.Sleep(ctx, pause) {
			return err
		}
	}
}

// ask queries one registry or mirror.
func (o Origin) ask(ctx context.Context, place podman.Source, known string, out *workload.Image) error {
	ref, auth, link, err := o.access(ctx, place)
	if err != nil {
		return err
	}
	defer link.CloseIdleConnections()
	registry, err := remote.NewPuller(
		remote.WithAuth(auth),
		remote.WithTransport(link),
		remote.WithRetryPredicate(func(error) bool { return false }),
	)
	if err != nil {
		return err
	}
	if known != "" {
		// Fall back to GET on failure: a HEAD response has no error message, and some registries do not support HEAD.
		var head *v1.Descriptor
		if head, err = registry.Head(ctx, ref); err == nil && head.Digest.String() == known {
			out.Digest = known
			out.Platforms = []string{}
			return nil
		}
	}
	var got *remote.Descriptor
	if err == nil || link.retryAfter.Load() == 0 {
		got, err = registry.Get(ctx, ref)
	}
	if after := time.Duration(link.retryAfter.Load()); err != nil && after > 0 {
		return &RetryError{Err: registryError(err), After: after}
	} else if err != nil {
		return registryError(err)
	}
	out.Digest = got.Digest.String()
	out.Platforms = []string{}
	return platformsOf(got, out)
}

// parseReference also accepts a repository name of one character, which is valid but which the library refuses.
func parseReference(text string, options []name.Option) (name.Reference, error) {
	host, rest, _ := strings.Cut(text, "/")
	if repository, tag, ok := strings.Cut(rest, ":"); ok && len(repository) == 1 {
		registry, err := name.NewRegistry(host, options...)
		return registry.Repo(repository).Tag(tag), err
	}
	return name.ParseReference(text, options...)
}

// RetryError is the error of a registry that has sent a Retry-After header.
type RetryError struct {
	Err error
	// After is the requested delay, at most a day.
	After time.Duration
}

func (e *RetryError) Error() string { return e.Err.Error() }
func (e *RetryError) Unwrap() error { return e.Err }

// RetryDelay returns the delay in a Retry-After header, or 0 if it has none.
func RetryDelay(header string) time.Duration {
	delay, err := time.ParseDuration(header + "s")
	if date, dateErr := http.ParseTime(header); err != nil && dateErr == nil {
		delay = time.Until(date)
	}
	return min(max(delay, 0), 24*time.Hour)
}

var errRateLimit = errors.New("rate limit exceeded")

// registryError shortens a registry's error response.
func registryError(err error) error {
	response, ok := errors.AsType[*transport.Error](err)
	if !ok {
		return err
	}
	text := http.StatusText(response.StatusCode)
	if len(response.Errors) > 0 && response.Errors[0].Message != "" {
		text = fmt.Sprintf("%.200s", response.Errors[0].Message)
	}
	switch response.StatusCode {
	case http.StatusNotFound:
		return fmt.Errorf("%w: %s", ErrNotFound, text)
	case http.StatusUnauthorized, http.StatusForbidden:
		return fmt.Errorf("access denied: %s", text)
	case http.StatusTooManyRequests:
		return fmt.Errorf("%w: %s", errRateLimit, text)
	}
	return fmt.Errorf("registry returned status %d: %s", response.StatusCode, text)
}

func platformsOf(got *remote.Descriptor, out *workload.Image) error {
	m, err := readManifest(got.Manifest)
	if err != nil {
		return err
	}
	out.Builds = map[string][]string{}
	for _, c := range m.children() {
		if c.Platform != nil {
			out.Builds[c.Platform.Architecture] = append(out.Builds[c.Platform.Architecture], c.Digest.String())
		}
	}
	all, err := m.platforms(func(string) ([]byte, error) {
		image, err := got.Image()
		if err != nil {
			return nil, err
		}
		return image.RawConfigFile()
	})
	for _, p := range all {
		if p.Architecture != "" {
			platform := &v1.Platform{OS: p.OS, Architecture: p.Architecture, Variant: p.Variant}
			out.Platforms = append(out.Platforms, platform.String())
		}
	}
	return err
}

// guarded blocks requests without TLS unless registries.conf allows them. Otherwise the library would send passwords in
// plaintext to private addresses.
type guarded struct {
	*http.Transport
	// registry has only the registry's host and port.
	registry *url.URL
	insecure bool
	// retryAfter receives the delay that the last response asked for.
	retryAfter *atomic.Int64
}

// RoundTrip implements http.RoundTripper.
func (g guarded) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Scheme != "https" && !g.insecure {
		return nil, errNoTLS
	}
	response, err := g.Transport.RoundTrip(g.withoutAlias(r))
	if err != nil {
		return nil, err
	}
	if r.URL.Host == g.registry.Host {
		g.aliasRealm(response.Header)
	}
	g.retryAfter.Store(int64(RetryDelay(response.Header.Get("Retry-After"))))
	for r.Response != nil { // a redirect
		r = r.Response.Request
	}
	// The library reads tokens and errors into memory without a limit.
	if response.StatusCode >= http.StatusMultipleChoices || path.Base(path.Dir(r.URL.Path)) != "blobs" {
		response.Body = http.MaxBytesReader(nil, response.Body, workload.MaxManifest)
	}
	return response, nil
}

var errNoTLS = errors.New("registries.conf does not allow connecting without TLS")

// transport returns a transport that trusts the same CAs for host as the local Podman.
func (o Origin) transport(host string, insecure bool) (*http.Transport, error) {
	t := &http.Transport{Proxy: o.Proxy, TLSHandshakeTimeout: originTime, ForceAttemptHTTP2: true}
	config := &tls.Config{MinVersion: tls.VersionTLS12, InsecureSkipVerify: insecure}
	for _, dir := range []string{filepath.Join(o.Config, "certs.d"), "/etc/docker/certs.d"} {
		files, err := filepath.Glob(filepath.Join(dir, host, "*.crt"))
		if err != nil {
			return nil, err
		}
		for _, f := range files {
			pem, err := os.ReadFile(f)
			if err != nil {
				return nil, fmt.Errorf("read registry certificate: %w", err)
			}
			if config.RootCAs == nil {
				if config.RootCAs, err = x509.SystemCertPool(); err != nil {
					config.RootCAs = x509.NewCertPool()
				}
			}
			config.RootCAs.AppendCertsFromPEM(pem)
		}
	}
	t.TLSClientConfig = config
	return t, nil
}
