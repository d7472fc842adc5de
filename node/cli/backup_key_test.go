package cli

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/clusterbackup"
)

// The key file must be kept if the response was lost, because the masters may have accepted the key.
func TestRecoveryKeyKeptIfPossiblyActive(t *testing.T) {
	for name, x := range map[string]struct {
		answer *api.Error
		code   int
		errs   string
		stays  bool
	}{
		"no majority":   {api.Unavailablef("set the recovery key: no quorum"), 5, "the new key may already be active", true},
		"already there": {api.Conflictf("the cluster has one"), 4, "the cluster has one", false},
		"not allowed":   {&api.Error{Kind: api.KindDenied, Message: "not you"}, 6, "not you", false},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBench(t)
			b.daemon.keyError, b.daemon.keyless = x.answer, true
			b.serve()
			file := filepath.Join(b.dir, "recovery.key")
			b.want(x.code, b.do(t.Context(), "backup", "key", file), "", x.errs)
			text, err := os.ReadFile(file)
			if x.stays {
				if err == nil {
					_, err = clusterbackup.ParseKey(text)
				}
				if err != nil {
					t.Error(err)
				}
			} else if !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("the key that does not count lies there: %v", err)
			}
		})
	}
}
