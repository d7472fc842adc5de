package volume

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/node/feature/volume/volumebackup/packs"
	"piccolo.io/piccolo/node/workload"
)

func (c *cluster) backUp(name string) volumebackup.Status {
	c.t.Helper()
	list, err := volumebackup.Now.Run(c.t.Context(), c.Service.Router, auth.Admin("anna"), volumebackup.Selection{Name: name})
	c.Must(err)
	return list[0]
}

func TestBackupUploadsChangesAndRepairsItsPacks(t *testing.T) {
	c, on, key, usb := startBackedUpShop(t)
	ctx, admin := t.Context(), c.As(auth.RoleAdmin)
	dir := filepath.Join(on.volumes, podmanName, "_data")
	video := random(9 << 20)
	wantAdded := func(what string, want int64) {
		t.Helper()
		if a := c.backUp(ref).Archive; a.Added < want || a.Added > want+20_000 || a.Bytes < int64(len(video)) {
			t.Fatalf("%s added %d of %d bytes, want about %d", what, a.Added, a.Bytes, want)
		}
	}
	c.Must(errors.Join(os.Mkdir(dir+"/album", 0o700), os.WriteFile(dir+"/album/video", video, 0o600)))
	wantAdded("the first backup", int64(len(video)))
	first, _ := filepath.Glob(usb + "/*/packs/volumes/shop/*/data/*/*.age")
	wantAdded("a backup without changes", 0)
	c.Must(os.Rename(dir+"/album", dir+"/holiday"))
	wantAdded("a renamed folder", 0)

	pack, err := os.OpenFile(first[0], os.O_WRONLY, 0)
	c.Must(err)
	_, err = pack.WriteAt([]byte("rotten"), 5<<20)
	c.Must(errors.Join(err, pack.Close(), os.WriteFile(dir+"/unsaved", nil, 0o600)))
	restore := RestoreRequest{Volume: ref, Key: string(key.Encode())}
	_, err = Restore.Call(ctx, admin, restore)
	c.WantError(err, api.KindConflict, `"./holiday/video" is in pack`)
	c.Must(os.Remove(dir + "/unsaved")) // so the restore has changed nothing
	if hint := api.Classify(err).Hint; !strings.Contains(hint, "--skip-damaged") {
		t.Errorf("the hint is %q", hint)
	}
	rest := filepath.Join(on.volumes, "piccolo-shop-rest")
	on.Report(func(p workload.Plan, r *workload.Report) {
		on.report(p, r)
		if _, err := os.Stat(rest + "/_data/holiday"); err == nil {
			r.Volumes = append(r.Volumes, filepath.Base(rest))
		}
	})
	on.fake.Intercept(func(_ string, _ http.ResponseWriter, _ *http.Request, serve func()) { serve() }) // allows removals
	asNew := RestoreRequest{Volume: ref, Key: restore.Key, As: "rest"}
	_, err = Restore.Call(ctx, admin, asNew)
	c.WantError(err, api.KindConflict, `"./holiday/video" is in pack`)
	asNew.SkipDamaged = true
	done, err := Restore.Call(ctx, admin, asNew)
	c.Must(err)
	if files, err := os.ReadDir(rest + "/_data/holiday"); len(files) > 0 || err != nil || done[0].Damaged != `"holiday/video"` {
		t.Errorf("the restore returned %+v, and the folder has %v, %v; want it without the video", done, files, err)
	}
	wantAdded("the repair", int64(len(video)))

	list, err := volumebackup.ListArchives.Call(ctx, admin, volumebackup.ArchivesRequest{Selection: volumebackup.Selection{Name: ref}})
	c.Must(err)
	src, err := c.server.backups.Find(ctx, c.server.places.All()[0].Data, volumebackup.Wanted{Key: key, At: list[0].Time})
	c.Must(err)
	defer src.Close()
	c.Must(src.Verify(ctx))
	_, err = Restore.Call(ctx, admin, restore)
	c.Must(err)
	if got, err := os.ReadFile(dir + "/holiday/video"); !bytes.Equal(got, video) {
		t.Errorf("restored %d other bytes, %v", len(got), err)
	}
}

// losingBlobs is a master's store of blobs that has lost those in gone, until they are written again.
type losingBlobs struct {
	api.Blobs
	gone map[string][]byte
}

func (b losingBlobs) Upload(digest string) api.BlobUpload {
	return api.BlobUpload{Digest: digest, Complete: b.gone[digest] == nil}
}

func (b losingBlobs) OpenBlob(digest string) (io.ReadSeekCloser, error) {
	if b.gone[digest] != nil {
		return nil, api.NotFoundf("no such blob")
	}
	return b.Blobs.OpenBlob(digest)
}

func (b losingBlobs) WriteBlob(digest string, _, _ int64, r io.Reader) (api.BlobUpload, error) {
	if content, err := io.ReadAll(r); err != nil || !bytes.Equal(content, b.gone[digest]) {
		return api.BlobUpload{}, errors.Join(errors.New("wrong content"), err)
	}
	delete(b.gone, digest)
	return b.Upload(digest), nil
}

func TestPushedImagesAreBackedUpWithTheCluster(t *testing.T) {
	c, _, key, _ := startBackedUpShop(t)
	ctx, admin := t.Context(), c.As(auth.RoleAdmin)
	layer := random(100_000)
	saved := workload.Blob{Digest: fmt.Sprintf("sha256:%x", sha256.Sum256(layer)), Size: int64(len(layer))}
	absent := workload.Blob{Digest: "sha256:" + strings.Repeat("0", 64), Size: 1}
	_, err := c.server.Blobs.WriteBlob(saved.Digest, 0, saved.Size, bytes.NewReader(layer))
	c.Must(err)
	c.server.KeepImages(func(string) []string { return []string{"shop"} })
	push := func(ref string, blob workload.Blob) {
		_, _, err := c.Master.Apps().PutImage(ctx, workload.Image{Ref: ref, Digest: blob.Digest, Blobs: []workload.Blob{blob}})
		c.Must(err)
	}
	push("shop-project-files:1", saved)
	c.backUp("cluster")

	// The backup that follows the loss must not drop the layer.
	blobs := losingBlobs{c.server.Blobs, map[string][]byte{saved.Digest: layer}}
	c.server.Blobs = blobs
	push("lost:1", absent)
	c.backUp("cluster")
	list, err := volumebackup.ListStatus.Call(ctx, admin, op.None{})
	if lacks := list[len(list)-1].Lacks; err != nil || !slices.Contains(lacks, "image lost:1 (the leader does not have it)") {
		t.Errorf("the status lacks %q, %v", lacks, err)
	}

	done, err := Restore.Call(ctx, admin, RestoreRequest{All: true, Key: string(key.Encode())})
	c.Must(err)
	skipped := slices.ContainsFunc(done, func(r Restored) bool { return r.Volume == "image lost:1" && r.Skipped != "" })
	restored := slices.ContainsFunc(done, func(r Restored) bool { return r.Volume == "image shop-project-files:1" && !r.Time.IsZero() })
	if len(blobs.gone) > 0 || !skipped || !restored {
		t.Errorf("the restore returned %+v, and left %d blobs missing", done, len(blobs.gone))
	}
}

// unreadableBlobs is a master's store of blobs whose contents are wrong until it is repaired.
type unreadableBlobs struct {
	api.Blobs
	path string
}

func (b unreadableBlobs) OpenBlob(string) (io.ReadSeekCloser, error) { return os.Open(b.path) }

func TestRepairedBlobIsBackedUp(t *testing.T) {
	c, _, _, _ := startBackedUpShop(t)
	layer := random(1000)
	blob := workload.Blob{Digest: fmt.Sprintf("sha256:%x", sha256.Sum256(layer)), Size: int64(len(layer))}
	file := filepath.Join(t.TempDir(), "blob")
	c.server.Blobs = unreadableBlobs{c.server.Blobs, file}
	c.server.KeepImages(func(string) []string { return []string{"shop"} })
	c.Must(os.WriteFile(file, make([]byte, len(layer)), 0o600))
	_, _, err := c.Master.Apps().PutImage(t.Context(), workload.Image{Ref: "web:1", Digest: blob.Digest, Blobs: []workload.Blob{blob}})
	c.Must(err)
	lacksImage := func() bool {
		return slices.Contains(c.backUp("cluster").Lacks, "an image that the leader could not read")
	}
	before := lacksImage()
	c.Must(os.WriteFile(file, layer, 0o600))
	if after := lacksImage(); !before || after {
		t.Errorf("the backup lacks the image: %t before the repair, and %t after it", before, after)
	}
}

func TestBackupReplacesTheInstructionsOfAnEarlierRelease(t *testing.T) {
	c, _, _, usb := startBackedUpShop(t)
	readme, _ := filepath.Glob(usb + "/*/about/README.txt")
	c.Must(os.WriteFile(readme[0], []byte("age -d -i recovery.key FILE | zstd -d | tar x"), 0o600))
	c.backUp("cluster")
	if text, err := os.ReadFile(readme[0]); !strings.Contains(string(text), packs.Recipe) {
		t.Errorf("the file has %q, %v", text, err)
	}
}
