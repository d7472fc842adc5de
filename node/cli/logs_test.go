package cli

import (
	"fmt"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/lastlog"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/podman/podmantest"
)

func TestPreviousLogs(t *testing.T) {
	t.Parallel()
	b, c := benchWith(t, lastlog.Serve)
	fake := podmantest.NewFake(t, "5.4.2")
	engine, err := podman.New(podman.Options{Socket: fake.Socket()})
	c.Must(err)
	var node *feature.Node
	c.Main.Run(func(n *feature.Node) { node, n.Podman = n, engine }, lastlog.ServeNode)
	remove := func(app, service string, lines ...string) {
		id, err := engine.Create(t.Context(), podman.Spec{Name: service, Image: podmantest.Image})
		c.Must(err)
		for _, line := range lines {
			fake.Say(id, "stdout", line+"\n")
		}
		node.Containers = func() []podman.Container {
			return []podman.Container{{ID: id, Name: service, Labels: map[string]string{workload.LabelApp: app, workload.LabelService: service}}}
		}
		node.Removing(t.Context(), id)
		fake.Drop(id)
	}
	remove("shop", "web", "replaced")
	remove("shop", "web", "starting", "panic")
	remove("shop", "db", "checkpoint")
	remove("shop-2", "web", "another app")
	for args, want := range map[string]string{
		"shop/web": "web@main | starting\nweb@main | panic\n", "shop web api -n 1": "web@main | panic\n", "shop --until 2001-01-01": "",
	} {
		if b.expect("logs --previous "+args, 0, "", ""); b.out.String() != want {
			t.Errorf("%s: got %q, want %q", args, &b.out, want)
		}
	}
	b.expect("logs -p blog", 3, "", "no node has output")
	b.expect("logs -p -f shop", 2, "", "cannot be combined")

	remove("shop", "web", strings.Fields(strings.Repeat(strings.Repeat("x", 3000)+" ", 50)+"last")...)
	if b.expect("logs -p shop/web", 0, "| last", ""); len(b.out.String()) > 32<<10 {
		t.Errorf("%d bytes were kept", len(b.out.String()))
	}
	for i := range 110 {
		remove("many", fmt.Sprint("s", i), "bye")
	}
	if b.expect("logs -p many", 0, "s109@main", ""); strings.Count(b.out.String(), "\n") > 100 {
		t.Error("more than 100 files were kept")
	}
	c.Join("away")
	b.expect("logs -p many", 0, "bye", "away")
}
