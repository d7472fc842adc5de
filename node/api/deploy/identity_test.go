package deploy

import (
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/node/workload/tree"
)

func TestNewAppResemblesARemovedOneWithAllItsData(t *testing.T) {
	mounts := []workload.Mount{
		{Type: workload.MountVolume, Source: "rows", Target: "/rows"},
		{Type: workload.MountBind, Source: workload.OwnPath("shop", "files"), Target: "/files"},
	}
	app := workload.App{Name: "shop", Services: []workload.Service{{Name: "db", Spec: workload.ContainerSpec{Mounts: mounts}}}}
	old := []string{"piccolo-old-store-rows", workload.OwnPath("old-store", "files")}
	for name, c := range map[string]struct {
		leftovers []string
		want      string
	}{
		"all of its data":      {old, "old-store"},
		"a part of it":         {old[:1], ""},
		"parts of two apps":    {[]string{old[0], workload.OwnPath("wiki", "files")}, ""},
		"also data of its own": {append([]string{"piccolo-shop-rows"}, old...), ""},
	} {
		if got := ResemblesRemoved(app, c.leftovers); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestEachEditGetsANewDeliveryInChildClusters(t *testing.T) {
	deliver := func(before workload.App, sum string) workload.App {
		mounts := []workload.Mount{{Type: workload.MountBind, Source: workload.OwnPath("shop", "conf"), Target: "/conf"}}
		read := compose.Result{
			App: workload.App{Name: "shop", Services: []workload.Service{{Spec: workload.ContainerSpec{Mounts: mounts}}}},
			Writable: []compose.Writable{{
				Name:   "conf",
				Files:  tree.Tree{".": {Sum: sum}},
				Secret: compose.File{Name: "archive", Content: []byte(sum)},
			}},
		}
		if err := DeliverToChildren(&read, before); err != nil || len(read.Files) != 1 {
			t.Fatalf("got %d files and error %v, want the archive", len(read.Files), err)
		}
		return read.App
	}
	id := func(app workload.App) string { return app.Deliveries()["conf"] }
	first := deliver(workload.App{}, "one")
	edited := deliver(first, "two")
	if got := id(deliver(edited, "two")); got != id(edited) || got == id(first) {
		t.Errorf("deliveries = %s, %s and %s, want a new one only for the edit", id(first), id(edited), got)
	}
	if got := id(deliver(edited, "one")); got == id(first) || tree.DigestOf(got) != id(first) {
		t.Errorf("delivery of the first files again = %s, want a new ID with the digest %s", got, id(first))
	}
}

func TestNewAppResemblesOneWithOnlyAnonymousData(t *testing.T) {
	with := func(name, image string) workload.App {
		return workload.App{Name: name, Services: []workload.Service{{Name: "db", Spec: workload.ContainerSpec{Image: image}}}}
	}
	old := with("shop", "postgres:17")
	if !ResemblesApp(with("store", "postgres:18"), old, []string{"db"}) {
		t.Error("the renamed app would start without the anonymous volume")
	}
	if ResemblesApp(with("store", "postgres:18"), old, nil) || ResemblesApp(with("wiki", "mariadb"), old, []string{"db"}) {
		t.Error("an app without data, or with another program, counts as renamed")
	}
}
