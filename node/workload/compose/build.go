package compose

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"piccolo.io/piccolo/node/workload"
)

// Build is an image to be built on this machine and given to the cluster before the app.
type Build struct {
	Service string
	// Image is the name that the app has for it.
	Image string
	// Context is a directory of this machine, or whatever else the builder takes for one.
	Context string
	// Dockerfile is a path, and Inline the text in its place. With neither the builder finds
	// the one in the context.
	Dockerfile, Inline string
	// Platform is the service's, such as linux/arm64; empty for this machine's own.
	Platform string
	Target   string
	Network  string
	Args     map[string]string
	Labels   map[string]string
	// Contexts are further ones, by name.
	Contexts      map[string]string
	ExtraHosts    []string
	NoCache, Pull bool
}

// buildRules are the keys of build.
func buildRules() map[string]rule {
	const own = "build the image with these, and give it to the cluster with piccolo image push"
	return with(used("context", "dockerfile", "dockerfile_inline", "args", "target", "labels", "network", "platforms",
		"additional_contexts", "extra_hosts", "no_cache", "pull"), map[string]rule{
		"cache_from": {skip: "does not matter: the builder has a cache of its own"},
		"cache_to":   {skip: "does not matter: the builder has a cache of its own"},
		"tags":       {skip: "does not matter: the service uses one name"},
		"provenance": {skip: leftOut}, "sbom": {skip: leftOut}, "shm_size": {skip: leftOut}, "ulimits": {skip: leftOut},
		"no_cache_filter": {skip: leftOut, hint: "no_cache: true builds everything again"},
		"secrets":         {no: noRoom, hint: own},
		"ssh":             {no: noRoom, hint: own},
		"privileged":      {no: noRoom, hint: own},
		"entitlements":    {no: noRoom, hint: own},
		"isolation":       {no: "is for Windows"},
	})
}

// isBuilt reports whether the build of a service is done: that of an image without a
// name, and of one with a name where that is asked for.
func (p *project) isBuilt(image string) bool { return image == "" || p.buildAll }

// build notes an image that is to be built. It reports whether it is.
func (s *service) build() bool {
	in := s.in.Build
	if in == nil || !s.isBuilt(s.in.Image) {
		return false
	}
	b := Build{
		Service: s.out.Name, Image: s.in.Image, Context: in.Context, Dockerfile: in.Dockerfile, Inline: in.DockerfileInline,
		Platform: s.in.Platform, Target: in.Target, Network: in.Network, Args: map[string]string{}, Labels: in.Labels,
		Contexts: maps.Clone(in.AdditionalContexts), ExtraHosts: in.ExtraHosts.AsList(":"), NoCache: in.NoCache, Pull: in.Pull,
	}
	if b.Image == "" {
		b.Image = "localhost/" + s.app.Name + "-" + s.out.Name
	}
	for name, value := range in.Args {
		if value != nil {
			b.Args[name] = *value
		}
	}
	switch {
	case len(in.Platforms) > 1:
		s.fail("an image for several platforms is not built by a deploy", "docker buildx build writes one into a file, which piccolo image push gives to the cluster", "build", "platforms")
	case len(in.Platforms) == 1 && b.Platform == "":
		b.Platform = in.Platforms[0]
	}
	if info, err := s.folder.stat(b.Context); filepath.IsAbs(b.Context) && (err != nil || !info.IsDir()) {
		s.fail(fmt.Sprintf("there is no directory %s to build in", display(b.Context, s.dir)), "", "build")
	} else if filepath.IsAbs(b.Context) {
		s.dockerfile(&b)
	} else if b.Dockerfile == standardFile {
		b.Dockerfile = "" // a builder would look for it on this machine
	}
	s.builds = append(s.builds, b)
	return true
}

// standardFile is what compose-go fills in.
const standardFile = "Dockerfile"

// dockerfile finds the file of a build whose context is a directory of this machine.
func (s *service) dockerfile(b *Build) {
	if b.Inline != "" {
		b.Dockerfile = ""
		return
	}
	path := b.Dockerfile
	if !filepath.IsAbs(path) {
		path = filepath.Join(b.Context, path)
	}
	_, err := s.folder.stat(path)
	switch {
	case err == nil:
		b.Dockerfile = path
	case b.Dockerfile == standardFile && s.folder.exists(filepath.Join(b.Context, "Containerfile")):
		b.Dockerfile = filepath.Join(b.Context, "Containerfile")
	case errors.Is(err, fs.ErrNotExist):
		s.fail(fmt.Sprintf("there is no file %s to build from", display(path, s.dir)), "", "build")
	default:
		s.fail(strings.TrimPrefix(err.Error(), "stat "), "", "build")
	}
}

// image is what runs, and when it is fetched.
func (s *service) image() {
	built := s.build()
	switch {
	case built:
		s.out.Spec.Image = s.builds[len(s.builds)-1].Image
	case s.in.Image == "" && s.in.Provider == nil && !s.misspelt():
		s.fail("there is no image", "name it with image:, or build: where it is built")
	case s.in.Build != nil:
		s.warnAt("is done only with piccolo deploy --build: the image is taken from the cluster, or its registry", "", "build")
	}
	switch s.in.PullPolicy {
	case "", types.PullPolicyMissing, types.PullPolicyIfNotPresent, types.PullPolicyBuild:
		s.out.Spec.PullPolicy = workload.PullMissing
	case types.PullPolicyAlways:
		s.out.Spec.PullPolicy = workload.PullAlways
	case types.PullPolicyNever:
		s.out.Spec.PullPolicy = workload.PullNever
	default:
		s.fail(fmt.Sprintf("%q is not supported", s.in.PullPolicy), "use always, missing or never", "pull_policy")
	}
}
