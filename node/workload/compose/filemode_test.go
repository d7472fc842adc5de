package compose_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload/compose"
)

func TestSecretKeepsMode(t *testing.T) {
	for _, c := range []struct {
		mode     os.FileMode
		user     string
		uid, gid int
		want     uint32
		noted    bool
	}{
		{0o644, "70", 0, 0, 0o444, false}, // as in earlier releases, so that a deploy replaces no container
		{0o755, "", 0, 0, 0o755, false},
		{0o600, "70", 70, 70, 0o600, false},
		{0o640, "70:80", 70, 80, 0o640, false},
		{0o600, "postgres", 0, 0, 0o444, true},
	} {
		dir := t.TempDir()
		key, file := filepath.Join(dir, "key"), filepath.Join(dir, "compose.yaml")
		runtest.OK(t, os.WriteFile(key, []byte("a PRIVATE KEY"), 0o600))
		runtest.OK(t, os.Chmod(key, c.mode))
		runtest.OK(t, os.WriteFile(file, []byte("name: a\nsecrets: {key: {file: key}}\nservices: {db: {image: db, secrets: [key], user: '"+c.user+"'}}"), 0o644))
		r, err := compose.Load(t.Context(), compose.Options{Files: []string{file}})
		runtest.OK(t, err)
		noted := len(r.Warnings) == 1 && strings.Contains(r.Warnings[0].Message, "readable for every user")
		if got := r.App.Services[0].Spec.Secrets[0]; got.UID != c.uid || got.GID != c.gid || got.Mode != c.want || noted != c.noted {
			t.Errorf("mode %o, user %q: got %+v, %v", c.mode, c.user, got, r.Warnings)
		}
	}
}
