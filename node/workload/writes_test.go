package workload_test

import (
	"testing"

	"piccolo.io/piccolo/node/workload"
)

func TestWritesOverlapByDataNotByName(t *testing.T) {
	volume := func(key, subpath string, v workload.Volume) workload.Instance {
		mounts := []workload.Mount{{Type: workload.MountVolume, Source: key, Subpath: subpath}}
		return workload.Instance{App: "shop", Spec: workload.ContainerSpec{Mounts: mounts}, Volumes: map[string]workload.Volume{key: v}}
	}
	bind := func(path string, readOnly bool) workload.Instance {
		mounts := []workload.Mount{{Type: workload.MountBind, Source: path, ReadOnly: readOnly}}
		return workload.Instance{App: "shop", Spec: workload.ContainerSpec{Mounts: mounts}}
	}
	options := func(kind, o, device string) workload.Volume {
		return workload.Volume{DriverOpts: map[string]string{"type": kind, "o": o, "device": device}}
	}
	plain := workload.Volume{}
	nfs := volume("a", "", options("nfs", "rw,addr=nas", ":/export/db"))
	for name, c := range map[string]struct {
		a, b workload.Instance
		want bool
	}{
		"renamed key":         {volume("data", "", plain), volume("db", "", workload.Volume{Name: "piccolo-shop-data"}), true},
		"other volume":        {volume("data", "", plain), volume("data2", "", plain), false},
		"subpath":             {volume("data", "", plain), volume("data", "db", plain), true},
		"two subpaths":        {volume("data", "a", plain), volume("data", "b", plain), false},
		"nested path":         {bind("/srv/shop", false), bind("/srv/shop/db", false), true},
		"reader":              {bind("/srv/shop", false), bind("/srv/shop", true), false},
		"socket":              {bind("/run/podman.sock", false), bind("/run/podman.sock", false), false},
		"volume that binds":   {bind("/srv/db", false), volume("db", "", options("none", "bind", "/srv/db")), true},
		"share, two ways":     {nfs, volume("b", "", options("nfs", "rw", "nas:/export/db")), true},
		"share of the board":  {nfs, bind("/mnt/nas/db", false), true},
		"share, other server": {nfs, volume("b", "", options("nfs", "addr=other", ":/export/db")), false},
	} {
		shares := workload.Shares{"/mnt/nas": "nas:/export"}
		a, b := c.a.Writes(), c.b.Writes()
		if got := a.Overlaps(b) || a.Remote(shares).Overlaps(b.Remote(shares)); got != c.want {
			t.Errorf("%s: %q overlaps %q: got %v, want %v", name, a, b, got, c.want)
		}
	}
}
