package compose

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"piccolo.io/piccolo/node/workload"
)

// Build is an image to build on this machine and push to the cluster before the app is deployed.
type Build struct {
	Service string
	// Image is the name by which the app refers to the image.
	Image string
	// Context is a local directory or any other build context that the builder accepts.
	Context string
	// Dockerfile is the path of the Dockerfile; Inline is its content instead. If both are empty, the builder uses the
	// one in the context.
	Dockerfile, Inline string
	// Platform is the service's platform, such as linux/arm64. If it is empty, the caller chooses one.
	Platform string
	Target   string
	Network  string
	Args     map[string]string
	Labels   map[string]string
	// Contexts holds additional build contexts by name.
	Contexts      map[string]string
	ExtraHosts    []string
	NoCache, Pull bool
}

func buildRules() map[string]rule {
	const own = "build the image yourself and upload it with `piccolo image push`"
	return with(used("context", "dockerfile", "dockerfile_inline", "args", "target", "labels", "network", "platforms",
		"additional_contexts", "extra_hosts", "no_cache", "pull"), map[string]rule{
		"cache_from": {skip: "is ignored: the builder uses its own cache"},
		"cache_to":   {skip: "is ignored: the builder uses its own cache"},
		"tags":       {skip: "is ignored: the service uses only one image name"},
		"provenance": {skip: ignored}, "sbom": {skip: ignored}, "shm_size": {skip: ignored}, "ulimits": {skip: ignored},
		"no_cache_filter": {skip: ignored, hint: "use no_cache: true to rebuild everything"},
		"secrets":         {no: unsupported, hint: own},
		"ssh":             {no: unsupported, hint: own},
		"privileged":      {no: unsupported, hint: own},
		"entitlements":    {no: unsupported, hint: own},
		"isolation":       {no: "is supported only on Windows"},
	})
}

// isBuilt reports whether a service's build section is used: always if the service names no image, otherwise only with
// Options.Build.
func (p *project) isBuilt(image string) bool { return image == "" || p.buildAll }

// build records the service's image build, and reports whether there is one.
func (s *service) build() bool {
	in := s.in.Build
	if in == nil || !s.isBuilt(s.in.Image) {
		return false
	}
	b := Build{
		Service:    s.out.Name,
		Image:      s.in.Image,
		Context:    in.Context,
		Dockerfile: in.Dockerfile,
		Inline:     in.DockerfileInline,
		Platform:   s.in.Platform,
		Target:     in.Target,
		Network:    in.Network,
		Args:       map[string]string{},
		Labels:     in.Labels,
		Contexts:   maps.Clone(in.AdditionalContexts),
		ExtraHosts: in.ExtraHosts.AsList(":"),
		NoCache:    in.NoCache,
		Pull:       in.Pull,
	}
	b.Image = cmp.Or(b.Image, "localhost/"+s.app.Name+"-"+s.out.Name)
	for name, value := range in.Args {
		if value != nil {
			b.Args[name] = *value
		}
	}
	switch {
	case len(in.Platforms) > 1:
		s.fail("deploy cannot build multi-platform images",
			"export the image to a file with `docker buildx build` and upload it with `piccolo image push`",
			"build", "platforms")
	case len(in.Platforms) == 1 && b.Platform == "":
		b.Platform = in.Platforms[0]
	}
	if info, err := s.folder.stat(b.Context); filepath.IsAbs(b.Context) && (err != nil || !info.IsDir()) {
		s.fail(fmt.Sprintf("build context directory %s not found", display(b.Context, s.dir)), "", "build")
	} else if filepath.IsAbs(b.Context) {
		s.dockerfile(&b)
	} else if b.Dockerfile == standardFile {
		b.Dockerfile = "" // otherwise the builder would look for a local file
	}
	s.builds = append(s.builds, b)
	return true
}

// standardFile is the default that compose-go sets.
const standardFile = "Dockerfile"

// dockerfile locates the Dockerfile of a build with a local context.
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
		s.fail(fmt.Sprintf("Dockerfile %s not found", display(path, s.dir)), "", "build")
	default:
		s.fail(strings.TrimPrefix(err.Error(), "stat "), "", "build")
	}
}

// image converts the image and the pull policy.
func (s *service) image() {
	switch {
	case s.keepBuiltImage():
		s.built = append(s.built, s.out.Name)
	case s.build():
		s.built = append(s.built, s.out.Name)
		s.out.Spec.Image = s.builds[len(s.builds)-1].Image
	case s.in.Image == "" && s.in.Provider == nil && !s.misspelled():
		s.fail("no image specified", "add image: or build:")
	case s.in.Build != nil:
		s.warnAt("is ignored without `piccolo deploy --build`: the image is pulled from the cluster or its registry",
			"", "build")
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
