package client_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/clusterbackup"
)

// failing is a full disk.
type failing struct{ err error }

func (f failing) Write([]byte) (int, error) { return 0, f.err }

// bundle is a backup that may be refused, or fail after its content.
type bundle struct {
	content         string
	broken, refusal error
}

func (bundle) Close() error { return nil }

func (b bundle) Write(w io.Writer) (clusterbackup.Info, error) {
	_, err := io.WriteString(w, b.content)
	return clusterbackup.Info{}, errors.Join(err, b.broken)
}

type bundles struct {
	api.Backups
	next atomic.Pointer[bundle]
}

func (b *bundles) Prepare(context.Context) (api.Bundle, error) {
	next := b.next.Load()
	return next, next.refusal
}

// TestTruncatedBackupFails checks that a complete backup is saved, and that an interruption on either side is an error.
func TestTruncatedBackupFails(t *testing.T) {
	t.Parallel()
	c, backups := start(t), &bundles{}
	c.Service.Backups = backups
	_, socket, _ := c.Serve()
	h, err := client.NewHTTP(client.HTTPOptions{Socket: socket})
	if err != nil {
		t.Fatal(err)
	}
	defer h.Close()
	content := strings.Repeat("sealed ", 100_000)
	backups.next.Store(&bundle{content: content})
	var out bytes.Buffer
	if err := h.SaveBackup(t.Context(), &out); err != nil || out.String() != content {
		t.Errorf("%d of %d bytes came: %v", out.Len(), len(content), err)
	}
	full := errors.New("disk is full")
	if err := h.SaveBackup(t.Context(), failing{full}); !errors.Is(err, full) {
		t.Errorf("the caller's own error: %v", err)
	}
	backups.next.Store(&bundle{content: content, broken: errors.New("the card is gone")})
	if err := h.SaveBackup(t.Context(), io.Discard); err == nil {
		t.Error("a backup that broke off is taken")
	}
	backups.next.Store(&bundle{refusal: api.Conflictf("there is no recovery key").WithHint("make one")})
	var e *api.Error
	if err := h.SaveBackup(t.Context(), io.Discard); !errors.As(err, &e) || e.Kind != api.KindConflict || e.Hint != "make one" {
		t.Errorf("a refusal: %v", err)
	}
}
