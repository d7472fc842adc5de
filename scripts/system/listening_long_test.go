//go:build lab && long

package system

import (
	"fmt"
	"strings"
	"testing"
)

// TestWrongContainerPortGetsWarning shows that the sandboxed daemon can read a real container's sockets.
func TestWrongContainerPortGetsWarning(t *testing.T) {
	const file = `{name: shop, services: {web: {image: "localhost/web:1", ports: ["8001:%d"]}}}`
	const warning = "shop/web publishes container port 81, but listens on port 8080"
	a := startHistoryLab(t, 1)
	a.master.Load()
	a.deploy(fmt.Sprintf(file, 8080), ok())

	if out := a.deploy(fmt.Sprintf(file, 81), ok()); !strings.Contains(out.Err, warning) {
		t.Errorf("warnings of the deploy = %q, want %q", out.Err, warning)
	}
	a.shows(a.master, "status", warning)

	out := a.deploy(fmt.Sprintf(file, 8080), ok())
	if got := out.Err + a.master.Exec("piccolo", "status"); strings.Contains(got, "publishes container port") {
		t.Errorf("output after the correction = %q, want no warning", got)
	}
}
