package imagecmd

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/cenkalti/backoff/v7"
	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/dockerhost"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/feature/images/archive"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/topology"
)

// ImageCommands returns the commands below `piccolo image`.
func (a *Commands) ImageCommands() []kit.Command {
	return []kit.Command{{
		Path:  "image",
		Usage: "manage images stored in the cluster, without a registry",
		Help: "Masters store pushed images, and nodes fetch them on demand. " +
			"All other images are pulled from their registry. " +
			"Store registry credentials as a secret: printf USER:PASSWORD | piccolo secret create " +
			imageref.RegistrySecret("ghcr.io"),
		Examples: []string{"piccolo image push app:1", "docker save app:1 | piccolo image push -", "piccolo image ls",
			"piccolo image prune"},
	}, {
		Path:  "image push",
		Args:  "IMAGE…",
		Usage: "push images to the cluster",
		Help: "IMAGE is a local Podman or Docker image, an archive from `podman save`, " +
			"`docker save` or a builder (docker-archive or oci-archive), or - for standard input. " +
			"Only missing layers are uploaded, and an interrupted push resumes. " +
			"If the nodes have different architectures, build a multi-platform oci-archive: " +
			"docker buildx build --platform linux/arm64,linux/amd64 -o type=oci,dest=app.tar .",
		Examples: []string{"piccolo image push app:1", "piccolo image push --from docker app:1 db:1",
			"piccolo image push app.tar --name app:1", "docker save app:1 | ssh board piccolo image push -"},
		Flags: []ucli.Flag{
			&ucli.StringFlag{
				Name: "from",
				Usage: "`SOURCE` of the images: podman, docker or archive (default: tries archive, podman, " +
					"then docker)",
			},
			&ucli.StringFlag{Name: "platform", Usage: "push only the `OS/ARCH` variant of a multi-platform image"},
			&ucli.StringFlag{Name: "name", Usage: "`NAME` of the image in the cluster (default: its current name)"},
			&ucli.BoolFlag{
				Name:    "detach",
				Aliases: []string{"d"},
				Usage:   "do not wait until a second master has the image",
			},
		},
		Run: a.pushImages,
	}, {
		Path:  "image ls",
		Usage: "list the images in the cluster",
		Help: "Older versions of a tag are listed as long as a retained app revision uses them. " +
			"If SIZE shows a registry, the image is not stored in the cluster: nodes pull it from there, " +
			"at the digest that the tag had when the app was deployed.",
		Examples: []string{"piccolo image ls", "piccolo image ls -o json"},
		Run: kit.ShowTable(a.Session, allImages, "No images found. Run `piccolo image push IMAGE` to push one.",
			[]string{"IMAGE", "DIGEST", "PLATFORMS", "SIZE", "PUSHED", "USED BY"}, imageRow),
	}, {
		Path:     "image rm",
		Args:     "IMAGE…",
		Usage:    "remove images that no retained app revision uses",
		Help:     "IMAGE is a name, or a digest as shown by `piccolo image ls`.",
		Examples: []string{"piccolo image rm app:1", "piccolo image rm 3f9c2a71d04e"},
		Run:      a.removeImages,
	}, {
		Path:  "image prune",
		Usage: "remove all images that no retained app revision uses",
		Help: "Unused images are otherwise removed after a week. The newest ten revisions of each app are retained. " +
			"Nodes delete their local copies within a day.",
		Run: kit.ShowPage(a.Session, kit.Live((*client.HTTP).PruneImages), func(w io.Writer, list []api.ImageStatus) {
			for _, i := range list {
				fmt.Fprintf(w, "%s (%s, %s)\n", display.Sanitize(i.Ref), shortDigest(i.Digest), imagePlace(i))
			}
			if len(list) == 0 {
				fmt.Fprintln(w, "No unused images found.")
			}
		}),
	}}
}

func allImages(c *ucli.Context, conn *client.HTTP, _ []string) ([]api.ImageStatus, error) {
	return conn.Images(c.Context, "")
}

func imageRow(i api.ImageStatus) []any {
	if !i.Newest {
		i.Ref += " (older)"
	}
	return []any{i.Ref, shortDigest(i.Digest), i.Platforms, imagePlace(i), i.PushedAt, i.UsedBy}
}

func (a *Commands) pushImages(c *ucli.Context, conn *client.HTTP, args []string) error {
	if c.String("name") != "" && len(args) > 1 {
		return api.Invalidf("--name requires a single image, but %d were given", len(args))
	}
	p := &Pusher{
		Session:  a.Session,
		Conn:     conn,
		From:     c.String("from"),
		platform: c.String("platform"),
		Name:     c.String("name"),
		Detach:   c.Bool("detach"),
		Pause:    SendPause,
	}
	out := []api.ImageStatus{}
	for _, arg := range args {
		list, err := p.Push(c.Context, arg)
		if err != nil {
			return err
		}
		out = append(out, list...)
	}
	return a.Print(out, func(w io.Writer) { p.page(w, out) })
}

func (a *Commands) removeImages(c *ucli.Context, conn *client.HTTP, args []string) error {
	list, err := conn.Images(c.Context, "")
	if err != nil {
		return err
	}
	for _, arg := range args {
		i, err := chooseImage(list, arg)
		if err == nil {
			err = conn.RemoveImage(c.Context, i.ID)
		}
		if err != nil {
			return err
		}
		a.Notef("Image %s (%s) removed.", display.Sanitize(i.Ref), shortDigest(i.Digest))
	}
	return a.Print(op.Outcome{Done: "removed"}, func(io.Writer) {})
}

// imagePlace returns the size of an image stored in the cluster, or the registry of any other image.
func imagePlace(i api.ImageStatus) string {
	if i.Registry != "" {
		return "at " + display.Sanitize(i.Registry)
	}
	if i.Missing {
		return "missing: push it again"
	}
	return display.Size(i.Size)
}

func shortDigest(d string) string {
	if imageref.ValidDigest(d) {
		return d[len("sha256:"):][:12]
	}
	return d
}

// chooseImage returns the only image that matches arg by name or digest.
func chooseImage(list []api.ImageStatus, arg string) (api.ImageStatus, error) {
	ref, err := imageref.Parse(arg)
	var found []api.ImageStatus
	for _, i := range list {
		byName := err == nil && i.Ref == ref.Tagged() && i.Newest && ref.Digest == ""
		byDigest := len(arg) >= 6 && strings.HasPrefix(i.Digest, "sha256:"+strings.TrimPrefix(arg, "sha256:"))
		byPinnedName := err == nil && ref.Digest != "" && i.Digest == ref.Digest
		if byName || byDigest || byPinnedName {
			found = append(found, i)
		}
	}
	switch len(found) {
	case 0:
		return api.ImageStatus{}, api.NotFoundf("image %q not found in the cluster", arg).
			WithHint("run `piccolo image ls` to list the images")
	case 1:
		return found[0], nil
	}
	return api.ImageStatus{}, api.Invalidf("%q matches more than one image", arg).
		WithHint("use a longer prefix of the digest shown by `piccolo image ls`")
}

const (
	// replicationTimeout is how long a push waits for a second master to replicate the image.
	replicationTimeout = 2 * time.Minute
	// SendTries limits consecutive upload attempts without progress. SendPause is the initial backoff.
	SendTries = 6
	SendPause = 200 * time.Millisecond
	// VerifyTimeout is how long a master may take to verify a fully uploaded blob. Rereading a large blob from an SD
	// card can be slow.
	VerifyTimeout = 5 * time.Minute
)

// Pusher uploads images and their blobs to the cluster.
type Pusher struct {
	Session        *kit.Session
	Conn           *client.HTTP
	From, platform string
	// Name, if set, replaces the image's own name.
	Name   string
	Detach bool
	// uploaded is set once a blob was sent. A restored cluster lists images whose blobs it lacks.
	uploaded bool
	// Pause is SendPause, or shorter in tests.
	Pause time.Duration
}

// Push uploads one image, or all images in an archive.
func (p *Pusher) Push(ctx context.Context, arg string) ([]api.ImageStatus, error) {
	engine, err := p.engineOf(ctx, arg)
	if err != nil {
		return nil, err
	}
	own := "" // an archive has its own names
	if engine != nil {
		own = arg
		if status, ok := p.pushAgain(ctx, engine, arg); ok {
			return []api.ImageStatus{status}, nil
		}
	}

	dir, err := os.MkdirTemp(cmp.Or(os.Getenv("TMPDIR"), "/var/tmp"), "piccolo-push-*") // /tmp may be a tmpfs
	if err != nil {
		return nil, fmt.Errorf("cannot push %s: %w", arg, err)
	}
	defer func() { _ = os.RemoveAll(dir) }() // best effort
	file, err := p.archive(ctx, engine, arg, dir)
	if err != nil {
		return nil, err
	}
	p.Session.Step("reading " + arg)
	bar := &kit.Progress{Session: p.Session, Writer: io.Discard}
	list, err := archive.Unpack(ctx, file, dir, p.platform, bar)
	bar.End()
	if err != nil {
		return nil, api.Invalidf("cannot push %s: %w", arg, err)
	}
	if p.Name != "" && len(list) > 1 {
		return nil, api.Invalidf("cannot push %s: --name requires a single image, but the archive contains %d",
			arg, len(list))
	}
	var out []api.ImageStatus
	for _, i := range list {
		names, err := p.names(i, own)
		if err != nil {
			return nil, api.Invalidf("cannot push %s: %w", arg, err)
		}
		for _, n := range names {
			status, err := p.Send(ctx, n, i)
			if err != nil {
				return nil, err
			}
			out = append(out, status)
		}
	}
	return out, nil
}

// names returns the names that an image gets in the cluster.
func (p *Pusher) names(i archive.Image, own string) ([]string, error) {
	names := i.Names
	switch {
	case p.Name != "":
		names = []string{p.Name}
	case own != "":
		names = []string{own}
	case len(names) == 0:
		return nil, errors.New("the image in the archive has no name: set one with --name")
	}
	var out []string
	for _, n := range names {
		r, err := imageref.Parse(n)
		if err != nil {
			return nil, err
		}
		if r.Tag == "" {
			return nil, fmt.Errorf("%s has no tag: set one with --name", n)
		}
		if !slices.Contains(out, r.Tagged()) {
			out = append(out, r.Tagged())
		}
	}
	return out, nil
}

// engineOf returns the local engine that has an image, or nil if arg names an archive.
func (p *Pusher) engineOf(ctx context.Context, arg string) (Engine, error) {
	engines := Engines(p.Session)
	info, statErr := os.Stat(arg)
	looksLikePath := arg == "-" || strings.IndexAny(arg, "/.") == 0
	isFile := statErr == nil && info.Mode().IsRegular()
	switch {
	case p.From == "archive", p.From == "" && (looksLikePath || isFile):
		return nil, nil
	case p.From != "":
		engines = slices.DeleteFunc(engines, func(e Engine) bool { return e.Name() != p.From })
		if len(engines) == 0 {
			return nil, api.Invalidf("invalid --from %q: must be podman, docker or archive", p.From)
		}
	}
	var looked []string
	for _, e := range engines {
		p.Session.Step("searching " + e.Name() + " for " + arg)
		if err := e.Has(ctx, arg); err != nil {
			looked = append(looked, err.Error())
			continue
		}
		return e, nil
	}
	if p.From == "" {
		looked = append([]string{"no such file"}, looked...)
	}
	return nil, api.NotFoundf("cannot push %s: image not found: %s", arg, strings.Join(looked, "; ")).
		WithHint("to push an image of another user or machine, run: podman save %s | piccolo image push -", arg)
}

// archive returns the path of an archive that contains the image. It saves that of an engine, or standard input for
// "-", to a file in dir.
func (p *Pusher) archive(ctx context.Context, engine Engine, arg, dir string) (string, error) {
	if engine != nil {
		file, err := SaveTo(dir, func(w io.Writer) error {
			bar := &kit.Progress{Session: p.Session, Writer: w}
			defer bar.End()
			return engine.Save(ctx, arg, bar)
		})
		if err != nil {
			return "", api.Invalidf("cannot push %s: %w", arg, err)
		}
		return file, nil
	}
	if arg != "-" {
		return arg, nil
	}
	if p.Session.IsTerminal(p.Session.Streams.In) {
		return "", api.Invalidf("refusing to read an archive from a terminal").
			WithHint("docker save app:1 | piccolo image push -")
	}
	return SaveTo(dir, func(w io.Writer) error {
		copied := make(chan error, 1)
		go func() { // a blocked read cannot be interrupted
			_, err := io.Copy(w, p.Session.Streams.In)
			copied <- err
		}()
		select {
		case err := <-copied:
			return err
		case <-ctx.Done():
			return fmt.Errorf("cannot read standard input: %w", ctx.Err())
		}
	})
}

// SaveTo creates a temporary file in dir, lets fill write it, and returns its path.
func SaveTo(dir string, fill func(io.Writer) error) (string, error) {
	f, err := os.CreateTemp(dir, "archive-*")
	if err != nil {
		return "", err
	}
	return f.Name(), errors.Join(fill(f), f.Close())
}

// Send uploads an image and registers it under name.
func (p *Pusher) Send(ctx context.Context, name string, i archive.Image) (status api.ImageStatus, err error) {
	sent := int64(0)
	for try := 1; ; try++ {
		n, err := p.SendBlobs(ctx, i)
		sent += n
		if err == nil {
			status, err = p.Conn.PutImage(ctx, name, i.Digest)
		}
		if err == nil {
			break
		}
		// Retry on conflict: after a failover, the new master may lack the blobs uploaded so far.
		if try == SendTries || kit.Classify(err).Kind != api.KindConflict {
			return status, fmt.Errorf("cannot push %s: %w", name, err)
		}
	}
	p.finish(ctx, name, &status, sent, i.Size())
	return status, nil
}

// finish reports how much of an image was uploaded, and waits for its second copy.
func (p *Pusher) finish(ctx context.Context, name string, status *api.ImageStatus, sent, all int64) {
	p.Session.Step(fmt.Sprintf("%s: uploaded %s of %s; the rest was already in the cluster",
		name, display.Size(sent), display.Size(all)))
	p.uploaded = p.uploaded || sent > 0
	if !p.Detach {
		p.AwaitCopy(ctx, status)
	}
}

// SendBlobs uploads the missing blobs of an image and returns the number of bytes sent.
func (p *Pusher) SendBlobs(ctx context.Context, i archive.Image) (sent int64, err error) {
	bar := &kit.Progress{Session: p.Session, Writer: io.Discard}
	defer bar.End()
	for _, b := range i.Blobs {
		n, err := p.SendBlob(ctx, b, bar)
		sent += n
		if err != nil {
			return sent, err
		}
	}
	return sent, nil
}

// SendBlob uploads the missing part of a blob, resuming after connection errors. It returns the number of bytes sent.
func (p *Pusher) SendBlob(ctx context.Context, b archive.Blob, bar *kit.Progress) (sent int64, err error) {
	f, err := os.Open(b.Path)
	if err != nil {
		return 0, err
	}
	defer func() { _ = f.Close() }() // read-only
	wait := &backoff.ExponentialBackOff{
		InitialInterval:     p.Pause,
		Multiplier:          2,
		RandomizationFactor: 0.2,
		MaxInterval:         25 * p.Pause,
	}
	last := int64(-1)
	idle := 0
	var moved time.Time // time of the last progress
	for {
		u, err := p.Conn.BlobUpload(ctx, b.Digest)
		if err == nil && u.Complete {
			return sent, nil
		}
		if err == nil {
			if u.Offset > last {
				last = u.Offset
				idle = 0
				moved = p.Session.Now()
			}
			if u.Offset == b.Size && p.Session.Now().Sub(moved) < VerifyTimeout {
				idle = 0
			}
			part := io.NewSectionReader(f, u.Offset, b.Size-u.Offset)
			u, err = p.Conn.WriteBlob(ctx, b.Digest, u.Offset, b.Size, io.TeeReader(part, bar))
			if err == nil && u.Complete {
				return sent + b.Size - max(last, 0), nil
			}
		}
		if idle++; err != nil && (ctx.Err() != nil || idle >= SendTries || !retryable(err)) {
			return sent, err
		}
		if !wake.Sleep(ctx, wait.NextBackOff()) {
			return sent, ctx.Err()
		}
	}
}

// retryable reports whether a request may be retried after err: the connection broke, or the server is still busy with
// the previous one.
func retryable(err error) bool {
	kind := kit.Classify(err).Kind
	return kind == api.KindUnavailable || kind == api.KindConflict || kind == api.KindTooMany
}

// AwaitCopy waits until two masters have the image, if the cluster has that many that are not lost.
func (p *Pusher) AwaitCopy(ctx context.Context, status *api.ImageStatus) {
	st, err := p.Conn.Status(ctx)
	want := 1
	if err == nil {
		nodes, _ := p.Conn.Nodes(ctx) // on error, assume that no master is lost
		want = min(2, len(slices.DeleteFunc(st.Value.Cluster.MasterNodes, func(name string) bool {
			return slices.ContainsFunc(nodes.Value, func(n topology.Node) bool { return n.Name == name && n.Lost() })
		})))
	}
	if len(status.HeldBy) >= want {
		return
	}
	p.Session.Step("waiting until a second master has the image")
	ctx, cancel := context.WithTimeout(ctx, replicationTimeout)
	defer cancel()
	wait := &backoff.ExponentialBackOff{
		InitialInterval: 100 * time.Millisecond,
		Multiplier:      1.5,
		MaxInterval:     2 * time.Second,
	}
	for len(status.HeldBy) < want {
		if !wake.Sleep(ctx, wait.NextBackOff()) {
			p.Session.Notef("Warning: only %s has %s so far. The other masters are still fetching it; "+
				"until they finish, losing that master loses the image.",
				strings.Join(status.HeldBy, ", "), display.Sanitize(status.Ref))
			return
		}
		if now, err := p.Conn.Image(ctx, status.ID, false); err == nil {
			status.HeldBy = now.HeldBy
		}
	}
}

func (p *Pusher) page(w io.Writer, list []api.ImageStatus) {
	for _, i := range list {
		word := "is in the cluster"
		if !i.Changed && !p.uploaded {
			word = "is already in the cluster"
		}
		fmt.Fprintf(w, "%s %s: %s, %s, for %s, on %s.\n",
			display.Sanitize(i.Ref), word, shortDigest(i.Digest), display.Size(i.Size),
			strings.Join(i.Platforms, ", "), strings.Join(i.HeldBy, ", "))
		if len(i.Unfit) > 0 {
			verb := "have"
			if len(i.Unfit) == 1 {
				verb = "has"
			}
			fmt.Fprintf(w, "It cannot run on %s, which %s a different architecture.\n",
				display.Sanitize(strings.Join(i.Unfit, ", ")), verb)
		}
	}
}

// Engine is a local container engine that stores images.
type Engine interface {
	Name() string
	// Has returns nil if the engine has the image, or else an error that explains why not.
	Has(ctx context.Context, image string) error
	// ID returns the ID of an image as "sha256:…", or "" after an error.
	ID(ctx context.Context, image string) string
	// Built reports whether the engine has the image and did not pull it from a registry.
	Built(ctx context.Context, image string) bool
	// Save exports an image as an archive.
	Save(ctx context.Context, image string, w io.Writer) error
}

// Engines returns the local engines in search order.
func Engines(a *kit.Session) []Engine {
	list := []Engine{podmanCommand{}}
	for _, e := range dockerhost.Engines(a.Env.Lookup) {
		list = append(list, docker{e})
	}
	return list
}

// podmanCommand uses the podman CLI, because the user's Podman socket may not be enabled.
type podmanCommand struct{}

func (podmanCommand) Name() string { return "podman" }

func (p podmanCommand) Has(ctx context.Context, image string) error {
	err := p.run(ctx, io.Discard, "image", "exists", image)
	var ended *exec.ExitError
	switch {
	case errors.Is(err, exec.ErrNotFound):
		return errors.New("podman is not installed")
	case errors.As(err, &ended) && ended.ExitCode() == 1:
		return errors.New("not in this user's Podman storage")
	}
	return err
}

func (p podmanCommand) ID(ctx context.Context, image string) string {
	var id strings.Builder
	if p.run(ctx, &id, "image", "inspect", "--format", "sha256:{{.ID}}", image) != nil {
		return ""
	}
	return strings.TrimSpace(id.String())
}

func (p podmanCommand) Built(ctx context.Context, image string) bool {
	var tags strings.Builder
	err := p.run(ctx, &tags, "image", "inspect", "--format", "{{json .RepoTags}}", image)
	// Podman gives such a name to the images that it builds.
	return err == nil && strings.Contains(tags.String(), `"localhost/`)
}

func (p podmanCommand) Save(ctx context.Context, image string, w io.Writer) error {
	return p.run(ctx, w, "save", image)
}

func (podmanCommand) run(ctx context.Context, w io.Writer, args ...string) error {
	var stderr bytes.Buffer
	c := exec.CommandContext(ctx, "podman", args...)
	c.Stdout = w
	c.Stderr = &stderr
	if err := c.Run(); err != nil {
		return fmt.Errorf("podman %s: %w: %s", args[0], err, strings.TrimSpace(stderr.String()))
	}
	return nil
}

type docker struct{ dockerhost.Engine }

func (docker) Name() string { return "docker" }

func (d docker) Has(ctx context.Context, image string) error {
	_, err := d.Image(ctx, image)
	return err
}

func (d docker) ID(ctx context.Context, image string) string {
	found, _ := d.Image(ctx, image) // empty after an error
	return found.ID
}

func (d docker) Built(ctx context.Context, image string) bool {
	found, err := d.Image(ctx, image)
	return err == nil && len(found.RepoDigests) == 0
}
