package clusters

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/topology"
)

var errSuperseded = errors.New("the app has changed")

// pinImages adds the digest to each image that was pushed to this cluster, so that a child that reconnects later gets
// the same content as the others.
func (m *manager) pinImages(app workload.App) (workload.App, error) {
	return mapImages(app, func(image string) (string, error) {
		ref, err := imageref.Parse(image)
		i, known := m.h.Images().FindImage(ref.Tagged())
		if err != nil || ref.Digest != "" || !known || i.Registry != "" {
			return image, nil
		}
		if i.ByOperator && app.HostAccess() != "" {
			return image, api.Invalidf("deploy %s: the app has host access, and %s pushed its image %s",
				app.Name, topology.Shorten(i.By), i.Ref).
				WithHint("push your own image, or specify %s@%s if you trust this one", i.Ref, i.Digest)
		}
		return i.Ref + "@" + i.Digest, nil
	})
}

// mapImages returns a copy of an app in which f has replaced each image. It stops at the first error.
func mapImages(app workload.App, f func(image string) (string, error)) (_ workload.App, err error) {
	app.Services = slices.Clone(app.Services)
	for n, s := range app.Services {
		app.Services[n].Spec = s.Spec.MapImages(func(image string) string {
			if err == nil {
				image, err = f(image)
			}
			return image
		})
	}
	return app, err
}

// imageUsers names the apps for children that use the image with a digest.
func (m *manager) imageUsers(digest string) (out []string) {
	pinned := func(image string) bool { return strings.HasSuffix(image, "@"+digest) }
	for _, a := range m.apps.Values() {
		usesPinned := func(s workload.Service) bool { return slices.ContainsFunc(s.Spec.Images(), pinned) }
		if slices.ContainsFunc(a.App.Services, usesPinned) {
			out = append(out, a.App.Name+" (child clusters)")
		}
	}
	return out
}

// childName returns the name in a child of an image that is pinned by digest, such as
// parent.internal/shop:2-0123456789ab. It depends on the content, so sending an image moves none of the child's tags.
func childName(pinned string) string {
	_, name, _ := strings.Cut(imageref.Local(pinned), "/")
	return "parent.internal/" + name
}

// sendImages copies an app's pushed images to a child through its push routes, and returns the app
// with their names there.
func (m *manager) sendImages(
	ctx context.Context, id string, child childAPI, a workload.ClusterApp,
) (workload.App, error) {
	app := a.App
	all := m.h.Images().Images()
	return mapImages(app, func(image string) (string, error) {
		hasDigest := func(i workload.Image) bool {
			return i.Registry == "" && strings.HasSuffix(image, "@"+i.Digest)
		}
		at := slices.IndexFunc(all, hasDigest)
		if at < 0 {
			return image, nil
		}
		isPushedImage := func(i workload.Image) bool { return i.Registry == "" && image == i.Ref+"@"+i.Digest }
		if same := slices.IndexFunc(all, isPushedImage); same >= 0 {
			at = same // another user may have pushed the same content under another name
		}
		name := childName(image)
		err := m.sendImage(ctx, child, all[at], name, func(percent int64) error {
			if m.superseded(id, a) {
				return errSuperseded
			}
			m.setProgress(id, app.Name, fmt.Sprintf("receiving image %s: %d%%", all[at].Ref, percent))
			return nil
		})
		if err != nil {
			return image, fmt.Errorf("send image %s: %w", all[at].Ref, err)
		}
		// pinImages has made sure that the administrator trusts this digest.
		if all[at].ByOperator && app.HostAccess() != "" {
			name += "@" + all[at].Digest
		}
		return name, nil
	})
}

// sendImage sends the parts of an image that the child lacks, and names the image. An error from
// progress ends the transfer.
func (m *manager) sendImage(
	ctx context.Context, child childAPI, i workload.Image, name string, progress func(percent int64) error,
) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stalled := time.AfterFunc(giveTimeout, cancel) // a slow link may need hours
	defer stalled.Stop()
	nodes, err := api.ListNodes.Call(ctx, child, op.None{})
	if err != nil {
		return err
	}
	archs := i.Architectures()
	canRunImage := func(n topology.Node) bool { return slices.Contains(archs, n.Platform.Arch) }
	if len(archs) > 0 && !slices.ContainsFunc(nodes, canRunImage) {
		return fmt.Errorf("it is built for %s, which no node of the cluster runs: push an image for their architecture",
			strings.Join(i.Platforms, ", "))
	}
	done := int64(0)
	for _, b := range i.Blobs {
		before := done
		err := m.sendBlob(ctx, child, b, func(offset int64) error {
			stalled.Reset(giveTimeout)
			return progress(100 * (before + offset) / max(i.Size, 1))
		})
		if err != nil {
			return err
		}
		done += b.Size
	}
	return nameImage(ctx, child, i, name)
}

// nameImage names an image in a child. That of an operator is named with an operator's rights, so that it
// keeps its mark.
func nameImage(ctx context.Context, child childAPI, i workload.Image, name string) error {
	pusher := child
	if i.ByOperator {
		pusher.user = i.By
		pusher.rights = &auth.Rights{Role: auth.RoleOperator}
	}
	_, err := api.PutImage.Call(ctx, pusher, api.ImageRequest{Ref: name, Digest: i.Digest})
	if err != nil && i.ByOperator { // an operator cannot repeat a name that an app with host access uses
		has, _ := api.ListImages.Call(ctx, child, api.ImagesQuery{Ref: name})
		if slices.ContainsFunc(has, func(o api.ImageStatus) bool { return o.Digest == i.Digest }) {
			return nil
		}
	}
	return err
}

// sendBlob starts or resumes the upload of a blob.
func (m *manager) sendBlob(
	ctx context.Context, child childAPI, b workload.Blob, progress func(offset int64) error,
) error {
	has, err := api.GetBlobUpload.Call(ctx, child, b.Digest)
	if err != nil || has.Complete {
		return err
	}
	f, err := api.GetBlob.Run(ctx, m.h.Router, auth.Admin(child.user), b.Digest)
	if err != nil {
		return fmt.Errorf("the parent's leader cannot read it: %w", err)
	}
	defer f.Close()
	if _, err := f.Seek(has.Offset, io.SeekStart); err != nil {
		return err
	}
	path := fmt.Sprintf("/api/v1/blobs/%s?offset=%d&size=%d", b.Digest, has.Offset, b.Size)
	body := &progressReader{Reader: f, offset: has.Offset, progress: progress}
	return child.send(ctx, http.MethodPatch, path, "application/octet-stream", body, nil)
}

type progressReader struct {
	io.Reader
	offset   int64
	progress func(offset int64) error
}

func (r *progressReader) Read(b []byte) (int, error) {
	if err := r.progress(r.offset); err != nil {
		return 0, err
	}
	n, err := r.Reader.Read(b)
	r.offset += int64(n)
	return n, err
}
