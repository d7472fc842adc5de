package appcmd

import (
	"cmp"
	"context"
	"maps"
	"os/exec"
	"path"
	"runtime"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/imagecmd"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// build builds the images of an app and pushes them to the cluster.
func (a *Commands) build(ctx context.Context, conn *client.HTTP, app workload.App, builds []compose.Build) error {
	if len(builds) == 0 {
		return nil
	}
	program, err := builder()
	if err != nil {
		return err
	}
	nodes, err := conn.Nodes(ctx)
	if err != nil {
		return err
	}
	var archs []string
	for _, n := range nodes.Value {
		archs = append(archs, n.Platform.Arch)
	}
	for i, b := range builds { // validate all builds first, because each may be slow
		builds[i].Platform = cmp.Or(b.Platform, DefaultPlatform(app.Service(b.Service).Placement, nodes.Value))
		if err := FitsNodes(builds[i], archs); err != nil {
			return err
		}
	}
	for _, b := range builds {
		a.Notef("Building %s with %s …", display.Sanitize(b.Service), program)
		if program == "podman" {
			b = withCacheKeys(b)
		}
		args, env := buildArgs(program, b)
		c := exec.CommandContext(ctx, program, args...)
		c.Env = append(c.Environ(), env...)
		c.Stdout = a.Streams.Err
		c.Stderr = a.Streams.Err
		c.Stdin = strings.NewReader(b.Inline)
		buildErr := c.Run()
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if buildErr != nil {
			hint := "see the build output above; nothing was deployed"
			if b.Platform != "" && !strings.HasPrefix(b.Platform+"/", "linux/"+runtime.GOARCH+"/") {
				hint += "; for " + b.Platform + ", RUN instructions require qemu-user-static on this machine"
			}
			return api.Invalidf("cannot build the image of %s: %s build failed: %w", b.Service, program, buildErr).
				WithHint("%s", hint)
		}
		if err := a.pushFrom(ctx, conn, program, b.Image); err != nil {
			return err
		}
	}
	return nil
}

func builder() (string, error) {
	for _, program := range []string{"podman", "docker"} {
		if _, err := exec.LookPath(program); err == nil {
			return program, nil
		}
	}
	return "", api.Invalidf("cannot build the images in the Compose file: neither podman nor docker is installed").
		WithHint("deploy from a machine with Podman or Docker; " +
			"or build there, run `piccolo image push NAME`, and replace build: with image: NAME")
}

// DefaultPlatform returns the most common platform of the nodes that a service may run on. It returns "" if one of them
// has this machine's architecture, which needs no emulation.
func DefaultPlatform(p workload.Placement, nodes []topology.Node) (best string) {
	allowed := slices.DeleteFunc(slices.Clone(nodes), func(n topology.Node) bool {
		return n.Platform.Arch == "" || !placement.Permits(p, n)
	})
	if len(allowed) == 0 { // its node may join later
		allowed = nodes
	}
	count := map[string]int{}
	for _, n := range allowed {
		if n.Platform.Arch == runtime.GOARCH {
			return ""
		} else if n.Platform.Arch == "" {
			continue
		}
		platform := path.Join("linux", n.Platform.Arch, n.Platform.Variant)
		if count[platform]++; count[platform] > count[best] || count[platform] == count[best] && platform < best {
			best = platform
		}
	}
	return best
}

// FitsNodes returns an error if no node could run the image that b builds.
func FitsNodes(b compose.Build, archs []string) error {
	platform := cmp.Or(b.Platform, "linux/"+runtime.GOARCH)
	_, arch, _ := strings.Cut(platform, "/")
	arch, _, _ = strings.Cut(arch, "/")
	archs = slices.DeleteFunc(slices.Clone(archs), func(a string) bool { return a == "" }) // not reported yet
	if len(archs) == 0 || slices.Contains(archs, arch) {
		return nil
	}
	slices.Sort(archs)
	return api.Invalidf("the image of %s would be built for %s, but the nodes are linux/%s",
		b.Service, platform, strings.Join(slices.Compact(archs), ", linux/")).
		WithHint("remove the service's platform, or set it to linux/%s", archs[0])
}

// fitsEnvironment reports whether a build argument can be passed as an environment variable without affecting the
// builder itself.
func fitsEnvironment(name string) bool {
	return variable.MatchString(name) && !meaningful.MatchString(name)
}

var (
	variable   = lean.Regexp(`^[A-Za-z][A-Za-z0-9_]*$`)
	meaningful = lean.Regexp(`^(PATH|HOME|USER|LOGNAME|SHELL|PWD|TMP|TEMP|TMPDIR|` +
		`TERM|LANG|LANGUAGE|TZ|NO_COLOR|SOURCE_DATE_EPOCH|` +
		`GNUPGHOME|REGISTRY_AUTH_FILE|NOTIFY_SOCKET|(?i:[a-z]+_proxy)|` +
		`GO(DEBUG|GC|MAXPROCS|MEMLIMIT|TRACEBACK|COVERDIR)|` +
		`GIT_(ASKPASS|CONFIG.*|DIR|EXEC_PATH|INDEX_FILE|SSH.*|SSL.*|WORK_TREE)|STORAGE_(CONF|DRIVER|OPTS)|` +
		`(BUILDAH|BUILDKIT|BUILDX|CONTAINERS?|DBUS|DOCKER|LC|LD|LISTEN|NETAVARK|OTEL|PODMAN|SSH|SSL|XDG)_.*)$`)
)

// buildArgs returns the arguments and environment of a build. Podman needs --format docker to keep health checks.
// Values of build arguments go in env where possible, because all local users can read a command line.
func buildArgs(program string, b compose.Build) (args, env []string) {
	args = []string{"build", "--tag", b.Image}
	if program == "podman" {
		args = append(args, "--format", "docker")
	}
	add := func(flag, value string) {
		if value != "" {
			args = append(args, flag, value)
		}
	}
	if b.Inline != "" {
		add("--ignorefile", ownIgnoreFile(b.Dockerfile))
		b.Dockerfile = "-"
	}
	add("--file", b.Dockerfile)
	add("--platform", b.Platform)
	add("--target", b.Target)
	add("--network", b.Network)
	for _, name := range slices.Sorted(maps.Keys(b.Args)) {
		line := name + "=" + b.Args[name]
		if fitsEnvironment(name) {
			add("--build-arg", name)
			env = append(env, line)
		} else {
			add("--build-arg", line)
		}
	}
	for flag, values := range map[string]map[string]string{"--label": b.Labels, "--build-context": b.Contexts} {
		for _, name := range slices.Sorted(maps.Keys(values)) {
			add(flag, name+"="+values[name])
		}
	}
	for _, line := range b.ExtraHosts {
		add("--add-host", line)
	}
	if b.NoCache {
		args = append(args, "--no-cache")
	}
	if b.Pull {
		args = append(args, "--pull")
	}
	return append(args, b.Context), env
}

// engineWith returns the local engine that has image, or nil.
func (a *Commands) engineWith(ctx context.Context, image string) imagecmd.Engine {
	for _, e := range imagecmd.Engines(a.Session) {
		if e.Has(ctx, image) == nil {
			return e
		}
	}
	return nil
}

// pushBuilt pushes the app's images that were built locally or were pushed before.
func (a *Commands) pushBuilt(ctx context.Context, conn *client.HTTP, app workload.App) error {
	done := map[string]bool{}
	var images []string
	for _, s := range app.Services {
		if a.selection.Services == nil || slices.Contains(a.selection.Services, s.Name) {
			images = append(images, s.Spec.Images()...)
		}
	}
	for _, image := range images {
		if r, err := imageref.Parse(image); done[image] || err != nil || r.Digest != "" {
			continue
		}
		done[image] = true
		e := a.engineWith(ctx, image)
		if e == nil {
			continue
		}
		known, err := conn.Images(ctx, image)
		if err != nil {
			return err
		}
		if len(known) > 0 && known[0].Registry == "" || e.Built(ctx, image) {
			if err := a.pushFrom(ctx, conn, e.Name(), image); err != nil {
				return err
			}
		}
	}
	return nil
}

func (a *Commands) pushFrom(ctx context.Context, conn *client.HTTP, from, image string) error {
	p := &imagecmd.Pusher{Session: a.Session, Conn: conn, From: from, Pause: imagecmd.SendPause}
	_, err := p.Push(ctx, image)
	return err
}

// deployPushed deploys an app. If push is set, it also pushes local images that no registry could resolve, and then
// deploys again.
func (a *Commands) deployPushed(
	ctx context.Context,
	conn *client.HTTP,
	app workload.App,
	push bool,
) (api.Deployment, error) {
	if push {
		if err := a.pushBuilt(ctx, conn, app); err != nil {
			return api.Deployment{}, err
		}
	}
	d, err := a.submit(ctx, conn, app, false)
	if err != nil || !push {
		return d, err
	}
	sent := false
	for _, image := range d.Loose {
		if e := a.engineWith(ctx, image); e != nil {
			if err := a.pushFrom(ctx, conn, e.Name(), image); err != nil {
				return d, err
			}
			sent = true
		}
	}
	if !sent {
		return d, nil
	}
	return a.submit(ctx, conn, app, false)
}

// notFetched reports whether an instance's reason is a failed image pull.
func notFetched(code workload.ReasonCode) bool {
	return code == workload.ReasonPullNotFound ||
		code == workload.ReasonPullUnauthorized ||
		code == workload.ReasonPullNoRegistry
}

// CheckLocalOnly returns an error if i cannot pull its image because the image was built locally and is in no registry.
func (a *Commands) CheckLocalOnly(ctx context.Context, d api.Deployment, i workload.InstanceStatus) error {
	cannotStart := i.Revision == d.Revision && i.State == workload.StateBackOff && i.Container == ""
	if !cannotStart {
		return nil
	}
	r, err := imageref.Parse(i.Image)
	if err != nil || r.Digest != "" {
		return nil
	}
	unknown := slices.Contains(d.Loose, i.Image) || strings.HasPrefix(i.Image, "localhost/")
	if !unknown || !notFetched(i.Why().Code) || !a.builtHere(ctx, i.Image) {
		return nil
	}
	return localOnlyError(i.Image)
}
