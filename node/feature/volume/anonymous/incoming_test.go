package anonymous

import (
	"context"
	"io"
	"net/http"
	"slices"
	"testing"

	"piccolo.io/piccolo/node/agent/runner"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/podman/podmantest"
	"piccolo.io/piccolo/store/storetest"
)

func TestMain(m *testing.M) { storetest.Main(m) }

func TestNodeDeletesOnlyAbandonedTransfers(t *testing.T) {
	var s *Service
	c := featuretest.Start(t, func(h *feature.Host) { s = New(h, place.New(h)) })
	root := t.TempDir()
	fake := podmantest.NewFake(t, "")
	fake.KeepVolumesIn(root)
	// Only an intercepted fake deletes volumes.
	fake.Intercept(func(_ string, _ http.ResponseWriter, _ *http.Request, serve func()) { serve() })
	engine, err := podman.New(podman.Options{Socket: fake.Socket(), Root: fake.Root()})
	c.Must(err)

	board := c.Join("attic")
	var records *runner.Runner
	boot := func(saved runner.Anonymous) {
		records, err = runner.New(runner.Options{Cluster: "c", Anonymous: saved})
		c.Must(err)
		board.Run(func(n *feature.Node) { n.Podman, n.PodmanRoot, n.Runner = engine, root, records }, ServeNode)
	}
	create := func(name string) {
		_, err := engine.EnsureVolume(t.Context(), podman.Volume{Name: name})
		c.Must(err)
	}
	begin := func(ctx context.Context, name string) io.Closer {
		stream, err := s.announce(ctx, Volume{AnonymousVolume: copies(name)[0], Node: board.Record()})
		c.Must(err)
		create(name)
		return stream
	}
	wantOnly := func(names ...string) {
		t.Helper()
		runtest.Until(t, "the removal of a record", func() bool { return len(records.Anonymous()) <= len(names) })
		if got := slices.Sorted(slices.Values(fake.VolumeNames())); !slices.Equal(got, names) {
			t.Fatalf("the node has the volumes %v, want %v", got, names)
		}
	}
	boot(nil)

	defer begin(t.Context(), "running").Close()
	finished := begin(t.Context(), "finished")
	c.Must(s.call(t.Context(), board.ID, request{Next: copies("finished")}))
	c.Must(finished.Close())
	leadership, resign := context.WithCancel(t.Context())
	defer begin(leadership, "interrupted").Close()
	resign()
	wantOnly("finished", "running")
	runtest.Until(t, "only the finished volume is listed", func() bool {
		all := s.All()
		return len(all) == 1 && all[0].Name == "finished"
	})

	// A power cut leaves the node no time to delete anything.
	saved := records.Anonymous()
	board.Lose()
	create("running")
	boot(saved)
	wantOnly("finished")
}
