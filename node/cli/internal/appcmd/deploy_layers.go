package appcmd

import (
	"bufio"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/imagecmd"
	"piccolo.io/piccolo/node/feature/images/archive"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/node/workload/streamproto"
)

// pushLayers pushes the large read-only directories as images, and lists their layers in their secrets.
func (a *Commands) pushLayers(ctx context.Context, conn *client.HTTP, read *compose.Result) error {
	if len(read.Layered) == 0 {
		return nil
	}
	dir, err := os.MkdirTemp(cmp.Or(os.Getenv("TMPDIR"), "/var/tmp"), "piccolo-push-*") // /tmp may be a tmpfs
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }() // best effort
	for _, l := range read.Layered {
		a.Step("packing " + display.Sanitize(l.Source))
		image, list, err := packLayers(ctx, dir, l)
		if err != nil {
			return api.Invalidf("cannot upload %s: %w", l.Source, err)
		}
		pusher := &imagecmd.Pusher{Session: a.Session, Conn: conn, Pause: imagecmd.SendPause}
		if _, err := pusher.Send(ctx, l.Image, image); err != nil {
			return fmt.Errorf("cannot upload %s: %w", l.Source, err)
		}
		for n, f := range read.Files {
			if f.Kind == workload.KindSecret && f.Name == l.Secret {
				read.Files[n].Content, _ = json.Marshal(list) // cannot fail
			}
		}
	}
	return nil
}

// packLayers writes the blobs of a directory's image to dir.
func packLayers(
	ctx context.Context,
	dir string,
	l compose.Layered,
) (image archive.Image, list workload.Layers, err error) {
	add := func(mediaType string, write func(io.Writer) error) (descriptor string, err error) {
		sum := sha256.New()
		file, err := imagecmd.SaveTo(dir, func(w io.Writer) error {
			buffered := bufio.NewWriterSize(io.MultiWriter(w, sum), streamproto.MaxPiece)
			return cmp.Or(write(buffered), buffered.Flush(), ctx.Err())
		})
		info, missing := os.Stat(file)
		if err = cmp.Or(err, missing); err != nil {
			return "", err
		}
		image.Digest = fmt.Sprintf("sha256:%x", sum.Sum(nil)) // the manifest is last
		image.Blobs = append(image.Blobs, archive.Blob{
			Blob: workload.Blob{Digest: image.Digest, Size: info.Size()},
			Path: file,
		})
		return fmt.Sprintf(`{"mediaType":"application/vnd.oci.image.%s","digest":%q,"size":%d}`,
			mediaType, image.Digest, info.Size()), nil
	}
	text := func(format string, args ...any) func(io.Writer) error {
		return func(w io.Writer) error {
			_, err := fmt.Fprintf(w, format, args...)
			return err
		}
	}
	var layers []string
	list.Bytes = l.Bytes
	err = l.Write(func(write func(io.Writer) error) error {
		layer, err := add("layer.v1.tar+gzip", write)
		layers = append(layers, layer)
		list.Digests = append(list.Digests, image.Digest)
		return err
	})
	if err != nil {
		return image, list, err
	}
	config, err := add("config.v1+json", text("{}"))
	if err == nil {
		_, err = add("", text(`{"schemaVersion":2,"config":%s,"layers":[%s]}`, config, strings.Join(layers, ",")))
	}
	return image, list, err
}
