package volume

import (
	"fmt"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/forecast"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/loss"
)

// awaitListed waits until users see the volume with a state and a cause.
func (c *cluster) awaitListed(state string, cause loss.Cause) {
	c.t.Helper()
	runtest.Eventually(c.t, "the volume's state", func() string {
		list, err := List.Call(c.t.Context(), c.As(auth.RoleViewer), VolumeQuery{})
		if err != nil || len(list) == 0 || list[0].Disk == nil {
			return fmt.Sprintf("got %+v, %v, want a disk", list, err)
		}
		if d := list[0].Disk; d.State != state || d.Cause != cause {
			return fmt.Sprintf("got %+v, want %s with the cause %q", *d, state, cause)
		}
		return ""
	})
}

func TestProtectedVolumeFailsOverAsForecast(t *testing.T) {
	c, writer, replica := startProtected(t)
	c.awaitListed("protected", "")
	f, err := forecast.Get.Call(t.Context(), c.As(auth.RoleViewer), forecast.ForecastQuery{Node: writer.Name})
	c.Must(err)
	if got := f.Nodes[0].Data[0]; got.Fate != loss.Follows || got.Node != replica.Name {
		t.Fatalf("got %+v, want it to follow to %s", got, replica.Name)
	}
	writer.Lose()
	c.awaitState("unprotected", replica)
}

func TestVolumeOnTheOnlyMasterIsUnprotected(t *testing.T) {
	c := startShop(t, workload.Protection{Copies: new(2), Size: 64 << 20})
	c.awaitListed("unprotected", loss.NoQuorum)
	for copies, wantWarning := range map[int]bool{1: false, 2: true} {
		app := protectedApp("blog", 1, workload.Protection{Copies: &copies, Size: 64 << 20})
		got := c.server.APIHooks.WarningsFor(auth.Principal{}, app)
		if strings.Contains(fmt.Sprint(got), "piccolo node promote attic") != wantWarning {
			t.Errorf("the warnings for %d copies are %q, want one about masters: %t", copies, got, wantWarning)
		}
	}
}

func TestDeployWarnsWhenCopiesAreRemoved(t *testing.T) {
	c, writer, _ := startProtected(t)
	app := protectedApp("shop", 1, workload.Protection{})
	app.Protections = nil
	got := c.server.APIHooks.WarningsFor(auth.Principal{}, app)
	if want := "if " + writer.Name + " is lost, " + ref + " is now lost with it"; !strings.Contains(fmt.Sprint(got), want) {
		t.Errorf("the warnings are %q, want %q", got, want)
	}
}

func TestForecastRespectsItsCallerAndItsArguments(t *testing.T) {
	c, writer, _ := startProtected(t)
	get := func(q forecast.ForecastQuery, apps ...string) (string, error) {
		f, err := forecast.Get.Call(t.Context(), c.As(auth.RoleViewer, apps...), q)
		return fmt.Sprint(f), err
	}
	for app, want := range map[string]bool{"shop": true, "blog": false} {
		if got, err := get(forecast.ForecastQuery{}, app); err != nil || strings.Contains(got, "shop") != want {
			t.Errorf("a key for %s gets %s, %v, want it to see shop: %t", app, got, err, want)
		}
	}
	_, err := get(forecast.ForecastQuery{Node: "cellar"})
	c.WantError(err, api.KindNotFound, `node "cellar" not found`)
	_, err = get(forecast.ForecastQuery{Site: "moon"})
	c.WantError(err, api.KindNotFound, `site "moon"`)
	writer.Lose()
	_, err = get(forecast.ForecastQuery{Node: writer.Name})
	c.WantError(err, api.KindConflict, "already lost")
}
