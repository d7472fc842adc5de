package mirror

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
)

const modelBlocks = 24 * chunkSize / blockSize

// versions identifies the content of each block by the number of the write that produced it.
type versions [modelBlocks]uint32

// model is the reference for a disk under faults. The seed fixes the choices, but not the timing.
type model struct {
	*cluster
	random *rand.Rand
	// now is what the writer has, and flushed what no fault may undo. maybe includes a write that did not return.
	now, maybe, flushed versions
	last                uint32
	// had holds every state of the disk.
	had map[versions]bool
	// bursts adds series of large writes without a flush. backlogs counts the writers that have started with a backlog.
	bursts   bool
	backlogs int
}

func content(block []byte, index int, version uint32) {
	clear(block)
	for i := 0; version != 0 && i < blockSize; i += 512 {
		le.PutUint64(block[i:], uint64(index)<<32|uint64(version))
	}
}

func (m *model) parse(image []byte) (v versions) {
	want := make([]byte, blockSize)
	for i := range v {
		v[i] = le.Uint32(image[i*blockSize:])
		if content(want, i, v[i]); !bytes.Equal(want, image[i*blockSize:][:blockSize]) {
			m.t.Fatalf("block %d has data that was never written to it", i)
		}
	}
	return v
}

// work writes and flushes until stop is set or a request fails.
func (m *model) work(d *Disk, random *rand.Rand, requests *atomic.Int64, stop *atomic.Bool) error {
	buf := aligned(maxWrite)
	burst := 0 // the large writes that are left of a burst
	for ; !stop.Load() && requests.Load() < 100; requests.Add(1) {
		if burst == 0 && m.bursts && random.IntN(10) == 0 {
			burst = 1 + random.IntN(2*maxHeld*blockSize/maxWrite)
		}
		if burst == 0 && random.IntN(3) == 0 {
			if err := d.Flush(); err != nil {
				return err
			}
			m.flushed = m.now
			continue
		}
		blocks := 1 + random.IntN(1<<random.IntN(7))
		if burst > 0 {
			blocks = maxWrite / blockSize
			burst--
		}
		first := random.IntN(modelBlocks - blocks + 1)
		m.last++
		for i := range blocks {
			m.maybe[first+i] = m.last
			content(buf[i*blockSize:][:blockSize], first+i, m.last)
		}
		m.had[m.maybe] = true
		if _, err := d.WriteAt(buf[:blocks*blockSize], int64(first)*blockSize); err != nil {
			return err
		}
		m.now = m.maybe
	}
	return nil
}

// check reads the disk. If exact is set, the writer must not have lost even unflushed writes.
func (m *model) check(exact bool) {
	image := aligned(modelBlocks * blockSize)
	m.await("a read", func() bool { _, err := m.writer().ReadAt(image, 0); return err == nil })
	got := m.parse(image)
	if exact && got != m.now && got != m.maybe {
		m.t.Fatal("the writer lost writes without losing power")
	}
	for i := range got {
		if got[i] < m.flushed[i] {
			m.t.Fatalf("block %d has write %d, but write %d was flushed", i, got[i], m.flushed[i])
		}
	}
	m.now, m.maybe, m.had[got] = got, got, true
}

// checkStopped recovers a stopped copy as a takeover would. Its image must be a state that the disk once had, which
// includes what a power cut left of a writer's image.
func (m *model) checkStopped(n *node) {
	f, s, err := openState(Options{Dir: n.dir})
	m.must(err)
	if f.raw.Close(); !s.Usable {
		return
	}
	if s.Led != 0 {
		m.had[m.parse(n.recovered())] = true
		return
	}
	dir := filepath.Join(n.dir, "check")
	m.must(os.CopyFS(dir, os.DirFS(filepath.Join(n.dir, "log"))))
	defer os.RemoveAll(dir)
	log, err := chain.Open(dir, 1<<30)
	m.must(err)
	defer log.Close()
	image := memoryImage(n.image())
	_, err = log.Backlog().ReadAt(bytes.NewReader(n.image()), image, 0)
	m.must(err)
	_, err = log.Apply(image, false)
	if m.must(err); !m.had[m.parse(image)] {
		m.t.Fatalf("the image on %s is not a state that the disk had", n.id)
	}
}

type memoryImage []byte

func (m memoryImage) WriteAt(p []byte, offset int64) (int, error) { return copy(m[offset:], p), nil }
func (memoryImage) Sync() error                                   { return nil }

func (m memoryImage) Put(b chain.Blocks) (chain.Outcome, error) {
	copy(m[b.Offset:], b.Data)
	return chain.Outcome{}, nil
}

// round injects one fault while a client works, repairs it, and checks the disk.
func (m *model) round() {
	w, before := m.writer(), m.current()
	n := m.nodes[before.Nodes()[m.random.IntN(len(before.Nodes()))]]
	fault := []string{"upgrade", "kill", "power cut", "power cut", "blackout", "reset", "isolate", "move"}[m.random.IntN(8)]
	defer func() {
		if m.t.Failed() {
			m.t.Logf("fault: %s of %s, with the writer on %s", fault, n.id, w.Node)
		}
	}()
	var requests atomic.Int64
	var stop atomic.Bool
	done, client, p := make(chan error, 1), rand.New(rand.NewPCG(m.random.Uint64(), 0)), n.process.Load()
	if fault == "kill" || fault == "power cut" {
		p.fuse.Store(1 + m.random.Int64N(12))
	}
	go func() { done <- m.work(w, client, &requests, &stop) }()
	delay := m.random.Int64N(20)
	m.await("requests", func() bool { return requests.Load() >= delay || len(done) > 0 || p.dead.Load() })

	var down []*node
	switch fault {
	case "upgrade":
		m.must(n.stop())
		down = append(down, n)
	case "kill":
		n.kill()
		down = append(down, n)
	case "power cut":
		n.powerCut(m.random)
		down = append(down, n)
	case "blackout":
		m.setMaster(false)
		for _, id := range before.Nodes() {
			m.nodes[id].powerCut(m.random)
			down = append(down, m.nodes[id])
		}
	case "reset":
		p.hangUp()
	case "isolate":
		n.isolated.Store(true)
	}
	// Sometimes the masters have time to react.
	if lost := n.off.Load() || n.isolated.Load(); lost && fault != "blackout" && m.random.IntN(3) > 0 {
		deadline := time.Now().Add(5 * m.second)
		m.await("the masters", func() bool { return m.current().Epoch != before.Epoch || time.Now().After(deadline) })
	}
	stop.Store(true)
	m.await("the client", func() bool { w.Fail(); return len(done) > 0 })
	if err := <-done; err != nil && !errors.Is(err, errAbandoned) && n.id != w.Node && fault != "blackout" {
		m.t.Fatalf("a request failed: %v", err)
	}
	for _, other := range down {
		m.checkStopped(other)
		other.start()
	}
	n.isolated.Store(false)
	m.setMaster(true)
	if fault == "move" {
		m.protected()
		m.edit(func(r *state.Record) { r.Target = n.id })
		m.await("the move", func() bool { return m.current().Target == "" })
	}
	m.await("the record", func() bool { return m.writer().Record().Version == m.current().Version })
	if !m.writer().log.Backlog().Empty() {
		m.backlogs++
	}
	rebooted := slices.Contains(down, m.nodes[w.Node]) && (fault == "power cut" || fault == "blackout")
	m.check(fault == "move" || !rebooted && m.current().Epoch == before.Epoch)
}

// cardRound lets the card of one node return wrong bytes or go back to a clone, or lets it die in a power cut of all nodes.
func (m *model) cardRound() {
	m.equal()
	nodes := m.current().Nodes()
	n := m.nodes[nodes[m.random.IntN(len(nodes))]]
	fault := []string{"bad block", "bad block in a blackout", "bad block with late copies", "bad log", "clone", "dies in a blackout"}[m.random.IntN(6)]
	defer func() {
		if m.t.Failed() {
			m.t.Logf("fault: %s on %s, of %v", fault, n.id, nodes)
		}
	}()
	var clone string
	if fault == "clone" {
		m.cycle((*node).shutDown, func() { clone = n.clone() })
		m.equal()
	}
	m.must(errors.Join(m.work(m.writer(), m.random, new(atomic.Int64), new(atomic.Bool)), m.writer().Flush()))
	m.flushed = m.now
	block := m.random.Int64N(modelBlocks) * blockSize
	switch m.equal(); fault {
	case "bad block":
		n.damage(imageName, block)
	case "bad block in a blackout":
		m.cycle(m.cut, func() { n.damage(imageName, block) })
	case "bad block with late copies":
		m.lateCopies(nodes, block)
		n = m.nodes[nodes[0]]
	case "bad log":
		m.cycle(m.cut, func() { n.damageLog(m.random) })
	case "clone":
		m.cycle(m.cut, func() { n.dir = clone })
	case "dies in a blackout":
		m.cycle(m.cut, func() { n.isolated.Store(true) })
		m.check(true)
		n.isolated.Store(false)
	}
	m.check(true)
	m.protected()
	n.scrub()
	m.consistent()
}

// lateCopies damages a block of the writer in a power cut of all nodes, and reads it before any copy is back.
func (m *model) lateCopies(nodes []string, offset int64) {
	isolate := func(on bool) {
		for _, id := range nodes[1:] {
			m.nodes[id].isolated.Store(on)
		}
	}
	m.cycle(m.cut, func() { m.nodes[nodes[0]].damage(imageName, offset); isolate(true) })
	got, want := aligned(blockSize), make([]byte, blockSize)
	content(want, int(offset/blockSize), m.now[offset/blockSize])
	if _, err := m.writer().ReadAt(got, offset); err == nil && !bytes.Equal(got, want) {
		m.t.Fatal("the wrong bytes were served")
	}
	isolate(false)
}

func (m *model) cut(n *node) { n.powerCut(m.random) }

func runModel(t *testing.T, seed uint64, copies, faults int, bursts bool) {
	t.Run(fmt.Sprintf("seed %d, %d copies", seed, copies), func(t *testing.T) {
		t.Parallel()
		c := newCluster(t, 30*time.Millisecond, copies, state.Record{Size: modelBlocks * blockSize})
		m := &model{cluster: c, random: rand.New(rand.NewPCG(seed, 0)), had: map[versions]bool{{}: true}}
		if m.bursts = bursts; m.bursts {
			c.deferLongWrites(8 * c.second)
			defer func() { t.Logf("a writer had a backlog after %d faults", m.backlogs) }()
		}
		for range faults {
			switch m.round(); m.random.IntN(4) {
			case 0:
				m.consistent()
			case 1:
				m.cardRound()
			}
		}
		m.consistent()
	})
}

func TestNoFlushedWriteIsLost(t *testing.T) {
	if testing.Short() {
		t.Skip("takes over a second")
	}
	runModel(t, 1, 1, 20, false)
	runModel(t, 2, 2, 12, false)
	runModel(t, 3, 1, 10, true)
}

// fullRound fills the writer's card while a client works, and frees it again. The masters may fail over meanwhile.
func (m *model) fullRound() {
	w := m.protected()
	n := m.nodes[w.Node]
	var allowed atomic.Int64
	allowed.Store(m.random.Int64N(20))
	m.setMaster(m.random.IntN(3) == 0)
	n.setHook(func(op, name string) error {
		needsSpace := op != "read" && (name == imageName || name == journalName)
		if needsSpace && allowed.Add(-1) < 0 {
			return syscall.ENOSPC
		}
		return nil
	})
	m.await("a failed request", func() bool { return m.work(w, m.random, new(atomic.Int64), new(atomic.Bool)) != nil })
	n.setHook(nil)
	m.await("the end of the run", func() bool { return !w.Broken() })
	m.setMaster(true)
	m.await("the record", func() bool { return m.writer().Record().Version == m.current().Version })
	m.check(false)
}

func TestNoFlushedWriteIsLostOnAFullCard(t *testing.T) {
	for copies := range 3 {
		t.Run(fmt.Sprint(copies, " copies"), func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 30*time.Millisecond, copies, state.Record{Size: modelBlocks * blockSize})
			m := &model{cluster: c, random: rand.New(rand.NewPCG(uint64(copies), 0)), had: map[versions]bool{{}: true}}
			for range 8 {
				m.fullRound()
				m.consistent()
			}
			if copies == 0 {
				m.awaitHistory(m.nodes["a"])
			}
		})
	}
}
