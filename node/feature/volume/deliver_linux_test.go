package volume

import (
	"errors"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
)

// A removed app is deployed again while the node with its project path is away.
func TestComparisonWaitsForARestartingNode(t *testing.T) {
	c := startShop(t, workload.Protection{})
	var attic *board
	for _, b := range c.boards {
		if b.Name == "attic" {
			attic = b
		}
	}
	path := workload.OwnPath("wiki", "data")
	c.Must(c.server.places.Set(t.Context(), attic.ID, workload.Data{App: "wiki", Key: "wiki:" + path, Path: path}))
	compare := func(overwrite ...string) (deploy.FilesComparison, error) {
		r := deploy.FilesRequest{App: "wiki", Name: "data", Digest: "abc", Overwrite: overwrite}
		r.From = strings.NewReader("{}")
		return deploy.CompareFiles.Run(t.Context(), c.Service.Router, auth.Admin("anna"), r)
	}

	attic.Lose()
	for _, overwrite := range [][]string{nil, {"note"}} {
		c.Skip(attic.Record().LostAt().Sub(c.Now()))
		if _, err := compare(overwrite...); !errors.Is(err, op.ErrInterrupted) {
			t.Errorf("just after the loss, overwriting %v: got %v, want an interruption", overwrite, err)
		}
	}

	c.Skip(time.Minute)
	if _, err := compare("note"); err == nil || errors.Is(err, op.ErrInterrupted) {
		t.Errorf("after a minute, with a choice: got %v, want a final error", err)
	}
	got, err := compare()
	c.Must(err)
	if want := "its node attic is lost; deploy again when the node is back"; !strings.HasSuffix(got.Skipped, want) {
		t.Errorf("after a minute: got the warning %q, want it to end with %q", got.Skipped, want)
	}
}
