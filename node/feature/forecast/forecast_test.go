package forecast

import (
	"fmt"
	"slices"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/podman/podmantest"
	"piccolo.io/piccolo/store/storetest"
)

func TestMain(m *testing.M) { storetest.Main(m) }

// startShop returns a master and the sub attic, which runs shop/web. The master's node is not running yet.
func startShop(t *testing.T, mounts ...workload.Mount) *featuretest.Cluster {
	c := featuretest.Start(t, Serve)
	attic := c.Join("attic").Run()
	service := workload.Service{Name: "web", Mode: workload.ModeReplicated, Replicas: 1}
	service.Spec = workload.ContainerSpec{Image: "localhost/own:1", Mounts: mounts}
	service.Spec.Restart.Policy = "always"
	service.Update.FailureAction, service.Rollback.FailureAction = "pause", "pause"
	app := workload.App{Name: "shop", Services: []workload.Service{service}}
	_, err := api.DeployApp.Call(t.Context(), c.As(auth.RoleAdmin), api.DeployRequest{Name: "shop", App: app})
	c.Must(err)
	runtest.Eventually(t, "the service is placed", func() string {
		f, err := Get.Call(t.Context(), c.As(auth.RoleViewer), ForecastQuery{Node: attic.Name})
		if err != nil || len(f.Nodes[0].Services) == 0 {
			return fmt.Sprint(f, err)
		}
		return ""
	})
	return c
}

func TestCommandNamesAnImageThatOtherNodesLack(t *testing.T) {
	c := startShop(t)
	fake := podmantest.NewFake(t, "")
	engine, err := podman.New(podman.Options{Socket: fake.Socket(), Root: fake.Root()})
	c.Must(err)
	c.RunNode(func(n *feature.Node) {
		n.Podman = engine
		ServeNode(n)
	})
	const want = "[[shop/web stays down: no node that could run it has the image localhost/own:1]]"
	runtest.Eventually(t, "the node has answered", func() string {
		out, err := show(t.Context(), c.As(auth.RoleViewer), ForecastQuery{Node: "attic"})
		if err != nil || fmt.Sprint(out.Tables[0].Rows) != want {
			return fmt.Sprintf("got %v, %v, want %s", out.Tables, err, want)
		}
		return ""
	})
}

func TestStatusSummarizesTheVisibleApps(t *testing.T) {
	c := startShop(t, workload.Mount{Type: workload.MountBind, Source: "/srv/pages", Target: "/pages"})
	masters := "losing " + c.Main.Name + " needs a person"
	for app, want := range map[string]api.Status{
		"blog": {Forecast: masters},
		"shop": {
			Forecast:    masters + "; shop/web cannot fail over; no copy and no backup: shop/pages",
			Unprotected: []string{"shop/pages"},
		},
	} {
		got, err := api.GetStatus.Call(t.Context(), c.As(auth.RoleViewer, app), op.None{})
		c.Must(err)
		if got.Forecast != want.Forecast || !slices.Equal(got.Unprotected, want.Unprotected) {
			t.Errorf("a key for %s gets %q and %v, want %q and %v", app, got.Forecast, got.Unprotected, want.Forecast, want.Unprotected)
		}
	}
}
