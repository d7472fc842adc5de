package podman

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"
)

// Suspicious reports whether a message from Podman or a container suggests that an image is corrupt on disk, as after a
// power cut or on a failing SD card. Use CheckImage to confirm.
func Suspicious(text string) bool {
	text = strings.ToLower(text)
	for _, symptom := range []string{
		"exec format error", "file too short", "invalid elf header", // caused by empty files
		ErrContainerDamaged.Error(), "creating container storage", "layer not known", "error locating item",
		"/overlay/", "/overlay:", "/vfs/dir/",
		"integrity checksum", "unexpected eof", "input/output error", "bad message", "structure needs cleaning",
		"nil pointer dereference", // Podman 4.3, if an image's layer is missing
	} {
		if strings.Contains(text, symptom) {
			return true
		}
	}
	return false
}

// CheckImage verifies an image by exporting it, which makes Podman compare every file with the checksums recorded at
// pull time. It reads the whole image and temporarily needs as much free disk space. Errors match ErrImageDamaged,
// ErrImageNotFound, ErrNoSpace or ErrDown.
func (e *Engine) CheckImage(ctx context.Context, ref string) error {
	return e.CheckImageWithProgress(ctx, ref, func(string) {})
}

// CheckImageWithProgress is like CheckImage, and calls progress regularly, because Podman can be silent for minutes.
func (e *Engine) CheckImageWithProgress(ctx context.Context, ref string, progress func(line string)) error {
	op := "save image " + ref
	bounded, cancel := context.WithTimeout(ctx, e.limits.Transfer)
	var reporter sync.WaitGroup
	defer reporter.Wait()
	defer cancel()
	reporter.Go(func() {
		for bounded.Err() == nil {
			progress("checking whether image " + ref + " is damaged on the disk")
			select {
			case <-time.After(10 * time.Second):
			case <-bounded.Done():
			}
		}
	})
	answer, err := e.streamWithin(bounded, request{
		op:      op,
		path:    "/images/%s/get",
		values:  []string{ref},
		query:   url.Values{"format": {"oci-archive"}},
		missing: ErrImageNotFound,
	}, e.limits.Transfer)
	if errors.Is(err, ErrRejected) && !errors.Is(err, ErrNoSpace) {
		return fmt.Errorf("check image %s: %w: %w", ref, ErrImageDamaged, err)
	}
	if err != nil {
		return err
	}
	defer answer.Close()
	if _, err := io.Copy(io.Discard, answer); err != nil {
		return classify(ctx, op+" on "+e.socket, err)
	}
	return nil
}

// Unreadable reports whether an error from Engine.Image means that the image exists, but is damaged.
func Unreadable(err error) bool { return errors.Is(err, ErrRejected) && Suspicious(err.Error()) }

// pullIntact pulls an image, and does so again if the result is damaged. A power cut during a pull leaves empty layers
// that Podman reuses in every later pull, and that can be removed only together with an image.
func (e *Engine) pullIntact(
	ctx context.Context, ref string, o PullOptions, want Platform, progress func(string),
) (Image, error) {
	id, err := e.pull(ctx, ref, o, want, progress)
	if err != nil {
		return Image{}, err
	}
	image, damage := e.Image(ctx, id)
	if damage == nil && o.Suspect {
		if err := e.CheckImageWithProgress(ctx, id, progress); errors.Is(err, ErrImageDamaged) {
			damage = err
		}
	}
	if !Unreadable(damage) && !errors.Is(damage, ErrImageDamaged) {
		return image, damage
	}
	e.log.Warn("pulled image has damaged layers; removing it and pulling it again", "image", ref, "error", damage)
	defer e.restoreNames(ctx, image)
	// Podman removes an image with several names only by force, which would also remove its containers.
	if err = e.RemoveImage(ctx, id); err != nil && !errors.Is(err, ErrInUse) {
		untag := request{
			op:     "untag image " + id,
			method: http.MethodPost,
			path:   "/images/%s/untag",
			values: []string{id},
		}
		err = errors.Join(e.ask(ctx, untag), e.RemoveImage(ctx, id))
	}
	if err != nil {
		return Image{}, fmt.Errorf("%w; cannot remove the image to pull it again: %w", damage, err)
	}
	if id, err = e.pull(ctx, ref, o, want, progress); err != nil {
		return Image{}, err
	}
	return e.Image(ctx, id)
}

// restoreNames gives an image its earlier names again, which may include the user's.
func (e *Engine) restoreNames(ctx context.Context, was Image) {
	for _, name := range was.Names {
		if err := e.Tag(ctx, was.ID, name); err != nil {
			e.log.Warn("cannot restore the name of a damaged image", "image", name, "error", err)
		}
	}
}
