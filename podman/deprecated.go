package podman

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
)

// ArchiveFormat is the archive format of SaveImage.
//
// Deprecated: Run podman save.
type ArchiveFormat string

// Archive formats.
//
// Deprecated: Run podman save.
const (
	ArchiveDocker ArchiveFormat = "docker-archive"
	ArchiveOCI    ArchiveFormat = "oci-archive"
)

// SaveImage writes an image to w as a tar archive, within Timeouts.Transfer.
//
// Deprecated: Run podman save.
func (e *Engine) SaveImage(ctx context.Context, ref string, format ArchiveFormat, w io.Writer) error {
	op := "save image " + ref
	if format != ArchiveDocker && format != ArchiveOCI {
		return fmt.Errorf("%s: %w", op, bad("format", "%q must be %s or %s", format, ArchiveDocker, ArchiveOCI))
	}
	ctx, cancel := context.WithTimeout(ctx, e.limits.Transfer)
	defer cancel()
	archive, err := e.streamWithin(ctx, request{
		op: op, path: "/images/%s/get", values: []string{ref}, query: url.Values{"format": {string(format)}}, missing: ErrImageNotFound,
	}, e.limits.Transfer)
	if err != nil {
		return err
	}
	defer archive.Close()
	if _, err := io.Copy(w, archive); err != nil {
		return fmt.Errorf("%s: %w", op, err)
	}
	return nil
}

// Kill sends a signal such as "SIGHUP", "HUP" or "1" to a container's first process.
//
// Deprecated: Use [Engine.Stop] to stop a container.
func (e *Engine) Kill(ctx context.Context, id, name string) error {
	n, ok := signal(name)
	if !ok {
		return bad("signal", "unknown signal %q", name)
	}
	return e.ask(ctx, request{
		op: "signal container " + id, method: http.MethodPost, path: "/containers/%s/kill", values: []string{id},
		query: url.Values{"signal": {strconv.Itoa(int(n))}},
	})
}

// Healthcheck runs a container's health check, and returns the resulting health and the check's output. It returns an
// error if the check does not finish within Timeouts.Act.
//
// Deprecated: Use [Engine.Exec] to run the check's command.
func (e *Engine) Healthcheck(ctx context.Context, id string) (health Health, output string, err error) {
	err = e.ask(ctx, request{op: "check container " + id, path: "/containers/%s/healthcheck", values: []string{id}})
	if err != nil && !strings.Contains(err.Error(), "exceeded timeout") { // Podman records that as a failed check
		return HealthNone, "", err
	}
	type inspected struct {
		State struct {
			Health struct {
				Status string
				Log    []struct{ Output string }
			}
		}
	}
	r := request{op: "inspect container " + id, path: "/containers/%s/json", values: []string{id}}
	in, err := fetch(ctx, e, r, decodeJSON[inspected])
	if log := in.State.Health.Log; len(log) > 0 {
		output = strings.TrimSpace(log[len(log)-1].Output)
	}
	return toHealth(in.State.Health.Status), output, err
}
