package upgrade

import (
	"reflect"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload/upgradeplan"
)

func TestGateFlagsHaveTheDefaultsOfTheAPI(t *testing.T) {
	for name, want := range map[string]time.Duration{"Watch": upgradeplan.DefaultUpgradeWatch, "Timeout": upgradeplan.DefaultUpgradeTimeout} {
		if f, _ := reflect.TypeFor[GateFlags]().FieldByName(name); f.Tag.Get("default") != want.String() {
			t.Errorf("%s has the tag %s, want the default %s", name, f.Tag, want)
		}
	}
}
