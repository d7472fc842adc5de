package cli

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cli/internal/appcmd"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/feature/forecast"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
)

// podmanScript puts a fake podman on the PATH that exports file as app:1, and returns the path of its call log.
func podmanScript(t *testing.T, file string) (asked string) {
	t.Helper()
	bin := t.TempDir()
	asked = filepath.Join(bin, "asked")
	script := "#!/bin/sh\necho \"$*\" >>'" + asked + "'\n[ \"$1\" = build ] && echo \"SECRET is $SECRET\" >>'" + asked + "'\ncase \"$*\" in build*|*shop-web|*' app:1'|*' pulled:1') ;; *) exit 1;; esac\n[ \"$1\" = save ] && exec cat '" + file + "'\n" +
		"case \"$*\" in *inspect*pulled:1) echo '[\"docker.io/library/pulled:1\"]';; *inspect*) echo '[\"localhost/app:1\"]';; esac\nexit 0\n"
	if err := os.WriteFile(filepath.Join(bin, "podman"), []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	return asked
}

// Images are built locally and pushed before the app is deployed.
func TestDeployBuildsAndPushesImages(t *testing.T) {
	c := featuretest.Start(t)
	arm := c.NewNode("board").Registration()
	arm.Platform.Arch = "arm64"
	_, err := c.Master.Register(t.Context(), arm.NodeID, arm)
	c.Must(err)
	_, socket, _ := c.Serve()
	asked := podmanScript(t, imageFile(t))
	b := newBench(t)
	dir := b.dir
	b.write("src/Dockerfile", "FROM scratch\n")
	b.write("compose.yaml", `name: shop
services:
  web: {build: {context: src, args: {SECRET: b c, HOME: /x, a-b: d}, target: last}, platform: linux/arm64}
  db: {image: 'app:1', platform: linux/arm64}`)
	var out, stderr bytes.Buffer
	code := Run(t.Context(), []string{"piccolo", "--server", "unix://" + socket, "deploy", "--push", "--detach", "--project-directory", dir, "-f", filepath.Join(dir, "compose.yaml")},
		Streams{In: strings.NewReader(""), Out: &out, Err: &stderr}, Environment{Lookup: from(map[string]string{"DOCKER_HOST": "unix://" + dir + "/none.sock"})})
	did, err := os.ReadFile(asked)
	if err != nil {
		t.Fatal(err)
	}
	want := "build --tag localhost/shop-web --format docker --file " + dir + "/src/Dockerfile --platform linux/arm64 --target last --build-arg HOME=/x --build-arg SECRET --build-arg a-b=d " + dir + "/src\nSECRET is b c\n"
	if code != 0 || !strings.HasPrefix(string(did), want) {
		t.Fatalf("exit code %d, %s%s%s", code, &out, &stderr, did)
	}
	out.Reset()
	if Run(t.Context(), []string{"piccolo", "--server", "unix://" + socket, "image", "ls"}, Streams{Out: &out, Err: &stderr}, Environment{}); !strings.Contains(out.String(), "shop-web:latest") || !strings.Contains(out.String(), "app:1") {
		t.Errorf("in the cluster are %s%s", &out, &stderr)
	}
}

// A build is rejected if no node could run the image.
func TestBuildMustFitSomeNode(t *testing.T) {
	for _, c := range []struct {
		platform string
		nodes    []string
		hint     string
	}{
		{"", []string{runtime.GOARCH, "riscv64"}, ""},
		{"", []string{""}, ""},
		{"linux/arm64/v8", []string{"arm64"}, ""},
		{"", []string{"riscv64", "riscv64"}, "linux/riscv64"},
		{"linux/arm/v7", []string{"arm64"}, "linux/arm64"},
	} {
		err := appcmd.FitsNodes(compose.Build{Service: "web", Platform: c.platform}, c.nodes)
		if (err == nil) != (c.hint == "") || err != nil && !strings.HasSuffix(kit.Classify(err).Hint, c.hint) {
			t.Errorf("for %q on %q: %v, want the hint %q", c.platform, c.nodes, err, c.hint)
		}
	}
}

// If a node cannot pull an image that exists only locally, the error says how to push it.
func TestLocalImageGetsHint(t *testing.T) {
	podmanScript(t, "")
	docker := "unix://" + filepath.Join(t.TempDir(), "docker.sock") // never the real Docker
	a := newApp(Streams{}, Environment{Lookup: func(name string) (string, bool) { return docker, name == "DOCKER_HOST" }})
	d := api.Deployment{Revision: 2, Loose: []string{"app:1", "other:1", "pulled:1"}}
	waits := workload.InstanceStatus{Image: "app:1", Revision: 2, State: workload.StateBackOff, Reason: "pull image app:1: the registry does not allow it: denied; attempt 2 in 1s"}
	if err := a.apps.CheckLocalOnly(t.Context(), d, waits); err == nil || kit.Classify(err).Message != "image app:1 exists only on this machine: run `piccolo image push app:1`" {
		t.Error(err)
	}
	made, other, known, pulled, full := waits, waits, waits, waits, waits
	pulled.Image, full.Reason = "pulled:1", "pull image app:1: the disk of this node is full; attempt 2 in 1s"
	made.Container, other.Image, known.Image = "0123", "other:1", "app:1@sha256:"+strings.Repeat("0", 64)
	for _, i := range []workload.InstanceStatus{made, other, known, pulled, full} {
		if err := a.apps.CheckLocalOnly(t.Context(), d, i); err != nil {
			t.Errorf("CheckLocalOnly(%+v) = %v, want nil", i, err)
		}
	}
}

func TestDryRunFailsForAnImageThatOnlyThisMachineHas(t *testing.T) {
	podmanScript(t, imageFile(t))
	b, _ := benchWith(t, forecast.Serve)
	b.env["DOCKER_HOST"] = "unix://" + filepath.Join(b.dir, "none.sock")
	dryRun := func(service string) string {
		b.write("shop/compose.yaml", "name: shop\nservices: {web: "+service+"}")
		return "deploy --dry-run " + filepath.Join(b.dir, "shop")
	}
	b.expect(dryRun("{image: 'app:1'}"), 3, "web/1", "image app:1 exists only on this machine: run `piccolo image push app:1`")
	b.expect(dryRun("{image: 'app:1'}")+" --push", 0, "web/1", "image app:1 would be pushed to the cluster first")
	b.expect(dryRun("{image: 'pulled:1'}"), 0, "web/1", "cannot resolve pulled:1 in a registry")
	b.expect(dryRun("{image: 'pulled:1', pull_policy: never}"), 3, "web/1", "image pulled:1 exists only on this machine")
	b.expect("image push app:1", 0, "app:1", "")
	b.expect(dryRun("{image: 'app:1'}"), 0, "web/1", "")
}

func TestChangedBuildArgumentChangesPodmansCacheKeys(t *testing.T) {
	_, socket, _ := featuretest.Start(t).Serve()
	b := newBench(t)
	b.write("bin/podman", "#!/bin/sh\necho \"$*\"\ncat\nexit 1\n")
	if err := os.Chmod(b.dir+"/bin/podman", 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", b.dir+"/bin:"+os.Getenv("PATH"))
	const want = `ARG V
KEY
ARG TAG=v${V}
KEY
FROM scratch
ARG OTHER
RUN echo \
# a comment
  arg V
arg \
  TAG
KEY
ENV TAG=$TAG
`
	b.write("Dockerfile", strings.ReplaceAll(want, "KEY\n", ""))
	b.write("Dockerfile.dockerignore", ".env\n")
	build := func(value string) string {
		b.write("compose.yaml", "name: shop\nservices: {web: {build: {context: ., args: {V: "+value+"}}}}")
		var out bytes.Buffer
		args := []string{"piccolo", "--server", "unix://" + socket, "deploy", b.dir}
		Run(t.Context(), args, Streams{In: strings.NewReader(""), Out: &out, Err: &out}, Environment{})
		return out.String()
	}
	key := regexp.MustCompile(`ARG PICCOLO_CACHE_\w+=1`)
	first := build("one")
	for _, part := range []string{want, "--ignorefile " + b.dir + "/Dockerfile.dockerignore --file -"} {
		if !strings.Contains(key.ReplaceAllString(first, "KEY"), part) {
			t.Fatalf("Podman got:\n%s\nwant:\n%s", first, part)
		}
	}
	same := build("one")
	changed := build("two")
	for _, line := range key.FindAllString(first, -1) {
		if !strings.Contains(same, line) || strings.Contains(changed, line) {
			t.Errorf("got:\n%s\nand:\n%s\nwant %q only for the same value", same, changed, line)
		}
	}
}
