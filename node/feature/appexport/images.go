package appexport

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/images/archive"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
)

// addImages writes a build context for each image that no registry has. Docker Compose cannot load an image, but it
// builds a missing one.
func (e *exporter) addImages() error {
	for _, image := range e.OwnImages {
		ref, err := imageref.Parse(image)
		if err != nil {
			return err
		}
		name := e.dir.reserve(path.Base(ref.Name))
		part := "image " + ref.Tagged()
		flat, err := e.saveImage(image, part, path.Join(imagesDir, name))
		switch {
		case err == nil:
			e.build(image, name, flat.Platform)
		case errors.Is(err, archive.ErrLineBreak):
			e.lack(part, "a Dockerfile cannot describe it, because "+archive.ErrLineBreak.Error())
			e.expectImage(image, ref)
		case !isRefusal(err):
			return err
		case e.mayBeInRegistry(image, ref):
			e.addDifference("%s is pulled from its registry, and may be another version: %s", part, api.Classify(err))
		default:
			e.lack(part, api.Classify(err).Error())
			e.expectImage(image, ref)
		}
	}
	return nil
}

// saveImage writes the build context of an image to dir.
func (e *exporter) saveImage(image, part, dir string) (flat archive.Flat, err error) {
	const scratch, download = ".image", ".image/download.tar"
	defer os.RemoveAll(e.dir.path(scratch))
	err = e.dir.fill(download, func(w io.Writer) error {
		to := op.Counting(e.ctx, "exporting "+part, 0, w)
		_, err := ReadImage.Call(e.ctx, e.cluster, ImageRequest{App: e.App.Name, Image: image, To: to})
		return err
	})
	if err != nil {
		return flat, err
	}
	unpacked, err := archive.Unpack(e.ctx, e.dir.path(download), e.dir.path(scratch), "", io.Discard)
	if err == nil && len(unpacked) != 1 {
		err = archive.ErrFormat
	}
	if err != nil {
		return flat, fmt.Errorf("cannot export %s: %w", part, err)
	}

	root := path.Join(dir, archive.RootFile)
	err = e.dir.fill(root, func(w io.Writer) (err error) {
		flat, err = archive.Flatten(e.ctx, unpacked[0], e.archOf(image), w)
		return err
	})
	if err != nil {
		return flat, fmt.Errorf("cannot export %s: %w", part, err)
	}
	e.addPart(part, root)
	return flat, e.dir.write(path.Join(dir, "Dockerfile"), flat.Dockerfile)
}

// archOf returns the architecture of a node that runs an image, or "".
func (e *exporter) archOf(image string) string {
	for _, s := range e.App.Services {
		if arch := e.Containers[s.Name].Arch; arch != "" && slices.Contains(s.Spec.Images(), image) {
			return arch
		}
	}
	return ""
}

// build makes the users of an image build it from the context with the given name.
func (e *exporter) build(image, name, platform string) {
	context := "./" + path.Join(imagesDir, name)
	// A hook cannot build its image, so a service without instances does that.
	builder := e.newService("image-" + strings.ToLower(name))
	builder.Spec.Image = e.out.Name + "-" + builder.Name
	builder.Spec.Platform = platform
	builder.Spec.PullPolicy = workload.PullNever
	usedByHook := false
	for i := range e.out.Services {
		s := &e.out.Services[i]
		if s.Spec.Image == image {
			s.Spec.Image = ""
			s.Spec.PullPolicy = workload.PullMissing
			s.Spec.Platform = platform
			e.builds[s.Name] = context
		}
		for n, hook := range s.Spec.PreStart {
			if hook.Image == image {
				s.Spec.PreStart[n].Image = builder.Spec.Image
				usedByHook = true
			}
		}
	}
	if usedByHook {
		e.out.Services = append(e.out.Services, builder)
		e.builds[builder.Name] = context
	}
}

// mayBeInRegistry reports whether the nodes may have pulled an image that the masters could not resolve.
func (e *exporter) mayBeInRegistry(image string, ref imageref.Ref) bool {
	neverPulls := func(s workload.Service) bool {
		return s.Spec.PullPolicy == workload.PullNever && slices.Contains(s.Spec.Images(), image)
	}
	return ref.Digest == "" && !strings.HasPrefix(image, "localhost/") && !slices.ContainsFunc(e.App.Services, neverPulls)
}

// expectImage makes the users of an image wait for the user to load it. A registry may have a stranger's of that name.
func (e *exporter) expectImage(image string, ref imageref.Ref) {
	for i := range e.out.Services {
		spec := &e.out.Services[i].Spec
		if slices.Contains(spec.Images(), image) {
			spec.PullPolicy = workload.PullNever
		}
		*spec = spec.MapImages(func(other string) string {
			if other == image && ref.Digest != "" {
				return ref.Tagged()
			}
			return other
		})
	}
}
