package podman

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"go.podman.io/image/v5/manifest"
)

// Create creates a container without starting it and returns its ID. The image, networks and named volumes must already
// exist. Errors match ErrBadSpec (the message names the field), ErrConflict (the name is in use), ErrNoAddress,
// ErrImageNotFound, ErrNetworkNotFound, ErrNoSpace, ErrRejected or ErrDown.
func (e *Engine) Create(ctx context.Context, s Spec) (string, error) {
	op := "create container " + s.Name
	s.Mounts = withoutMissing(s.Mounts, "/etc/timezone", "/etc/localtime")
	var err error
	if s.Ports, err = e.published(ctx, s.Ports); err != nil {
		return "", fmt.Errorf("%s: %w", op, err)
	}
	generator, err := s.generator()
	if err != nil {
		return "", fmt.Errorf("%s: %w", op, err)
	}
	image, err := fetch(ctx, e, inspectImage(s.Image), decodeJSON[inspectedImage])
	if err != nil {
		return "", fmt.Errorf("%s: %w", op, err)
	}
	generator.UnsetEnv = s.podmanVariables(image.Config.Env)
	generator.Annotations = s.shutdownAnnotations(generator.Annotations, image.Config.StopSignal)
	if generator.HealthConfig, err = s.healthConfig(image.healthCheck()); err != nil {
		return "", fmt.Errorf("%s: %w", op, err)
	}
	if err := e.supports(ctx, s); err != nil {
		return "", fmt.Errorf("%s: %w", op, err)
	}
	if generator.HostAdd, err = e.hosts(ctx, s); err != nil {
		return "", fmt.Errorf("%s: %w", op, err)
	}
	if err := e.withoutLoopbackNames(ctx, s, generator); err != nil {
		return "", fmt.Errorf("%s: %w", op, err)
	}
	for _, m := range s.Mounts {
		if m.Type == MountVolume && m.Source != "" && m.Subpath != "" {
			if err := e.provideSubpath(ctx, s, m); err != nil {
				return "", fmt.Errorf("%s: subpath %s of volume %s: %w", op, m.Subpath, m.Source, err)
			}
		}
		if m.Type == MountBind && m.CreatePath {
			if err := provideDir(m.Source); err != nil {
				return "", fmt.Errorf("%s: cannot create bind mount source: %w; run on the node: mkdir -p %s",
					op, err, m.Source)
			}
		}
	}
	r := request{op: op, method: http.MethodPost, path: "/containers/create", body: generator}
	id, err := fetch(ctx, e, r, decodeID)
	if errors.Is(err, ErrConflict) && e.clearRemains(ctx, s.Name) {
		id, err = fetch(ctx, e, r, decodeID)
	}
	return id, err
}

// clearRemains removes orphaned storage that still reserves a container name, and reports whether it did. A power cut
// while Podman is creating or removing a container leaves such storage behind.
func (e *Engine) clearRemains(ctx context.Context, name string) bool {
	if _, err := e.Inspect(ctx, name); !errors.Is(err, ErrNotFound) {
		return false
	}
	return e.Remove(ctx, name, true, false) == nil
}

// withoutMissing drops bind mounts of the given files if they do not exist on this machine. A container works without
// time zone files, but a directory created in their place would break it.
func withoutMissing(mounts []Mount, files ...string) []Mount {
	return slices.DeleteFunc(slices.Clone(mounts), func(m Mount) bool {
		if m.Type != MountBind || !slices.Contains(files, m.Source) {
			return false
		}
		_, err := os.Stat(m.Source)
		return errors.Is(err, fs.ErrNotExist)
	})
}

// provideDir creates a world-readable directory, regardless of the umask, unless path already exists.
func provideDir(path string) error {
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.MkdirAll(path, 0o755); err != nil {
		return err
	}
	return os.Chmod(path, 0o755)
}

// supports rejects settings that an older Podman would silently ignore.
func (e *Engine) supports(ctx context.Context, s Spec) error {
	for _, m := range s.Mounts {
		if m.Subpath == "" {
			continue
		}
		version, err := e.Version(ctx)
		if err != nil {
			return err
		}
		if strings.HasPrefix(version, "4.") {
			return bad("Mounts", "%s: a volume subpath requires Podman 5, found %s", m.Target, version)
		}
	}
	return nil
}

// hostGateway is the placeholder for the host's address in ExtraHosts.
const hostGateway = "host-gateway"

// hosts returns ExtraHosts with host-gateway resolved. Podman 4.3 would write the placeholder literally into the
// container's /etc/hosts.
func (e *Engine) hosts(ctx context.Context, s Spec) ([]string, error) {
	lines := slices.Clone(s.ExtraHosts)
	gateway := ""
	for i, line := range lines {
		name, address, _ := strings.Cut(line, ":")
		if address != hostGateway {
			continue
		}
		if gateway == "" {
			var err error
			if gateway, err = e.gateway(ctx, s); err != nil {
				return nil, err
			}
		}
		lines[i] = name + ":" + gateway
	}
	return lines, nil
}

// gateway returns the address at which the container can reach the host.
func (e *Engine) gateway(ctx context.Context, s Spec) (string, error) {
	if s.NetworkMode != "" {
		return "127.0.0.1", nil
	}
	networks := s.Networks
	if len(networks) == 0 {
		networks = []NetworkUse{{Name: "podman"}} // Podman's default network
	}
	for _, use := range networks {
		n, err := e.network(ctx, use.Name)
		if err != nil {
			return "", err
		}
		for _, subnet := range n.Subnets {
			if subnet.Gateway != "" {
				return subnet.Gateway, nil
			}
		}
	}
	return "", bad("ExtraHosts", "cannot resolve %s: none of the container's networks has a gateway", hostGateway)
}

// Podman's health check defaults.
const (
	checkTimeout = 30 * time.Second
	checkRetries = 3
)

// healthConfig returns the health check with an interval of 0, which disables Podman's timer. It is always sent,
// because Podman would otherwise run the image's check on a timer.
func (s Spec) healthConfig(image *HealthCheck) (*manifest.Schema2HealthConfig, error) {
	var h HealthCheck
	if s.Health != nil {
		h = *s.Health
	}
	if len(h.Test) == 0 {
		h = h.over(image)
	}
	if len(h.Test) == 0 || h.Test[0] == "NONE" {
		return &manifest.Schema2HealthConfig{Test: []string{"NONE"}}, nil
	}
	if kind := h.Test[0]; len(h.Test) < 2 || kind != "CMD" && kind != "CMD-SHELL" {
		return nil, bad("Health.Test", "invalid test %q: must be NONE, or CMD or CMD-SHELL followed by a command",
			h.Test)
	}
	if h.Timeout <= 0 {
		h.Timeout = checkTimeout
	}
	if h.Retries <= 0 {
		h.Retries = checkRetries
	}
	return &manifest.Schema2HealthConfig{
		Test:        h.Test,
		Timeout:     h.Timeout,
		Retries:     h.Retries,
		StartPeriod: h.StartPeriod,
	}, nil
}

// over returns the image's check, overridden by the timeout, start period and retries set in h. If image is nil, it
// returns h.
func (h HealthCheck) over(image *HealthCheck) HealthCheck {
	if image == nil {
		return h
	}
	filled := *image
	if h.Timeout > 0 {
		filled.Timeout = h.Timeout
	}
	if h.StartPeriod > 0 {
		filled.StartPeriod = h.StartPeriod
	}
	if h.Retries > 0 {
		filled.Retries = h.Retries
	}
	return filled
}

// bad returns an ErrBadSpec error for the named field.
func bad(field, format string, args ...any) error {
	return fmt.Errorf("%w: %s: %s", ErrBadSpec, field, fmt.Sprintf(format, args...))
}

// generator converts s to a Podman create request, without the health check.
func (s Spec) generator() (*createRequest, error) {
	if s.Name == "" || s.Image == "" {
		return nil, bad("Name, Image", "both are required")
	}
	g := newCreateRequest(s.Image)
	g.RawImageName = s.Image
	g.Name = s.Name
	g.RestartPolicy = "no"
	g.Command = s.Command
	g.Entrypoint = s.Entrypoint
	g.Env = s.Env
	g.Labels = markOwn(s.Labels)
	g.Annotations = s.Annotations
	g.Hostname = s.Hostname
	g.User = s.User
	g.Groups = s.Groups
	g.WorkDir = s.WorkDir
	g.CreateWorkingDir = yes(s.WorkDir != "") // as Docker does
	g.Terminal = yes(s.TTY)
	g.Stdin = yes(s.Stdin)
	g.Init = yes(s.Init && !s.PIDHost) // Docker ignores it there, and Podman refuses it
	for _, fill := range []func(*createRequest) error{
		s.network, s.mounts, s.devices, s.security, s.resources, s.logging, s.stopping, s.likeDocker,
	} {
		if err := fill(g); err != nil {
			return nil, err
		}
	}
	return g, nil
}

// yes returns nil for false, so that the field is omitted. It defaults to false in every Podman version.
func yes(b bool) *bool {
	if !b {
		return nil
	}
	return &b
}
