package disk

import (
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/node/workload"
)

// appOf returns an app with one service for each list of volumes. All volumes have one copy, except "plain".
func appOf(services ...string) workload.App {
	app := workload.App{Name: "shop", Volumes: map[string]workload.Volume{}, Protections: map[string]workload.Protection{}}
	for i, volumes := range services {
		s := workload.Service{Name: string(rune('p' + i))}
		for v := range strings.FieldsSeq(volumes) {
			s.Spec.Mounts = append(s.Spec.Mounts, workload.Mount{Type: workload.MountVolume, Source: v, Target: "/" + v})
			if app.Volumes[v] = (workload.Volume{}); v != "plain" {
				app.Protections[v] = workload.Protection{Copies: new(1)}
			}
		}
		app.Services = append(app.Services, s)
	}
	return app
}

func diskOf(volumes ...string) Record {
	r := Record{Record: state.Record{ID: volumes[0], App: "shop"}}
	for _, v := range volumes {
		r.Volumes = append(r.Volumes, Volume{Key: workload.VolumeName("shop", v, workload.Volume{}), Name: v})
	}
	return r
}

func TestVolumesThatShareAServiceOrDiskAreGrouped(t *testing.T) {
	for _, c := range []struct {
		app   workload.App
		disks []Record
		want  string // the volumes and then the disks of each group
	}{
		{appOf("a", "b", "plain"), nil, "a: b:"},
		{appOf("a c", "b d", "c d", "e"), nil, "abcd: e:"},
		{appOf("a", "b"), []Record{diskOf("a", "b")}, "ab:a"},
		{appOf("a b c"), []Record{diskOf("a"), diskOf("b"), diskOf("unused")}, "abc:ab"},
	} {
		var got []string
		for _, g := range groups(c.app, c.disks) {
			var volumes, disks []string
			for _, d := range g.data {
				volumes = append(volumes, d.Name)
			}
			for _, r := range g.disks {
				disks = append(disks, r.ID)
			}
			slices.Sort(volumes)
			slices.Sort(disks)
			got = append(got, strings.Join(volumes, "")+":"+strings.Join(disks, ""))
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("got groups %q, want %q", got, c.want)
		}
	}
}

func TestImpossibleGroupsAreRefusedWithoutAskingNodes(t *testing.T) {
	if err := groups(appOf("a plain"), nil)[0].checkNotTiedToNode(); err == nil || !strings.Contains(err.Error(), "stays on one node") {
		t.Errorf("a plain volume beside a protected one: got %v, want a refusal", err)
	}
	large, shrunk := diskOf("a"), appOf("a")
	large.Size, shrunk.Protections["a"] = 2<<30, workload.Protection{Copies: new(1), Size: 1 << 30}
	for want, g := range map[string]group{
		"separate disks": groups(appOf("a b"), []Record{diskOf("a"), diskOf("b")})[0],
		"cannot shrink":  groups(shrunk, []Record{large})[0],
	} {
		if _, err := new(Service).desiredRecord(t.Context(), g); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestCriticalMasterIsUsedLastOrAsTheWriter(t *testing.T) {
	master := func(id string) bool { return id == "master" }
	for _, c := range []struct {
		candidates string
		copies     int
		want       string
	}{
		{"master a b", 1, "a b master"},
		{"a master", 1, "master a"},
		{"a b master", 2, "master a b"},
		{"master a", 0, "a master"},
		{"a", 1, "a"},
	} {
		if got := strings.Join(orderByQuorumRisk(strings.Fields(c.candidates), master, c.copies), " "); got != c.want {
			t.Errorf("%d copies on %s: got %s, want %s", c.copies, c.candidates, got, c.want)
		}
	}
}

func TestSizeFollowsQuotaOrDataAndNeverShrinks(t *testing.T) {
	const mib = 1 << 20
	for _, c := range []struct{ quota, have, data, want int64 }{
		{0, 0, 0, 1024 * mib},
		{0, 0, 800*mib + 1, 1601 * mib},
		{0, 1024 * mib, 100 * mib, 1224 * mib},
		{0, 64 * mib, 0, 64 * mib},
		{200 * mib, 0, 150 * mib, 200 * mib},
		{200 * mib, 300 * mib, 0, 300 * mib},
	} {
		if got := (Settings{Quota: c.quota}).size(c.have, c.data); got != c.want {
			t.Errorf("size(%d, %d) with quota %d = %d, want %d", c.have, c.data, c.quota, got, c.want)
		}
	}
}
