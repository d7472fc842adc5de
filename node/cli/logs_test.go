package cli

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/lastlog"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/podman/podmantest"
)

func TestPreviousLogsShowLastRemovedContainer(t *testing.T) {
	t.Parallel()
	b, c := benchWith(t, lastlog.Serve)
	fake := podmantest.NewFake(t, "5.4.2")
	engine, err := podman.New(podman.Options{Socket: fake.Socket()})
	c.Must(err)
	shop := workload.App{Name: "shop"}
	for _, name := range []string{"api", "web"} {
		shop.Services = append(shop.Services, workload.Service{Name: name, Mode: workload.ModeReplicated, Spec: workload.ContainerSpec{Image: "a:1"}})
	}
	_, _, err = c.Master.Apps().PutApp(t.Context(), shop, apps.Change{By: "test", Reason: "deploy"})
	c.Must(err)
	c.AddApp("shop-2")
	c.AddApp("many")
	var node *feature.Node
	var listed atomic.Value
	listed.Store([]podman.Container{})
	c.Main.Run(func(n *feature.Node) {
		node, n.Podman, n.Containers = n, engine, func() []podman.Container { return listed.Load().([]podman.Container) }
	}, lastlog.ServeNode)
	create := func(app, service string, lines ...string) string {
		id, err := engine.Create(t.Context(), podman.Spec{Name: service, Image: podmantest.Image})
		c.Must(err)
		for _, line := range lines {
			fake.Say(id, "stdout", line+"\n")
		}
		listed.Store([]podman.Container{{ID: id, Name: service, Labels: map[string]string{workload.LabelApp: app, workload.LabelService: service}}})
		return id
	}
	remove := func(app, service string, lines ...string) {
		id := create(app, service, lines...)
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

	// A new app of the same name gets neither the files nor the output of the containers that were still running.
	running := create("shop", "db", "secret")
	c.Must(c.Master.Apps().RemoveApp(t.Context(), "shop", apps.Change{}))
	runtest.Until(t, "the output is deleted", func() bool { return b.do(t.Context(), "logs", "-p", "shop") == 3 })
	c.AddApp("shop")
	node.Removing(t.Context(), running)
	b.expect("logs -p shop", 3, "", "no node has output")
	b.expect("logs -p shop-2", 0, "another app", "")

	for i := range 110 {
		remove("many", fmt.Sprint("s", i), "bye")
	}
	if b.expect("logs -p many", 0, "s109@main", ""); strings.Count(b.out.String(), "\n") > 100 {
		t.Error("more than 100 files were kept")
	}
	c.Join("away")
	b.expect("logs -p many", 0, "bye", "away")
}
