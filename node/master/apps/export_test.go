package apps

import (
	"errors"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/topology"
)

// TestDeployOfTheExportChangesNothing uses an app that is not on the cluster network, as in the first release, and an
// image whose tag has moved.
func TestDeployOfTheExportChangesNothing(t *testing.T) {
	t.Parallel()
	c := networked(t)
	c.change(c.self, func(n *topology.Node) { n.Platform.Arch, n.Format = "arm64", topology.Format })
	load := func(text string) workload.App {
		r, err := compose.Load(t.Context(), compose.Options{Files: []string{"-"}, Stdin: strings.NewReader(text), Dir: t.TempDir()})
		runtest.OK(t, err)
		return r.App
	}
	c.mustPutImage(image("kept:1", "a", "arm64"))
	c.mustPutImage(image("moved:1", "b", "arm64"))
	app, _, err := c.PutApp(t.Context(), load("{name: shop, services: {a: {image: 'kept:1'}, b: {image: 'moved:1'}}}"), Change{By: "eve", Reason: "deploy"})
	runtest.OK(t, err)
	c.mustPutImage(image("moved:1", "c", "arm64"))

	text, err := compose.Export(c.AsWritten(app))
	runtest.OK(t, err)
	again, _ := c.Adapt(load(text))
	again.Revision = app.Revision
	if _, changed, err := c.PutApp(t.Context(), again, Change{By: "eve", Reason: "deploy"}); changed || err != nil || !strings.Contains(text, "image: kept:1\n") {
		t.Errorf("changed: %t, %v\n%s", changed, err, text)
	}

	runtest.OK(t, c.deploy(load(strings.Replace(text, "stay_local: true", "stay_local: false", 1))))
	c.isOnCluster("shop", true)
	if _, _, err := c.PutApp(t.Context(), again, Change{By: "eve", Reason: "deploy"}); !errors.Is(err, topology.ErrTransition) {
		t.Errorf("an edit of an outdated revision: %v, want ErrTransition", err)
	}
	runtest.OK(t, c.deploy(load(text)))
	c.isOnCluster("shop", true)
}
