package cli

import (
	"net/http"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature/volume"
	"piccolo.io/piccolo/node/workload"
)

func TestShortVolumeNameResolvesIfUnambiguous(t *testing.T) {
	t.Parallel()
	b, mux := newBench(t), http.NewServeMux()
	var list []volume.VolumeCopy
	for _, v := range [][2]string{{"shop", "pgdata"}, {"shop", "files"}, {"blog", "files"}, {"blog", "shop"}} {
		list = append(list, volume.VolumeCopy{KeptVolume: workload.KeptVolume{App: v[0], Volume: v[1]}})
	}
	mux.HandleFunc("GET /api/v1/volumes/copies", func(w http.ResponseWriter, _ *http.Request) {
		b.daemon.write(w, http.StatusOK, "application/json", list)
	})
	mux.HandleFunc("GET /api/v1/volumes/{volume}", func(w http.ResponseWriter, r *http.Request) {
		b.daemon.refuse(w, api.NotFoundf("asked for <%s>", r.PathValue("volume")))
	})
	b.serveWith(mux)
	b.expect("volume show pgdata", 3, "", "<shop/pgdata>")
	b.expect("volume show shop", 3, "", "<shop>")
	b.expect("volume show files", 4, "", "shop/files or blog/files")
	b.expect("volume show shop/db", 3, "", "this app has shop/pgdata, shop/files")
	b.expect("volume rm pgdata --yes", 3, "", "requires its full name")
}
