package client_test

import (
	"net/http"
	"path/filepath"
	"slices"
	"testing"

	"piccolo.io/piccolo/node/api/client"
)

func TestWaitingEnclosesCallsAndLongOperations(t *testing.T) {
	var seen []string
	c := newHTTP(t, client.HTTPOptions{Socket: filepath.Join(t.TempDir(), "none"), Waiting: func() func() {
		seen = append(seen, "begin")
		return func() { seen = append(seen, "end") }
	}})
	_, _ = c.Do(t.Context(), http.MethodGet, "/api/v1/status", nil, nil) // it fails at once
	_ = c.Stream(t.Context(), http.MethodPost, "/api/v1/backups", nil, nil)
	if want := []string{"begin", "end", "begin", "end"}; !slices.Equal(seen, want) {
		t.Errorf("got %q, want %q", seen, want)
	}
}
