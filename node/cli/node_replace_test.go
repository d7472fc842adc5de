package cli

import (
	"encoding/json"
	"net/http"
	"path/filepath"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/replace"
	"piccolo.io/piccolo/node/feature/volume"
	"piccolo.io/piccolo/node/host/release/releasetest"
	"piccolo.io/piccolo/topology"
)

func TestReplaceRefusesBeforeItContactsTheBoard(t *testing.T) {
	t.Parallel()
	b, c := benchWith(t, func(h *feature.Host) {
		volume.Serve(h)
		replace.Serve(h)
	})
	node := c.Join("attic").Run()
	b.expect("node replace attic", 2, "", "HOST is missing")
	b.expect("node replace ../attic pi@board.invalid", 2, "", "NODE: ")
	b.expect("node replace attic loft=pi@board.invalid", 2, "", "omit loft=")
	b.expect("node replace hall pi@board.invalid", 3, "", "piccolo node add hall=")
	b.expect("node replace attic pi@board.invalid --yes", 4, "", "it is alive")

	c.Skip(-time.Hour)
	node.Lose()
	c.Skip(time.Hour)
	key, dir := releasetest.NewKey(t), t.TempDir()
	releasetest.Write(t, dir, releasetest.Options{Version: "v2.0.0", Key: key, Arches: []string{"amd64"}})
	b.expect("node replace attic pi@board.invalid --release "+dir+" --key "+key.Public, 2, "", "use --yes")
	if got := node.Record().Status; got != topology.StatusNotReady {
		t.Errorf("status without consent = %q, want NotReady", got)
	}
}

func TestReplaceWithoutQuorumNamesTheMasterToRecover(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	cached := b.daemon.handler()
	minority := func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Has("stale") {
			cached.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Content-Type", "application/problem+json")
		w.WriteHeader(http.StatusServiceUnavailable)
		_ = json.NewEncoder(w).Encode(api.Problem{Kind: api.KindUnavailable, Detail: "no quorum"})
	}
	stop, err := serveAt(filepath.Join(b.dir, "run", "piccolo.sock"), http.HandlerFunc(minority))
	if err != nil {
		t.Fatal(err)
	}
	defer stop()
	b.expect("node replace board-2 pi@board.invalid", 5, "", "`piccolo recover` as root on board-1")
}
