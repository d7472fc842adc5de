package volumebackup

import (
	"archive/tar"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/volume/capture"
	"piccolo.io/piccolo/node/feature/volume/tarstream"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// The images that only the masters have are backed up with the cluster, like a volume that has a file for each blob. They
// include the large read-only directories of projects.
const (
	// imagesName is the name of that task, which no volume can have, and imagesDir its directory on a target.
	imagesName, imagesDir = "/images", "images"
	// imagesEvery only sets how many of its backups stay whatever their dates: see Series.expired.
	imagesEvery = 12 * time.Hour
	// maxTags keeps the list of the blobs that a backup lacks within maxManifest.
	maxTags = 5000
)

// ownImages returns the images that were pushed to the cluster, and that a revision of an app uses.
func (s *Service) ownImages() []workload.Image {
	return slices.DeleteFunc(s.h.Images().Images(), func(i workload.Image) bool {
		return i.Registry != "" || len(i.UsedBy) == 0
	})
}

// blobSizes returns the sizes of the blobs of images, by digest.
func blobSizes(images []workload.Image) map[string]int64 {
	sizes := map[string]int64{}
	for _, i := range images {
		for _, b := range i.Blobs {
			sizes[b.Digest] = b.Size
		}
	}
	return sizes
}

func (s *Service) hasBlob(digest string) bool {
	blob, err := s.h.Blobs.OpenBlob(digest)
	return err == nil && blob.Close() == nil
}

// incompleteImages returns those of ownImages of which this master lacks a blob.
func (s *Service) incompleteImages() []workload.Image {
	return slices.DeleteFunc(s.ownImages(), func(i workload.Image) bool {
		return !slices.ContainsFunc(i.Blobs, func(b workload.Blob) bool { return !s.hasBlob(b.Digest) })
	})
}

// attemptImages backs up the images to the target of the cluster's task.
func (s *Service) attemptImages(ctx context.Context, st *Store, cluster task) error {
	if len(s.ownImages()) == 0 {
		if earlier, err := st.archives(ctx, imagesDir); len(earlier) == 0 {
			return err
		}
	}
	t := task{BackupPolicy: cluster.BackupPolicy, name: imagesName}
	t.Every = topology.Duration(imagesEvery)
	uploads, err := s.updateArchives(ctx, st, []task{t}, false)
	if len(uploads) > 0 {
		s.withState(cluster, func(st *state) { st.lacksImages = uploads[0].newest().incomplete })
	}
	return Explain(err, "its state is stored, but its images are not")
}

// describeImages sets u.meta from the blobs that are wanted, and those that this master has.
func (s *Service) describeImages(u *upload) {
	u.blobs = blobSizes(s.ownImages())
	version := sha256.New()
	var total int64
	for _, digest := range slices.Sorted(maps.Keys(u.blobs)) {
		fmt.Fprintln(version, digest, s.hasBlob(digest))
		total += u.blobs[digest]
	}
	size := strconv.FormatInt(total, 10)
	u.meta = map[string]string{
		metaVersion: fmt.Sprintf("%x", version.Sum(nil)), metaIndex: "true", metaSize: size, metaSpace: size,
	}
}

func (s *Service) putImages(ctx context.Context, st *Store, u *upload) error {
	uploads := []*upload{u}
	defer closeWriters(uploads)
	if err := s.beginPacks(ctx, st, uploads); err != nil {
		return err
	}
	stamps := u.writer.Stamps()
	known, err := capture.ReadStamps(stamps, stamps.Size())
	if err != nil {
		return err
	}
	err = storeArchives(ctx, st, uploads, nil, func(out []io.Writer) error { return s.writeBlobs(u, known, out[0]) })
	if err != nil {
		return err
	}
	return publish(ctx, st, uploads)
}

func blobPath(digest string) string { return "./" + strings.Replace(digest, ":", "-", 1) }

// writeBlobs writes the archive of the blobs. One that the target has stays in the backup even if this master lacks it, as
// it does after the cluster was restored.
func (s *Service) writeBlobs(u *upload, known []capture.Stamp, out io.Writer) error {
	archive := tarstream.NewWriter(out)
	if err := archive.Add(&tar.Header{Typeflag: tar.TypeDir, Name: "./", Mode: 0o700}, nil); err != nil {
		return err
	}
	var lacking []string
	for _, digest := range slices.Sorted(maps.Keys(u.blobs)) {
		sum := sha256.Sum256([]byte(digest))
		c := tarstream.Content{Stamp: capture.Stamp(sum[:]), Size: u.blobs[digest]}
		c.Omitted = slices.Contains(known, c.Stamp)
		h := &tar.Header{Name: blobPath(digest), Mode: 0o600, PAXRecords: map[string]string{}}
		c.AddTo(h)

		var err error
		if c.Omitted {
			err = archive.Add(h, nil)
		} else if blob := s.openIntact(digest); blob != nil {
			h.Size = c.Size
			err = errors.Join(archive.Add(h, blob), blob.Close())
		} else {
			lacking = append(lacking, tagOf(digest))
		}
		if err != nil {
			return err
		}
	}
	if len(lacking) > 0 {
		u.meta[metaIncomplete] = strings.Join(lacking[:min(len(lacking), maxTags)], " ")
	}
	return archive.Close()
}

// tagOf returns a short name for a blob, for the metadata that the target can read.
func tagOf(digest string) string { return fmt.Sprintf("%.4x", sha256.Sum256([]byte(digest))) }

// canComplete reports whether this master now has one of the blobs that a backup lacks.
func (s *Service) canComplete(m Manifest, blobs map[string]int64) bool {
	for digest := range blobs {
		if !strings.Contains(m.Meta[metaIncomplete], tagOf(digest)) {
			continue
		}
		if blob := s.openIntact(digest); blob != nil {
			_ = blob.Close() // read-only
			return true
		}
	}
	return false
}

// spareLastCopies returns the expired backups of the images without those that may have the last copy of a blob. For each
// blob that the newest backup lacks, that is the last one that did not lack it.
func (s *Store) spareLastCopies(ctx context.Context, list []Archive, expired []string) ([]string, error) {
	var lacking []string
	for i, a := range slices.Backward(list) {
		isNewest := i == len(list)-1
		if len(expired) == 0 || !isNewest && len(lacking) == 0 {
			break
		}
		meta, err := s.Meta(ctx, a.Name)
		if err != nil || isNewest && meta == nil {
			return nil, err
		}
		before := len(lacking)
		if isNewest {
			lacking = strings.Fields(meta[metaIncomplete])
		} else if meta != nil {
			lacking = slices.DeleteFunc(lacking, func(tag string) bool { return !strings.Contains(meta[metaIncomplete], tag) })
		}
		if len(lacking) < before || meta == nil {
			expired = slices.DeleteFunc(expired, func(name string) bool { return name == a.Name })
		}
	}
	return expired, nil
}

// openIntact returns a blob, or nil if this master has none that matches the digest.
func (s *Service) openIntact(digest string) io.ReadCloser {
	blob, err := s.h.Blobs.OpenBlob(digest)
	if err != nil {
		return nil
	}
	sum := sha256.New()
	_, readErr := io.Copy(sum, blob)
	_, seekErr := blob.Seek(0, io.SeekStart)
	if readErr != nil || seekErr != nil || digest != fmt.Sprintf("sha256:%x", sum.Sum(nil)) {
		_ = blob.Close() // read-only
		return nil
	}
	return blob
}

// lacking returns Status.Lacks of the cluster's backup.
func (s *Service) lacking(lacksImages bool) (names []string) {
	if lacksImages {
		for _, i := range s.incompleteImages() {
			names = append(names, "image "+i.Ref+" (the leader does not have it)")
		}
		if len(names) == 0 {
			names = append(names, "an image that the leader could not read")
		}
	}
	for _, app := range s.h.Apps() {
		for _, service := range app.Services {
			image := service.Spec.Image
			neverPulled := service.Spec.PullPolicy == workload.PullNever || strings.HasPrefix(image, "localhost/")
			if neverPulled && !strings.Contains(image, "@") { // a pushed image has a digest
				names = append(names, "image "+image+" (not pushed)")
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// RestoredImage is the outcome of RestoreImages for one image.
type RestoredImage struct {
	Ref string
	// Time is that of the backup. It is zero if the image is still missing. Err is then set, unless no backup has it.
	Time time.Time
	Err  error
}

// LacksImages reports whether RestoreImages has anything to do.
func (s *Service) LacksImages() bool { return len(s.incompleteImages()) > 0 }

// RestoreImages gives this master the pushed images that it lacks, from the target w.From or else from any. The other
// nodes fetch them from there.
func (s *Service) RestoreImages(ctx context.Context, w Wanted) (results []RestoredImage) {
	images := s.incompleteImages()
	r := &imageRestore{Service: s, Wanted: w, missing: blobSizes(images), found: map[string]time.Time{}}
	maps.DeleteFunc(r.missing, func(digest string, _ int64) bool { return s.hasBlob(digest) })
	var failure error
	for _, t := range s.targets.Values() {
		if len(r.missing) > 0 && (w.From == "" || w.From == t.Name) {
			failure = cmp.Or(failure, r.fromTarget(ctx, t.Name))
		}
	}

	for _, i := range images {
		result := RestoredImage{Ref: i.Ref}
		for _, b := range i.Blobs {
			if _, missing := r.missing[b.Digest]; missing {
				result = RestoredImage{Ref: i.Ref, Err: Explain(failure, "cannot restore image %s", i.Ref)}
				break
			}
			result.Time = cmp.Or(result.Time, r.found[b.Digest])
		}
		results = append(results, result)
	}
	return results
}

// imageRestore is a call of RestoreImages.
type imageRestore struct {
	*Service
	Wanted
	// missing has the sizes of the blobs to restore, and found the times of the backups that had the others.
	missing map[string]int64
	found   map[string]time.Time
}

// fromTarget searches the backups on a target, the newest first. It returns the first error, but tries all of them.
func (r *imageRestore) fromTarget(ctx context.Context, name string) (failure error) {
	st, err := r.openFor(ctx, name, r.Key, r.TrustOldKeys)
	if err != nil {
		return err
	}
	defer st.Close()
	list, failure := st.archives(ctx, imagesDir)
	for _, a := range slices.Backward(list) {
		if len(r.missing) > 0 {
			failure = cmp.Or(failure, r.fromBackup(ctx, &Source{Archive: a, Store: st}))
		}
	}
	return failure
}

func (r *imageRestore) fromBackup(ctx context.Context, src *Source) (failure error) {
	m, err := src.Store.Manifest(ctx, src.Name)
	if err != nil {
		return err
	}
	if src.Index, err = src.Store.openIndex(ctx, imagesDir, m, r.Key); err != nil {
		return err
	}
	for _, digest := range slices.Sorted(maps.Keys(r.missing)) {
		err := src.ReadPath(ctx, blobPath(digest), func(archive io.Reader) error { return r.addBlob(ctx, digest, archive) })
		if err == nil {
			delete(r.missing, digest)
			r.found[digest] = src.Time
		} else if api.Classify(err).Kind != api.KindNotFound {
			failure = cmp.Or(failure, err)
		}
	}
	return failure
}

// addBlob stores the file in an archive. The store checks it against the digest.
func (r *imageRestore) addBlob(ctx context.Context, digest string, in io.Reader) error {
	archive := tarstream.NewReader(in)
	for {
		h, err := archive.Next()
		if err != nil {
			return err
		} else if h.Typeflag == tar.TypeReg {
			break
		}
	}
	have := r.h.Blobs.Upload(digest)
	if have.Complete {
		return nil
	}
	size := r.missing[digest]
	content := io.TeeReader(archive, op.Counting(ctx, "restoring the cluster's images", size, io.Discard))
	if _, err := io.CopyN(io.Discard, content, have.Offset); err != nil {
		return err
	}
	_, err := r.h.Blobs.WriteBlob(digest, have.Offset, size, content)
	return err
}
