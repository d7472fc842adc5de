package volume

import (
	"os"
	"path/filepath"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/podman/podmantest"
)

func TestListedVolumeIsMeasuredWithoutPodman(t *testing.T) {
	c, ctx := startShop(t, workload.Protection{}), t.Context()
	b := c.boards[c.Main.ID]
	v, err := b.podman.EnsureVolume(ctx, podman.Volume{Name: "photos"})
	c.Must(err)
	c.Must(os.WriteFile(filepath.Join(v.Mountpoint, "photo"), []byte("pixels"), 0o600))
	measure := func() (transfer.Usage, error) {
		return transfer.On(c.server.Host, b.ID).StatForDisplay(ctx, transfer.Place{Volume: v.Name})
	}
	if u, err := measure(); err != nil || u.Bytes == 0 {
		t.Fatalf("before Podman has listed it: got %+v, %v; want its size", u, err)
	}

	b.fake.Hang(podmantest.OpVolumes)
	if u, err := measure(); err != nil || u.Bytes == 0 {
		t.Fatalf("while Podman hangs: got %+v, %v; want its size", u, err)
	}
	b.fake.Thaw()

	c.Must(os.RemoveAll(filepath.Dir(v.Mountpoint)))
	_, err = measure()
	c.WantError(err, api.KindUnavailable, "are missing")
}
