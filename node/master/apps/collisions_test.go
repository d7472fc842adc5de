package apps

import (
	"errors"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
)

func TestNamesOfOtherAppsAreRefused(t *testing.T) {
	t.Parallel()
	c := networked(t)
	c.newNodes()
	with := func(name, key string, v workload.Volume, aliases ...string) workload.App {
		a := named(name, nil)
		a.Volumes, a.Networks = map[string]workload.Volume{key: v}, map[string]workload.Network{"default": {Name: "shared"}}
		a.Services[0].Spec.Networks[0].Aliases = aliases
		return a
	}
	if err := errors.Join(c.deploy(with("shop-db", "data", workload.Volume{})), c.deploy(with("early", "data", workload.Volume{}, "a.late")), c.deploy(with("late", "data", workload.Volume{}))); err != nil {
		t.Fatal(err)
	}
	for want, app := range map[string]workload.App{
		"which is a volume of app shop-db":                   with("shop", "db-data", workload.Volume{}),
		"a.shop-db on network shared is the name of service": with("shop", "data", workload.Volume{}, "A.shop-db."),
	} {
		if err := c.deploy(app); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
	if err := c.deploy(with("shop", "db-data", workload.Volume{Name: "piccolo-shop-db-data"}, "a", "a.shop")); err != nil {
		t.Errorf("sharing on purpose: %v", err)
	}
	if err := c.scale("early", 2); err != nil {
		t.Errorf("an alias that the app has already: %v", err)
	}
}
