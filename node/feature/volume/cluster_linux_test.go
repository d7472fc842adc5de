package volume

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/feature/forecast"
	"piccolo.io/piccolo/node/feature/volume/disk/mirror"
	diskserver "piccolo.io/piccolo/node/feature/volume/disk/server"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/podman/podmantest"
	"piccolo.io/piccolo/store/storetest"
	"piccolo.io/piccolo/topology"
)

func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == transfer.Command { // started by a board
		if transfer.Main(context.Background(), os.Args[2], os.Stdin, os.Stdout, os.Stderr) != nil {
			os.Exit(1)
		}
		return
	}
	storetest.Main(m)
}

// The test's volume, and its name in Podman.
const ref, podmanName = "shop/db00", "piccolo-shop-db00"

// cluster is a master and two subs with the app shop, which has one service and one volume.
type cluster struct {
	*featuretest.Cluster
	t      *testing.T
	server *server
	boards map[string]*board // by ID
	// rejoined is a board that is added while the mirrors read boards.
	rejoined atomic.Pointer[board]
	// crashes has capacity 1.
	crashes chan crash
}

// board runs real transfers and a real mirror. It replaces what needs root: it reports its plan's instances as running,
// and its disk as mounted once the mirror permits that.
type board struct {
	*featuretest.Node
	c       *cluster
	podman  *podman.Engine
	fake    *podmantest.Fake
	volumes string
	// diskDir is empty until the first boot.
	diskDir string
	// daemon is that of the latest boot.
	daemon *feature.Node
	// disk is nil while the board is off.
	disk atomic.Pointer[mirror.Disk]
	// busy prevents unmounting. ran is set once the service has run here.
	busy, ran atomic.Bool
	// slow keeps the service from finishing its start.
	slow atomic.Bool
}

func startShop(t *testing.T, p workload.Protection) *cluster {
	t.Parallel()
	c := &cluster{t: t, boards: map[string]*board{}, crashes: make(chan crash, 1)}
	c.Cluster = featuretest.Start(t, forecast.Serve, func(h *feature.Host) {
		c.server = serve(h)
		c.defineCrashingKinds()
	})
	for _, n := range []*featuretest.Node{c.Main, c.Join("attic"), c.Join("barn")} {
		b, fake := &board{Node: n, c: c, volumes: t.TempDir()}, podmantest.NewFake(t, "")
		b.fake = fake
		fake.KeepVolumesIn(b.volumes)
		var err error
		b.podman, err = podman.New(podman.Options{Socket: fake.Socket(), Root: fake.Root()})
		c.Must(err)
		c.boards[n.ID] = b
	}
	for _, b := range c.boards {
		b.boot()
	}
	app := protectedApp("shop", 1, p)
	if p.Copies == nil {
		app.Protections = nil
	}
	runtest.Eventually(t, "the deploy", func() string { // it is refused if a node reports its free space late
		if _, err := api.DeployApp.Call(t.Context(), c.As(auth.RoleAdmin), api.DeployRequest{Name: "shop", App: app}); err != nil {
			return err.Error()
		}
		return ""
	})
	return c
}

func (b *board) boot() {
	program, err := os.Executable()
	b.c.Must(err)
	b.Report(b.report)
	b.Run(func(n *feature.Node) {
		b.daemon = n
		n.Program, n.Podman, n.PodmanRoot = program, b.podman, b.volumes
		n.Proc = filepath.Join(b.fake.Root(), "proc")
		n.Prefetch = func(context.Context, workload.ContainerSpec) error { return nil }
	}, transfer.ServeNode, place.ServeNode, volumebackup.ServeNode, b.serveDisk)
}

func (b *board) report(p workload.Plan, r *workload.Report) {
	for _, i := range p.Instances {
		s := workload.InstanceStatus{
			ID: i.ID, App: i.App, Service: i.Service, Slot: i.Slot, Revision: i.Revision, State: workload.StateStopped,
			Halted: i.Stopped, StopMark: i.StopMark, Homes: i.HomesMark(), HealthyWithin: new(topology.Duration),
		}
		if !i.Stopped {
			s.State = workload.StateRunning
			b.ran.Store(true)
		}
		if !i.Stopped && b.slow.Load() {
			s.State = workload.StateStarting
		}
		r.Instances = append(r.Instances, s)
	}
	if _, err := os.Stat(filepath.Join(b.volumes, podmanName)); err == nil {
		r.Volumes = []string{podmanName}
	}
}

// serveDisk connects one mirror to the plan and the report, as the disk service does.
func (b *board) serveDisk(n *feature.Node) {
	b.diskDir = cmp.Or(b.diskDir, filepath.Join(n.DataDir, "disk"))
	changed, dir := make(chan struct{}, 1), b.diskDir
	b.c.Must(os.MkdirAll(dir, 0o700))
	memory, err := os.Create(filepath.Join(n.RunDir, "memory"))
	b.c.Must(err)
	d, err := mirror.Open(mirror.Options{Dir: dir, Node: n.ID, Memory: memory, Dial: b.dial, Changed: func() { wake.Up(changed) }})
	b.c.Must(err)
	b.disk.Store(d)
	n.Go(func(ctx context.Context) error {
		defer memory.Close()
		defer b.disk.Store(nil)
		return d.Run(ctx)
	})
	n.Handle("disks", func(_ context.Context, _ json.RawMessage, s io.ReadWriter) error {
		return json.NewEncoder(s).Encode(map[string]any{"free": int64(10 << 30), "live": d.Live()})
	})
	n.Handle("history", func(ctx context.Context, body json.RawMessage, s io.ReadWriter) error {
		var q mirror.Query
		if err := json.Unmarshal(body, &q); err != nil {
			return err
		}
		return d.Answer(ctx, q, func(r mirror.Reply, data ...io.Reader) error {
			if err := json.NewEncoder(s).Encode(r); err != nil {
				return err
			}
			_, err := io.Copy(s, io.MultiReader(data...))
			return err
		})
	})
	var wanted atomic.Pointer[diskserver.Disk]
	n.OnPlan("disks", func(plan json.RawMessage) {
		var disks []diskserver.Disk
		if json.Unmarshal(plan, &disks) == nil && len(disks) > 0 && !disks[0].Remove {
			wanted.Store(&disks[0])
			wake.Up(changed)
		}
	})
	n.Go(func(ctx context.Context) error {
		for loop.Wait(ctx, changed, time.Second) { // the status also depends on the other boards
			if want := wanted.Load(); want != nil {
				_ = d.Apply(want.Record) // the status has the problem
				n.Report("disks", map[string][]state.Status{"disks": {b.status(ctx, d, want.Dirs)}})
			}
		}
		return nil
	})
}

func (b *board) status(ctx context.Context, d *mirror.Disk, dirs []diskserver.Dir) state.Status {
	r, s := d.Record(), d.Status()
	for i, l := range s.Links { // on an overloaded machine, a live copy may respond late
		s.Links[i].Silent = l.Silent && b.c.diskOf(l.Node) == nil
	}
	switch {
	case r.Writer != b.ID:
	case r.Phase == state.Releasing:
		s.Drained = !b.busy.Load() && d.Drain(ctx) == nil
	case d.Ready():
		s.Mounted, s.Capacity = true, r.Size
		for _, dir := range dirs {
			s.Dirs = append(s.Dirs, dir.Name)
		}
	}
	return s
}

// diskOf returns the mirror of a board, or nil while it is off.
func (c *cluster) diskOf(node string) *mirror.Disk {
	if b := cmp.Or(c.boards[node], c.rejoined.Load()); b != nil {
		return b.disk.Load()
	}
	return nil
}

func (b *board) dial(_ context.Context, node string) (net.Conn, error) {
	peer := b.c.diskOf(node)
	if peer == nil {
		return nil, unix.EHOSTDOWN
	}
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	var ends [2]net.Conn
	for i, fd := range pair {
		f := os.NewFile(uintptr(fd), "link")
		defer f.Close()
		if ends[i], err = net.FileConn(f); err != nil {
			return nil, err
		}
	}
	go func() {
		defer ends[1].Close()
		peer.Accept(ends[1], b.ID)
	}()
	return ends[0], nil
}

// running waits until the service runs on exactly one live board, and returns that board.
func (c *cluster) running() (b *board) {
	c.t.Helper()
	runtest.Eventually(c.t, "the service runs", func() string {
		all := c.Service.Knowledge.Instances("shop")
		live := slices.DeleteFunc(slices.Clone(all), func(i workload.InstanceStatus) bool { return i.State != workload.StateRunning })
		if len(live) != 1 || c.boards[live[0].Node].Record().Lost() {
			return fmt.Sprintf("%+v", all)
		}
		b = c.boards[live[0].Node]
		return ""
	})
	return b
}

func (c *cluster) wantRunning(b *board) {
	c.t.Helper()
	runtest.Until(c.t, "the service runs on "+b.Name, func() bool { return c.running() == b })
}

// move starts to move the volume. The returned function waits for the result.
func (c *cluster) move(ctx context.Context, to *board) (wait func() error) {
	return inBackground(ctx, func(ctx context.Context) error {
		_, err := Move.Run(ctx, c.Service.Router, auth.Admin("anna"), MoveRequest{Volume: ref, Node: to.Name})
		return err
	})
}

// attemptMove is like move, but makes a single attempt, which waits for the function that receives its progress.
func (c *cluster) attemptMove(ctx context.Context, to *board) (wait func() error) {
	return inBackground(ctx, func(ctx context.Context) error {
		plan := movePlan{Volume: ref, Request: MoveRequest{Node: to.Name}}
		_, err := c.server.attemptMove(ctx, auth.Admin("anna"), plan)
		return err
	})
}

func inBackground(ctx context.Context, do func(context.Context) error) (wait func() error) {
	ctx, cancel := context.WithTimeout(ctx, 4*runtest.Patience)
	result := make(chan error, 1)
	go func() {
		defer cancel()
		result <- do(ctx)
	}()
	return func() error { return <-result }
}

func random(size int) []byte {
	b := make([]byte, size)
	rand.Read(b)
	return b
}
