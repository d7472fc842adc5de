package forecast

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/feature/images/distribution"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/podman/podmantest"
	"piccolo.io/piccolo/store/storetest"
)

const digest = "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"

func TestMain(m *testing.M) { storetest.Main(m) }

// startShop returns a master and the sub attic, which runs shop/web. The master's node is not running yet.
func startShop(t *testing.T, mounts ...workload.Mount) *featuretest.Cluster {
	return startWith(t, workload.ContainerSpec{Image: "localhost/own:1", Mounts: mounts})
}

// startWith is like startShop, but the service has the given spec.
func startWith(t *testing.T, spec workload.ContainerSpec) *featuretest.Cluster {
	c := featuretest.Start(t, Serve)
	attic := c.Join("attic").Run()
	service := workload.Service{Name: "web", Mode: workload.ModeReplicated, Replicas: 1}
	service.Spec = spec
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

func TestDNSServerMovesOnlyToANodeThatHasItsImage(t *testing.T) {
	const image = "registry.example/dns:1@" + digest
	dns := workload.PublishedPort{HostPort: 53, ContainerPort: 53, Protocol: "udp"}
	c := startWith(t, workload.ContainerSpec{Image: image, Ports: []workload.PublishedPort{dns}})
	var node *feature.Node
	c.RunNode(func(n *feature.Node) {
		node = n
		n.OnWholePlan(func(p workload.Plan) {
			for _, i := range p.Standby {
				n.Report(distribution.StandbyReport, i.Spec.Images())
			}
		})
	})
	wantRow := func(want string) {
		t.Helper()
		runtest.Eventually(t, "the forecast is current", func() string {
			out, err := show(t.Context(), c.As(auth.RoleViewer), ForecastQuery{Node: "attic"})
			if err != nil || !strings.HasPrefix(fmt.Sprint(out.Tables[0].Rows), want) {
				return fmt.Sprintf("got %v, %v, want %s", out.Tables, err, want)
			}
			return ""
		})
	}
	wantRow("[[shop/web stays down: no node that could run it has the image registry.example/dns:1, " +
		"and a pull may need the DNS server that is lost]]")
	node.Report(distribution.StandbyReport, nil)
	wantRow("[[shop/web moves to " + c.Main.Name)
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
