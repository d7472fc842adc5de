package provision

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
)

func TestNoRouteNamesThePermissionOnlyOnMacOS(t *testing.T) {
	for system, want := range map[string]string{"darwin": "Local Network", "linux": "has SSH enabled"} {
		err := loginError(system, "pi1", "ssh: connect to host pi1 port 22: No route to host")
		if got := api.Classify(err).Hint; !strings.Contains(got, want) {
			t.Errorf("hint on %s = %q, want it to contain %q", system, got, want)
		}
	}
}
