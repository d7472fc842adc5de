package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cenkalti/backoff/v5"
	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/feature/images/archive"
	"piccolo.io/piccolo/node/workload"
)

func (a *app) imageCommand() *ucli.Command {
	return &ucli.Command{
		Name: "image", Usage: "bring images into the cluster, without a registry",
		Description: "Masters keep what is pushed, and nodes fetch it from them when they need it. Images that the cluster does not have come from the registry that their name means; " +
			"credentials for one are a secret: printf USER:PASSWORD | piccolo secret create " + workload.RegistrySecret("ghcr.io") + "\n\n" +
			examples("piccolo image push app:1", "docker save app:1 | piccolo image push -", "piccolo image ls", "piccolo image prune"),
		Subcommands: []*ucli.Command{a.imagePushCommand(), a.imageListCommand(), a.imageRemoveCommand(), a.imagePruneCommand()},
	}
}

func (a *app) imageListCommand() *ucli.Command {
	return &ucli.Command{
		Name: "ls", Aliases: []string{"list"}, Usage: "list the images in the cluster",
		Description: "An older content of a name is listed while a kept revision of an app uses it. An image with a registry for its size is not in the cluster: nodes pull it from there, at the content that its name had when an app was deployed with it.\n\n" + examples("piccolo image ls", "piccolo image ls -o json"),
		Action: a.serverAction(nil, func(c *ucli.Context, conn *client.HTTP, _ []string) error {
			list, err := conn.Images(c.Context, "")
			if err != nil {
				return err
			}
			return a.printTable(list, a.imageTable(list), "The cluster has no image of its own: `piccolo image push IMAGE` sends one.")
		}),
	}
}

func (a *app) imageTable(list []api.ImageStatus) *grid {
	g := &grid{app: a, head: []string{"IMAGE", "DIGEST", "PLATFORMS", "SIZE", "PUSHED", "USED BY"}}
	for _, i := range list {
		name := i.Ref
		if !i.Newest {
			name += " (older)"
		}
		g.add(name, shortDigest(i.Digest), strings.Join(i.Platforms, ", "), imagePlace(i), ago(i.PushedAt, a.now()), orDash(strings.Join(i.UsedBy, ", ")))
	}
	return g
}

// imagePlace is how large an image is that is in the cluster, or where another one is.
func imagePlace(i api.ImageStatus) string {
	if i.Registry != "" {
		return "at " + plain(i.Registry)
	}
	return size(i.Size)
}

func shortDigest(d string) string {
	if workload.ValidDigest(d) {
		return d[len("sha256:"):][:12]
	}
	return d
}

func (a *app) imageRemoveCommand() *ucli.Command {
	return &ucli.Command{
		Name: "rm", Aliases: []string{"remove"}, Usage: "forget images that no kept revision of an app uses", ArgsUsage: "IMAGE…",
		Description: "IMAGE is a name, or a digest as `piccolo image ls` shows it.\n\n" + examples("piccolo image rm app:1", "piccolo image rm 3f9c2a71d04e"),
		Action: a.serverAction([]string{"IMAGE…"}, func(c *ucli.Context, conn *client.HTTP, args []string) error {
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
				a.say("The image %s (%s) is removed.", plain(i.Ref), shortDigest(i.Digest))
			}
			return a.print(done{"removed"}, func(io.Writer) {})
		}),
	}
}

// chooseImage finds the one that a person means.
func chooseImage(list []api.ImageStatus, arg string) (api.ImageStatus, error) {
	ref, err := workload.ParseImageRef(arg)
	var found []api.ImageStatus
	for _, i := range list {
		byName := err == nil && i.Ref == ref.Tagged() && i.Newest && ref.Digest == ""
		byDigest := len(arg) >= 6 && strings.HasPrefix(i.Digest, "sha256:"+strings.TrimPrefix(arg, "sha256:"))
		if byName || byDigest || err == nil && ref.Digest != "" && i.Digest == ref.Digest {
			found = append(found, i)
		}
	}
	switch len(found) {
	case 0:
		return api.ImageStatus{}, api.NotFoundf("there is no image %q in the cluster", arg).WithHint("`piccolo image ls` lists them")
	case 1:
		return found[0], nil
	}
	return api.ImageStatus{}, api.Invalidf("%q is more than one image", arg).WithHint("give more of the digest that `piccolo image ls` shows")
}

func (a *app) imagePruneCommand() *ucli.Command {
	return &ucli.Command{
		Name: "prune", Usage: "forget all images that no kept revision of an app uses, now",
		Description: "Without it they go after a week. Of each app the newest ten revisions are kept. Nodes remove what they have of them within a day.\n\n" + examples("piccolo image prune"),
		Action: a.serverAction(nil, func(c *ucli.Context, conn *client.HTTP, _ []string) error {
			list, err := conn.PruneImages(c.Context)
			if err != nil {
				return err
			}
			return a.print(list, func(w io.Writer) {
				for _, i := range list {
					fmt.Fprintf(w, "%s (%s, %s)\n", plain(i.Ref), shortDigest(i.Digest), imagePlace(i))
				}
				if len(list) == 0 {
					fmt.Fprintln(w, "Every image is used.")
				}
			})
		}),
	}
}

const (
	// copyPatience is how long a push waits until a second master has the image.
	copyPatience = 2 * time.Minute
	// sendTries in a row that bring nothing forward give up. sendPause follows the
	// first of them.
	sendTries = 6
	sendPause = 200 * time.Millisecond
	// checkPatience is how long a master may take for a blob that came as a whole: a
	// board reads all of a large one again to compare it, and its card may be slow.
	checkPatience = 5 * time.Minute
)

func (a *app) imagePushCommand() *ucli.Command {
	return &ucli.Command{
		Name: "push", Usage: "send images into the cluster", ArgsUsage: "IMAGE…",
		Description: "IMAGE is an image of the local Podman or Docker, or an archive: a file that `podman save`, `docker save` or a builder wrote (docker-archive or oci-archive), or - for the standard input. " +
			"Only what the cluster lacks is sent; a push that broke off goes on where it was. For boards of several architectures build one oci-archive for all: " +
			"docker buildx build --platform linux/arm64,linux/amd64 -o type=oci,dest=app.tar .\n\n" +
			examples("piccolo image push app:1", "piccolo image push --from docker app:1 db:1", "piccolo image push app.tar --name app:1", "docker save app:1 | ssh board piccolo image push -"),
		Flags: []ucli.Flag{
			&ucli.StringFlag{Name: "from", Usage: "`SOURCE` of the images: podman, docker or archive (default: the first that has IMAGE, of an archive, Podman and Docker)"},
			&ucli.StringFlag{Name: "platform", Usage: "of an image for several, only this `OS/ARCH`"},
			&ucli.StringFlag{Name: "name", Usage: "the `NAME` that the image gets in the cluster (default: its own)"},
			&ucli.BoolFlag{Name: "detach", Aliases: []string{"d"}, Usage: "do not wait until a second master has it"},
		},
		Action: a.serverAction([]string{"IMAGE…"}, func(c *ucli.Context, conn *client.HTTP, args []string) error {
			if c.String("name") != "" && len(args) > 1 {
				return api.Invalidf("--name is for one image, and there are %d", len(args))
			}
			p := &pusher{a: a, conn: conn, from: c.String("from"), platform: c.String("platform"), name: c.String("name"), detach: c.Bool("detach"), pause: sendPause}
			out := []api.ImageStatus{}
			for _, arg := range args {
				list, err := p.push(c.Context, arg)
				if err != nil {
					return err
				}
				out = append(out, list...)
			}
			return a.print(out, func(w io.Writer) { p.page(w, out) })
		}),
	}
}

// pusher sends images of this machine into the cluster.
type pusher struct {
	a                    *app
	conn                 *client.HTTP
	from, platform, name string
	detach               bool
	// pause is as sendPause; shorter in tests.
	pause time.Duration
}

// push sends one image, or all of an archive.
func (p *pusher) push(ctx context.Context, arg string) ([]api.ImageStatus, error) {
	dir, err := os.MkdirTemp(cmp.Or(os.Getenv("TMPDIR"), "/var/tmp"), "piccolo-push-*") // /tmp may be memory
	if err != nil {
		return nil, fmt.Errorf("push %s: %w", arg, err)
	}
	defer func() { _ = os.RemoveAll(dir) }() // of the temporary directory
	file, own, err := p.archive(ctx, arg, dir)
	if err != nil {
		return nil, err
	}
	p.a.step("reading " + arg)
	list, err := archive.Unpack(ctx, file, dir, p.platform)
	if err != nil {
		return nil, api.Invalidf("push %s: %w", arg, err)
	}
	if p.name != "" && len(list) > 1 {
		return nil, api.Invalidf("push %s: --name is for one image, and there are %d in it", arg, len(list))
	}
	var out []api.ImageStatus
	for _, i := range list {
		names, err := p.names(i, own)
		if err != nil {
			return nil, api.Invalidf("push %s: %w", arg, err)
		}
		for _, n := range names {
			status, err := p.send(ctx, n, i)
			if err != nil {
				return nil, err
			}
			out = append(out, status)
		}
	}
	return out, nil
}

// names that an image gets in the cluster.
func (p *pusher) names(i archive.Image, own string) ([]string, error) {
	names := i.Names
	switch {
	case p.name != "":
		names = []string{p.name}
	case own != "":
		names = []string{own}
	case len(names) == 0:
		return nil, errors.New("the image in it has no name: give it one with --name")
	}
	var out []string
	for _, n := range names {
		r, err := workload.ParseImageRef(n)
		if err != nil {
			return nil, err
		}
		if r.Tag == "" {
			return nil, fmt.Errorf("%s has no tag: give it one with --name", n)
		}
		if !slices.Contains(out, r.Tagged()) {
			out = append(out, r.Tagged())
		}
	}
	return out, nil
}

// archive gives the file with the image, and the name under which a local engine
// had it.
func (p *pusher) archive(ctx context.Context, arg, dir string) (file, name string, err error) {
	engines := p.a.engines()
	switch info, err := os.Stat(arg); {
	case p.from == "archive", p.from == "" && (arg == "-" || strings.IndexAny(arg, "/.") == 0 || err == nil && info.Mode().IsRegular()):
		return p.file(ctx, arg, dir)
	case p.from != "":
		engines = slices.DeleteFunc(engines, func(e engine) bool { return e.name() != p.from })
		if len(engines) == 0 {
			return "", "", api.Invalidf("--from %q is neither podman, docker nor archive", p.from)
		}
	}
	var looked []string
	for _, e := range engines {
		p.a.step("asking " + e.name() + " for " + arg)
		if err := e.has(ctx, arg); err != nil {
			looked = append(looked, err.Error())
			continue
		}
		if file, err = saveTo(dir, func(w io.Writer) error { return e.save(ctx, arg, w) }); err != nil {
			return "", "", api.Invalidf("push %s: %w", arg, err)
		}
		return file, arg, nil
	}
	if p.from == "" {
		looked = append([]string{"there is no file of that name"}, looked...)
	}
	return "", "", api.NotFoundf("push %s: there is no such image: %s", arg, strings.Join(looked, "; ")).
		WithHint("from the engine of another user or machine: podman save %s | piccolo image push -", arg)
}

// file is an archive that is there, or one from the standard input.
func (p *pusher) file(ctx context.Context, arg, dir string) (file, name string, err error) {
	if arg != "-" {
		return arg, "", nil
	}
	if p.a.terminal(p.a.streams.In) {
		return "", "", api.Invalidf("an archive is no text from a terminal").WithHint("docker save app:1 | piccolo image push -")
	}
	file, err = saveTo(dir, func(w io.Writer) error {
		copied := make(chan error, 1)
		go func() { // a read that waits cannot be interrupted
			_, err := io.Copy(w, p.a.streams.In)
			copied <- err
		}()
		select {
		case err := <-copied:
			return err
		case <-ctx.Done():
			return fmt.Errorf("read the standard input: %w", ctx.Err())
		}
	})
	return file, "", err
}

func saveTo(dir string, fill func(io.Writer) error) (string, error) {
	f, err := os.CreateTemp(dir, "archive-*")
	if err != nil {
		return "", err
	}
	return f.Name(), errors.Join(fill(f), f.Close())
}

// send brings an image into the cluster under a name.
func (p *pusher) send(ctx context.Context, name string, i archive.Image) (status api.ImageStatus, err error) {
	sent, all := int64(0), i.Size()
	for try := 1; ; try++ {
		n, err := p.sendBlobs(ctx, i)
		if sent += n; err == nil {
			status, err = p.conn.PutImage(ctx, name, i.Digest)
		}
		if err == nil {
			break
		}
		// The master that took the first blobs may be lost, and another one lack them.
		if try == sendTries || classify(err).Kind != api.KindConflict {
			return status, fmt.Errorf("push %s: %w", name, err)
		}
	}
	p.a.step(fmt.Sprintf("%s: %s of %s were sent, the rest was there", name, size(sent), size(all)))
	if !p.detach {
		p.awaitCopy(ctx, &status)
	}
	return status, nil
}

// sendBlobs sends what the cluster lacks of an image, and tells how much that was.
func (p *pusher) sendBlobs(ctx context.Context, i archive.Image) (sent int64, err error) {
	bar := &progress{a: p.a, w: io.Discard, now: p.a.now}
	defer bar.end()
	for _, b := range i.Blobs {
		n, err := p.sendBlob(ctx, b, bar)
		if sent += n; err != nil {
			return sent, err
		}
	}
	return sent, nil
}

// sendBlob sends what the cluster lacks of a blob, and goes on where a connection
// broke. It tells how much that was.
func (p *pusher) sendBlob(ctx context.Context, b archive.Blob, bar *progress) (sent int64, err error) {
	f, err := os.Open(b.Path)
	if err != nil {
		return 0, err
	}
	defer func() { _ = f.Close() }() // only read
	wait := &backoff.ExponentialBackOff{InitialInterval: p.pause, Multiplier: 2, RandomizationFactor: 0.2, MaxInterval: 25 * p.pause}
	last, idle := int64(-1), 0
	var moved time.Time // when last grew
	for {
		u, err := p.conn.BlobUpload(ctx, b.Digest)
		if err == nil && u.Complete {
			return sent, nil
		}
		if err == nil {
			if u.Offset > last {
				last, idle, moved = u.Offset, 0, p.a.now()
			}
			if u.Offset == b.Size && p.a.now().Sub(moved) < checkPatience {
				idle = 0
			}
			part := io.NewSectionReader(f, u.Offset, b.Size-u.Offset)
			if u, err = p.conn.WriteBlob(ctx, b.Digest, u.Offset, b.Size, io.TeeReader(part, bar)); err == nil && u.Complete {
				return sent + b.Size - max(last, 0), nil
			}
		}
		if idle++; err != nil && (ctx.Err() != nil || idle >= sendTries || !worthAgain(err)) {
			return sent, err
		}
		if !pause(ctx, wait.NextBackOff()) {
			return sent, ctx.Err()
		}
	}
}

// worthAgain reports whether an upload may go on after an error: the connection
// broke, or the server still had the last one.
func worthAgain(err error) bool {
	kind := classify(err).Kind
	return kind == api.KindUnavailable || kind == api.KindConflict || kind == api.KindTooMany
}

// awaitCopy waits until the loss of one master loses nothing.
func (p *pusher) awaitCopy(ctx context.Context, status *api.ImageStatus) {
	st, err := p.conn.Status(ctx)
	want := 1
	if err == nil {
		want = min(2, len(st.Value.Cluster.MasterNodes))
	}
	if len(status.HeldBy) >= want {
		return
	}
	p.a.step("waiting until a second master has it")
	ctx, cancel := context.WithTimeout(ctx, copyPatience)
	defer cancel()
	wait := &backoff.ExponentialBackOff{InitialInterval: 100 * time.Millisecond, Multiplier: 1.5, MaxInterval: 2 * time.Second}
	for len(status.HeldBy) < want {
		if !pause(ctx, wait.NextBackOff()) {
			p.a.say("Warning: only %s has %s so far. The other masters go on fetching it; until then its loss is the image's.", strings.Join(status.HeldBy, ", "), plain(status.Ref))
			return
		}
		if now, err := p.conn.Image(ctx, status.ID, false); err == nil {
			status.HeldBy = now.HeldBy
		}
	}
}

func (p *pusher) page(w io.Writer, list []api.ImageStatus) {
	for _, i := range list {
		word := "is in the cluster"
		if !i.Changed {
			word = "is in the cluster already"
		}
		fmt.Fprintf(w, "%s %s: %s, %s, for %s, on %s.\n", plain(i.Ref), word, shortDigest(i.Digest), size(i.Size), strings.Join(i.Platforms, ", "), strings.Join(i.HeldBy, ", "))
		if len(i.Unfit) > 0 {
			fmt.Fprintf(w, "It cannot run on %s, which %s of another architecture.\n", plain(strings.Join(i.Unfit, ", ")), map[bool]string{true: "is", false: "are"}[len(i.Unfit) == 1])
		}
	}
}

// dockerPatience is how long Docker may take to say whether it has an image.
const dockerPatience = 10 * time.Second

// engine has images on this machine.
type engine interface {
	name() string
	// has is nil where the engine has an image, else it says in words why not.
	has(ctx context.Context, image string) error
	// built reports whether the engine has an image that it was not given by a registry.
	built(ctx context.Context, image string) bool
	// save writes an image as an archive.
	save(ctx context.Context, image string, w io.Writer) error
}

// engines of this machine, in the order in which they are asked.
func (a *app) engines() []engine {
	list := []engine{podmanCommand{}}
	if host, _ := a.env.Lookup("DOCKER_HOST"); host != "" {
		return append(list, newDocker(host))
	}
	list = append(list, newDocker("unix:///var/run/docker.sock"))
	if dir, _ := a.env.Lookup("XDG_RUNTIME_DIR"); dir != "" { // where Docker runs without root
		list = append(list, newDocker("unix://"+filepath.Join(dir, "docker.sock")))
	}
	return list
}

// podmanCommand is Podman's command line: a user's own images are not behind any
// socket that is sure to be there.
type podmanCommand struct{}

func (podmanCommand) name() string { return "podman" }

func (p podmanCommand) has(ctx context.Context, image string) error {
	err := p.run(ctx, io.Discard, "image", "exists", image)
	var ended *exec.ExitError
	switch {
	case errors.Is(err, exec.ErrNotFound):
		return errors.New("there is no podman on this machine")
	case errors.As(err, &ended) && ended.ExitCode() == 1:
		return errors.New("this user's Podman does not have it")
	}
	return err
}

func (p podmanCommand) built(ctx context.Context, image string) bool {
	var tags bytes.Buffer
	return p.run(ctx, &tags, "image", "inspect", "--format", "{{json .RepoTags}}", image) == nil && hasLocalName(tags.Bytes())
}

func (p podmanCommand) save(ctx context.Context, image string, w io.Writer) error {
	return p.run(ctx, w, "save", image)
}

func (podmanCommand) run(ctx context.Context, w io.Writer, args ...string) error {
	var said bytes.Buffer
	c := exec.CommandContext(ctx, "podman", args...)
	c.Stdout, c.Stderr = w, &said
	if err := c.Run(); err != nil {
		return fmt.Errorf("podman %s: %w: %s", args[0], err, strings.TrimSpace(said.String()))
	}
	return nil
}

// docker is a Docker Engine at a socket, or whatever speaks its API there.
type docker struct {
	host, path string // path of the socket, empty where host is none
	client     *http.Client
}

func newDocker(host string) docker {
	path, _ := strings.CutPrefix(host, "unix://")
	if path == host {
		path = ""
	}
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", path)
	}
	return docker{host, path, &http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}}
}

func (docker) name() string { return "docker" }

func (d docker) has(ctx context.Context, image string) error {
	return d.inspect(ctx, image, io.Discard)
}

func (d docker) built(ctx context.Context, image string) bool {
	var answer bytes.Buffer
	var found struct{ RepoDigests []string }
	return d.inspect(ctx, image, &answer) == nil && json.Unmarshal(answer.Bytes(), &found) == nil && len(found.RepoDigests) == 0
}

func (d docker) inspect(ctx context.Context, image string, w io.Writer) error {
	if d.path == "" {
		return fmt.Errorf("DOCKER_HOST=%s is no unix socket, and no other is asked", d.host)
	}
	ctx, cancel := context.WithTimeout(ctx, dockerPatience)
	defer cancel()
	return d.get(ctx, image, "json", w)
}

func (d docker) save(ctx context.Context, image string, w io.Writer) error {
	return d.get(ctx, image, "get", w)
}

// get writes what the engine answers about an image.
func (d docker) get(ctx context.Context, image, what string, w io.Writer) error {
	u := url.URL{Scheme: "http", Host: "docker", Path: "/images/" + image + "/" + what}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return err
	}
	answer, err := d.client.Do(request)
	if err != nil {
		if dial := new(net.OpError); errors.As(err, &dial) {
			err = dial.Err // without the path once more
		}
		return fmt.Errorf("no Docker answers at %s: %w", d.path, err)
	}
	defer func() { _ = answer.Body.Close() }() // only read
	switch answer.StatusCode {
	case http.StatusOK:
		if _, err := io.Copy(w, answer.Body); err != nil {
			return fmt.Errorf("read it from Docker at %s: %w", d.path, err)
		}
		return nil
	case http.StatusNotFound:
		return fmt.Errorf("the Docker at %s does not have it", d.path)
	}
	var problem struct{ Message string }
	_ = json.NewDecoder(io.LimitReader(answer.Body, 64<<10)).Decode(&problem) // the status tells enough
	return fmt.Errorf("the Docker at %s says %s", d.path, cmp.Or(problem.Message, answer.Status))
}
