package mirror

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"piccolo.io/piccolo/node/feature/volume/disk/state"
)

// smallJournal makes checkpoints frequent enough for faults to hit them.
const smallJournal = 512 << 10

var errDead = errors.New("the process is dead")

// cluster is a set of nodes with real files and TCP connections, and a master that runs state.Step.
type cluster struct {
	t      testing.TB
	second time.Duration
	// minute applies to the processes that start later. By default, nothing periodic happens.
	minute time.Duration
	// burstSize and backlogDelay apply likewise.
	burstSize    int
	backlogDelay time.Duration
	nodes        map[string]*node
	wake         chan struct{}

	// mu guards the rest, and is held while the master works.
	mu       sync.Mutex
	record   state.Record
	since    time.Time
	copies   int
	noMaster bool
	// filled lets the master end the creation of the disk.
	filled bool
}

// node is a machine, which runs one process after another.
type node struct {
	c               *cluster
	id, dir         string
	memory          *os.File
	cloned, damaged bool
	process         atomic.Pointer[process]
	isolated        atomic.Bool
	off             atomic.Bool
	status          state.Status
	read, sent      atomic.Int64
	written         atomic.Int64

	// mu guards the rest.
	mu sync.Mutex
	// unsynced holds the former content of blocks, by file and offset.
	unsynced map[string]map[int64][]byte
	// hook runs before each operation on the image or the state file.
	hook func(op, name string) error
}

type process struct {
	*Disk
	n      *node
	cancel context.CancelFunc
	done   chan error
	dead   atomic.Bool
	// detached means that the disk has asked to cut off its mount.
	detached atomic.Bool
	// fuse is the number of file operations after which the process dies, if it is positive.
	fuse  atomic.Int64
	magic [8]byte
	conns sync.Map
}

func newCluster(t testing.TB, second time.Duration, copies int, r state.Record) *cluster {
	c := startCreating(t, second, copies, r)
	c.endCreation()
	return c
}

// startCreating returns a cluster whose disk stays in the phase Creating until endCreation.
func startCreating(t testing.TB, second time.Duration, copies int, r state.Record) *cluster {
	c := &cluster{t: t, second: second, minute: time.Hour, copies: copies, nodes: map[string]*node{}, wake: make(chan struct{}, 1)}
	r.ID, r.Writer, r.History = "disk", "a", 4*r.Size
	c.record = state.New(r, 1)
	for _, id := range []string{"a", "b", "c"}[:copies+1] {
		n := &node{c: c, id: id, dir: t.TempDir(), unsynced: map[string]map[int64][]byte{}}
		var err error
		n.memory, err = os.Create(filepath.Join(t.TempDir(), "memory"))
		c.must(err)
		c.nodes[id] = n
	}
	for _, n := range c.nodes {
		n.start()
	}
	ctx, cancel := context.WithCancel(context.Background())
	var master sync.WaitGroup
	master.Go(func() {
		for ctx.Err() == nil {
			c.step()
			select {
			case <-c.wake:
			case <-time.After(10 * time.Millisecond):
			}
		}
	})
	t.Cleanup(func() {
		cancel()
		for _, n := range c.nodes {
			n.setHook(nil)
			_ = n.stop()
			n.memory.Close()
		}
		master.Wait()
	})
	return c
}

func (c *cluster) endCreation() {
	c.mu.Lock()
	c.filled = true
	c.mu.Unlock()
	kick(c.wake)
	c.protected()
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) step() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.noMaster {
		return
	}
	f := state.Facts{Cluster: 1, Nodes: map[string]state.Node{}, Copies: c.copies, Filled: c.filled, Unchanged: time.Since(c.since)}
	for id, n := range c.nodes {
		lost := n.off.Load() || n.isolated.Load()
		if p := n.process.Load(); p != nil && !lost {
			s := p.Status()
			s.Mounted = p.Ready()
			if p.Record().Phase == state.Releasing {
				ctx, cancel := context.WithTimeout(context.Background(), c.second/10)
				s.Drained = p.Drain(ctx) == nil
				cancel()
			}
			if !p.dead.Load() {
				n.status = s
			}
		}
		f.Nodes[id], f.Spare = state.Node{Lost: lost, LostFor: state.BootTime, Status: n.status}, append(f.Spare, id)
	}
	slices.Sort(f.Spare)
	if next, _ := state.Step(c.record, f); next.Version != c.record.Version {
		c.record, c.since = next, time.Now()
		kick(c.wake)
	}
	for id, n := range c.nodes {
		if p := n.process.Load(); p != nil && !f.Nodes[id].Lost && !p.dead.Load() && p.Record().Version != c.record.Version {
			_ = p.Apply(c.record)
		}
	}
}

func (c *cluster) current() state.Record {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.record
}

func (c *cluster) edit(change func(*state.Record)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.record = c.record.Edit(change)
	kick(c.wake)
}

func (c *cluster) setMaster(up bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.noMaster = !up
}

// withoutMaster stops the master, and waits until the copy on b holds a ticket, which can then no longer be released.
func (c *cluster) withoutMaster() {
	c.setMaster(false)
	c.await("a ticket", func() bool {
		links := c.disk("a").Status().Links
		return len(links) == 1 && links[0].Ticket == c.disk("b").Status().Holds
	})
}

func (c *cluster) await(what string, done func() bool) {
	c.t.Helper()
	for deadline := time.Now().Add(90 * time.Second); !done(); time.Sleep(2 * time.Millisecond) {
		if time.Now().After(deadline) {
			for id := range c.nodes {
				if d := c.disk(id); d != nil {
					c.t.Logf("%s: %+v %+v", id, d.Status(), d.Live())
				}
			}
			c.t.Fatalf("timed out waiting for %s: %+v", what, c.current())
		}
	}
}

func (c *cluster) disk(id string) *Disk {
	if p := c.nodes[id].process.Load(); p != nil {
		return p.Disk
	}
	return nil
}

// writer waits until the masters' writer may be mounted.
func (c *cluster) writer() (d *Disk) {
	c.t.Helper()
	c.await("a writer", func() bool {
		r := c.current()
		d = c.disk(r.Writer)
		return d != nil && r.Phase == state.Serving && r.Successor == "" && d.Record().Epoch == r.Epoch && d.Ready()
	})
	return d
}

// protected waits until all copies are current and in sync.
func (c *cluster) protected() *Disk {
	c.t.Helper()
	c.await("current copies", func() bool {
		d, r := c.writer(), c.current()
		return len(r.Copies) == c.copies && d.Record().Version == r.Version &&
			!slices.ContainsFunc(r.Copies, func(c state.Copy) bool { return !c.Current }) &&
			!slices.ContainsFunc(d.Live().Links, func(l LiveLink) bool { return !l.InSync })
	})
	return c.writer()
}

// equal waits until the copies have applied every write, and compares their images with the writer's.
func (c *cluster) equal() {
	c.t.Helper()
	w := c.protected()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	c.await("the writer's backlog", w.log.Backlog().Empty)
	c.must(w.writer.image.Sync())
	mark, want := w.Mark(), c.nodes[w.Node].image()
	for id, n := range c.nodes {
		if c.disk(id).snapshot().Outdated != 0 && !n.cloned {
			c.t.Errorf("%s was mistaken for a clone", id)
		}
		if s := c.disk(id).Status(); (s.Damage != "" || s.Differed != "") && !n.damaged {
			c.t.Errorf("%s reports damage that it does not have: %+v", id, s)
		}
		if id != w.Node {
			_, err := c.disk(id).Reach(ctx, mark)
			c.must(err)
			c.await("an equal image on "+id, func() bool { return bytes.Equal(n.image(), want) })
			c.await("the backlog on "+id, c.disk(id).log.Backlog().Empty)
		}
	}
}

func (n *node) image() []byte {
	data, err := os.ReadFile(filepath.Join(n.dir, imageName))
	n.c.must(err)
	return data
}

func (n *node) setHook(hook func(op, name string) error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.hook = hook
}

func (n *node) start() {
	p := &process{n: n, done: make(chan error, 1)}
	var err error
	p.Disk, err = Open(Options{Dir: n.dir, Node: n.id, Memory: n.memory, Dial: p.dial, second: n.c.second, minute: n.c.minute,
		burstSize: n.c.burstSize, backlogDelay: n.c.backlogDelay,
		Detach:      func() { p.detached.Store(true) },
		journalSize: smallJournal, Changed: func() { kick(n.c.wake) }, wrap: func(f *os.File) storage { return faulty{f, p} }})
	n.c.must(err)
	ctx, cancel := context.WithCancel(context.Background())
	p.cancel = cancel
	go func() { p.done <- p.Run(ctx) }()
	n.process.Store(p)
	n.off.Store(false)
}

// stop ends the process as an upgrade does.
func (n *node) stop() error {
	p := n.process.Swap(nil)
	if p == nil {
		return nil
	}
	p.cancel()
	return <-p.done
}

// die makes the process unable to write or send. The caller holds the node's mu.
func (p *process) die() {
	if !p.dead.Load() {
		_, _ = p.n.memory.ReadAt(p.magic[:], 0)
		p.dead.Store(true)
		p.log.Close() // first, because a copy trims its log when its connection closes
		p.hangUp()
	}
}

func (p *process) hangUp() {
	p.conns.Range(func(conn, _ any) bool {
		conn.(net.Conn).Close()
		return true
	})
}

// kill ends the process as SIGKILL does.
func (n *node) kill() *process {
	p := n.process.Load()
	n.mu.Lock()
	p.die()
	n.mu.Unlock()
	_ = n.stop()
	n.c.must(os.RemoveAll(filepath.Join(n.dir, tableName))) // it is not written through faulty
	_, err := n.memory.WriteAt(p.magic[:], 0)               // a killed process sees no error, so it does not end the run
	n.c.must(err)
	return p
}

// powerCut kills the process, and loses the memory and a random part of what was not synced.
func (n *node) powerCut(random *rand.Rand) {
	n.off.Store(true)
	end := n.kill().log.End().Position
	n.c.must(n.memory.Truncate(0))
	for name, blocks := range n.unsynced {
		f, err := os.OpenFile(name, os.O_WRONLY, 0)
		n.c.must(err)
		salt := random.Uint64()
		for offset, old := range blocks {
			if rand.NewPCG(salt, uint64(offset)).Uint64()%3 > 0 {
				_, err = f.WriteAt(old, offset)
				n.c.must(err)
			}
		}
		f.Close()
	}
	clear(n.unsynced)
	n.tearLog(end, random)
}

// reboot shuts the node down cleanly and starts it again.
func (n *node) reboot() {
	n.shutDown()
	n.start()
}

// faulty is a file that remembers what a power cut could undo.
type faulty struct {
	*os.File
	p *process
}

// begin locks the node unless it returns an error.
func (f faulty) begin(op string) error {
	n := f.p.n
	n.mu.Lock()
	hook := n.hook
	n.mu.Unlock()
	if hook != nil {
		if err := hook(op, filepath.Base(f.Name())); err != nil {
			return err
		}
	}
	if n.mu.Lock(); f.p.fuse.Add(-1) == 0 {
		f.p.die()
	}
	if f.p.dead.Load() {
		n.mu.Unlock()
		return errDead
	}
	return nil
}

func (f faulty) ReadAt(p []byte, offset int64) (int, error) {
	if err := f.begin("read"); err != nil {
		return 0, err
	}
	f.p.n.mu.Unlock()
	if filepath.Base(f.Name()) == imageName {
		f.p.n.read.Add(int64(len(p)))
	}
	return f.File.ReadAt(p, offset)
}

func (f faulty) WriteAt(p []byte, offset int64) (int, error) {
	if err := f.begin("write"); err != nil {
		return 0, err
	}
	n := f.p.n
	defer n.mu.Unlock()
	old := aligned((len(p) + blockSize - 1) / blockSize * blockSize)
	if _, err := f.File.ReadAt(old, offset); err != nil && !errors.Is(err, io.EOF) {
		return 0, err
	}
	if n.unsynced[f.Name()] == nil {
		n.unsynced[f.Name()] = map[int64][]byte{}
	}
	for i, blocks := 0, n.unsynced[f.Name()]; i < len(old); i += blockSize {
		if blocks[offset+int64(i)] == nil {
			blocks[offset+int64(i)] = old[i : i+blockSize]
		}
	}
	n.written.Add(int64(len(p)))
	return f.File.WriteAt(p, offset)
}

func (f faulty) Sync() error {
	if err := f.begin("sync"); err != nil {
		return err
	}
	defer f.p.n.mu.Unlock()
	delete(f.p.n.unsynced, f.Name())
	return nil
}

// cable is one end of a connection. It goes quiet for good once either node is isolated.
type cable struct {
	net.Conn
	from, to *process
	cut      *atomic.Bool
}

func (c *cable) Write(p []byte) (int, error) {
	if c.from.dead.Load() {
		return 0, errDead
	}
	if c.cut.Load() || c.from.n.isolated.Load() || c.to.n.isolated.Load() {
		c.cut.Store(true)
		return len(p), nil
	}
	c.from.n.sent.Add(int64(len(p)))
	return c.Conn.Write(p)
}

func (p *process) dial(_ context.Context, id string) (net.Conn, error) {
	n := p.n.c.nodes[id]
	peer := n.process.Load()
	switch {
	case p.dead.Load() || p.n.isolated.Load() || n.isolated.Load() || n.off.Load():
		return nil, syscall.EHOSTUNREACH
	case peer == nil || peer.dead.Load():
		return nil, syscall.ECONNREFUSED
	}
	near, far, err := socketPair()
	if err != nil {
		return nil, err
	}
	cut := new(atomic.Bool)
	p.conns.Store(near, nil)
	peer.conns.Store(far, nil)
	go func() {
		peer.Accept(&cable{far, peer, p, cut}, p.n.id)
		peer.conns.Delete(far)
	}()
	return &cable{near, p, peer, cut}, nil
}

func socketPair() (near, far net.Conn, err error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, nil, err
	}
	defer listener.Close()
	if near, err = net.Dial("tcp", listener.Addr().String()); err == nil {
		far, err = listener.Accept()
	}
	return near, far, err
}

// fill writes random data and flushes it.
func (c *cluster) fill(d *Disk, offset int64, length int) []byte {
	c.t.Helper()
	data := noise(length)
	_, err := d.WriteAt(data, offset)
	c.must(errors.Join(err, d.Flush()))
	return data
}

var noises atomic.Uint64

func noise(length int) []byte {
	var seed [32]byte
	le.PutUint64(seed[:], noises.Add(1))
	data := aligned(length)
	_, _ = io.ReadFull(rand.NewChaCha8(seed), data)
	return data
}

func (c *cluster) expect(d *Disk, offset int64, want []byte) {
	c.t.Helper()
	got := aligned(len(want))
	_, err := d.ReadAt(got, offset)
	if c.must(err); !bytes.Equal(got, want) {
		c.t.Fatalf("%s has other data at offset %d", d.Node, offset)
	}
}
