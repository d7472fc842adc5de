package cli

import (
	"os"
	"path/filepath"
	"testing"
)

// A new service with a host path is pinned to this node and gets its directories. An existing one keeps its node.
func TestDeployPinsBindMounts(t *testing.T) {
	b := newBench(t)
	b.serve()
	for _, c := range []struct {
		app, reported string
		made          bool
	}{
		{"shop", "nothing is pinned", false},
		{"fresh", "web of fresh is pinned to board-1", true},
		{"blog", "web of blog is pinned to board-2", false},
		{"moved", "web of moved is pinned to board-1", true}, // its previous node was removed
	} {
		text := "name: " + c.app + "\nservices: {web: {image: 'localhost/web:1', volumes: ['" + filepath.Join(b.dir, c.app) + ":/data']}}\n"
		b.want(0, b.do(t.Context(), "deploy", "--detach", b.write("compose.yaml", text)), "", "")
		got := "nothing is pinned"
		select {
		case got = <-b.daemon.last:
		default:
		}
		if got != c.reported {
			t.Errorf("%s: %s, want %s", c.app, got, c.reported)
		}
		if _, err := os.Stat(filepath.Join(b.dir, c.app)); (err == nil) != c.made {
			t.Errorf("directory of app %s: stat returned %v; want it to exist: %t", c.app, err, c.made)
		}
	}
}
