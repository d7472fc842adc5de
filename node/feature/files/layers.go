package files

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
)

func (u fileUse) layered() bool { return u.Layers("") != "" }

// Prefetch downloads and unpacks the large directories of an instance, so that its predecessor can run meanwhile. It
// calls begin before each one.
func (f *Files) Prefetch(ctx context.Context, i workload.Instance, begin func()) error {
	for _, u := range usesOf(i) {
		if u.layered() {
			begin()
			if err := f.unpack(ctx, u); err != nil {
				return fmt.Errorf("get the files for %s: %w", u.Target, err)
			}
		}
	}
	return nil
}

// unpackLayers is unpack for a secret that holds workload.Layers.
func (f *Files) unpackLayers(ctx context.Context, u fileUse, dir string) error {
	exists := func() bool {
		f.unpacking.Lock()
		defer f.unpacking.Unlock()
		_, err := os.Stat(dir)
		return err == nil
	}
	if exists() {
		return nil
	}
	f.layering.Lock()
	defer f.layering.Unlock()
	if exists() {
		return nil
	}
	var list workload.Layers
	content, err := f.content(ctx, u)
	if err = cmp.Or(err, json.Unmarshal(content, &list)); err != nil {
		return err
	}
	temp := f.scratch() + workload.LayersMark
	defer func() { _ = remove(temp) }() // the next one tries again
	if err := cmp.Or(remove(temp), os.MkdirAll(temp, 0o700)); err != nil {
		return err
	}
	if free, _, err := disk.Space(temp); err == nil && free-transfer.Reserve < list.Bytes {
		return fmt.Errorf("not enough disk space: %s needed, %s free",
			op.Bytes(list.Bytes+transfer.Reserve), op.Bytes(free))
	}
	root, err := os.OpenRoot(temp)
	if err != nil {
		return err
	}
	defer root.Close()
	x := newExtractor(root, min(list.Bytes, workload.MaxLayeredBytes), workload.MaxLayeredFiles)
	for _, digest := range list.Digests {
		if err := f.addLayer(ctx, x, digest); err != nil {
			return err
		}
	}
	if err := x.finish(); err != nil {
		return err
	}
	return publish(ctx, temp, dir)
}

func (f *Files) addLayer(ctx context.Context, x *extractor, digest string) error {
	if !imageref.ValidDigest(digest) {
		return fmt.Errorf("invalid layer %.80q", digest)
	}
	defer f.opts.Hold(digest)()
	path, err := f.opts.Fetch(ctx, digest)
	if err != nil {
		return err
	}
	layer, err := os.Open(path)
	if err != nil {
		return err
	}
	defer layer.Close()
	return x.archive(layer)
}
