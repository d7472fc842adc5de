package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"sync"
	"syscall"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

const (
	// labels is how many labels of how many nodes serve as registers.
	labels = 2
	// restMin and restMax lie between two calls of a client.
	restMin = 50 * time.Millisecond
	restMax = 250 * time.Millisecond
	// tokenEvery lies between two join tokens that are made.
	tokenEvery = 2 * time.Second
	// swapKey is the key whose register is the cluster's name, at its revision.
	swapKey = "topology"
)

// apiLoad is clients that use the API of every master.
type apiLoad struct {
	c *cluster
	h *history
	// gate is held by calls under way, and by whoever wants quiet.
	gate sync.RWMutex

	mu     sync.Mutex
	serial int               // of values
	tokens map[string]string // id → the master that acknowledged it
	swaps  map[string]topology.ClusterTopology
}

func newLoad(c *cluster, h *history) *apiLoad {
	return &apiLoad{c: c, h: h, tokens: map[string]string{}, swaps: map[string]topology.ClusterTopology{}}
}

// run calls, as several clients of each master, until ctx ends.
func (w *apiLoad) run(ctx context.Context, seed uint64, perMaster int) {
	var wg sync.WaitGroup
	defer wg.Wait()
	id := 0
	for _, b := range w.c.masters() {
		for range perMaster {
			id++
			random := rand.New(rand.NewPCG(seed, uint64(id)))
			wg.Go(func() { w.client(ctx, id, b, random) })
		}
	}
	wg.Go(func() { w.makeTokens(ctx, rand.New(rand.NewPCG(seed, 0))) })
}

// client number id asks one master, again and again.
func (w *apiLoad) client(ctx context.Context, id int, b *board, random *rand.Rand) {
	for lab.Sleep(ctx, restMin+time.Duration(random.Int64N(int64(restMax-restMin)))) == nil {
		w.gate.RLock()
		// A call that has begun is brought to its end: its deadline is near.
		w.call(context.WithoutCancel(ctx), id, b, random)
		w.gate.RUnlock()
	}
}

// call makes one call.
func (w *apiLoad) call(ctx context.Context, id int, b *board, random *rand.Rand) {
	boards := w.c.boards
	on := boards[random.IntN(len(boards))]
	label := fmt.Sprintf("chaos-%d", random.IntN(labels))
	key := on.Name + "/" + label
	switch n := random.IntN(10); {
	case n < 4:
		w.read(ctx, id, b, on, label, key)
	case n < 7:
		value := w.value()
		w.do(op{Client: id, Key: key, Kind: opWrite, Value: value}, b, func(conn *client.HTTP, _ *op) error {
			_, err := conn.PatchNode(ctx, on.Name, api.NodePatch{Labels: map[string]*string{label: &value}})
			return err
		})
	case n < 8:
		w.readTopology(ctx, id, b)
	default:
		w.swap(ctx, id, b, random.IntN(3) > 0)
	}
}

// value is another one each time.
func (w *apiLoad) value() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.serial++
	return fmt.Sprintf("v%d", w.serial)
}

// do makes the call and writes down what has become of it.
func (w *apiLoad) do(o op, b *board, call func(*client.HTTP, *op) error) {
	o.Master = b.Name
	conn, err := b.Client()
	if err != nil {
		return
	}
	o.Call = w.h.now()
	err = call(conn, &o)
	o.Return = w.h.now()
	switch {
	case err == nil:
		o.Out = outOK
	case o.Kind == opRead || nothingSent(err):
		return
	case kindOf(err) == api.KindConflict:
		o.Out, o.Err = outConflict, err.Error()
	default:
		o.Out, o.Err = outUnknown, err.Error()
	}
	w.h.add(o)
}

// nothingSent reports whether the call reached no master.
func nothingSent(err error) bool {
	return errors.Is(err, lab.ErrOff) || errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, fs.ErrNotExist)
}

func kindOf(err error) api.Kind {
	if e, ok := errors.AsType[*api.Error](err); ok {
		return e.Kind
	}
	return ""
}

// doRead is like do for a read, whose function returns the answer's AsOf. A master that starts on a full disk runs
// without its store and marks its answers as cached. Only then does the mark excuse an old value.
func (w *apiLoad) doRead(id int, key string, b *board, read func(*client.HTTP, *op) (*time.Time, error)) {
	w.do(op{Client: id, Key: key, Kind: opRead}, b, func(conn *client.HTTP, o *op) error {
		freed, recovered := b.freed.Load(), b.recovered.Load()
		asOf, err := read(conn, o)
		if err != nil {
			return err
		}
		if asOf == nil {
			b.recovered.Store(freed)
			return nil
		}
		o.Cached = b.filled.Load() > recovered
		return nil
	})
}

func (w *apiLoad) read(ctx context.Context, id int, b, on *board, label, key string) {
	w.doRead(id, key, b, func(conn *client.HTTP, o *op) (*time.Time, error) {
		n, err := conn.Node(ctx, on.Name)
		o.Value = n.Value.Labels[label]
		return n.AsOf, err
	})
}

func (w *apiLoad) readTopology(ctx context.Context, id int, b *board) {
	w.doRead(id, swapKey, b, func(conn *client.HTTP, o *op) (*time.Time, error) {
		t, err := conn.Topology(ctx)
		o.Value, o.Rev = t.Value.Name, t.Value.Revision
		if t.AsOf == nil { // a cached topology has no revision to swap at
			w.remember(b, t.Value, err)
		}
		return t.AsOf, err
	})
}

// remember keeps what a client has seen of the cluster's record, for its swaps.
func (w *apiLoad) remember(b *board, t topology.ClusterTopology, err error) {
	if err != nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.swaps[b.Name] = t
}

// swap names the cluster again: if it is still as this client saw it last, or in
// any case.
func (w *apiLoad) swap(ctx context.Context, id int, b *board, careful bool) {
	w.mu.Lock()
	t, known := w.swaps[b.Name]
	w.mu.Unlock()
	if !known {
		w.readTopology(ctx, id, b)
		return
	}
	t.Name, t.MasterNodes, t.SubNodes = w.value(), nil, nil
	o := op{Client: id, Key: swapKey, Kind: opSwap, Value: t.Name, Expect: t.Revision}
	if !careful {
		o.Kind, o.Expect, t.Revision = opWrite, 0, 0
	}
	w.do(o, b, func(conn *client.HTTP, o *op) error {
		out, err := conn.PutTopology(ctx, t)
		if err == nil {
			o.Rev = out.Revision
		}
		w.remember(b, out, err)
		return err
	})
}

// first reads every register once, before anything is written: the checker begins
// with nothing.
func (w *apiLoad) first(ctx context.Context) error {
	b := w.c.boards[0]
	conn, err := b.Client()
	if err != nil {
		return err
	}
	t, err := conn.Topology(ctx)
	if err != nil {
		return err
	}
	w.remember(b, t.Value, nil)
	w.h.add(op{Key: swapKey, Kind: opWrite, Value: t.Value.Name, Rev: t.Value.Revision, Out: outOK, Master: b.Name, Return: w.h.now()})
	return nil
}

// last reads everything from every master, when all is well.
func (w *apiLoad) last(ctx context.Context) error {
	for _, b := range w.c.masters() {
		conn, err := b.Client()
		if err != nil {
			return err
		}
		// Clients of their own: nothing else is under way.
		for _, on := range w.c.boards {
			for i := range labels {
				label := fmt.Sprintf("chaos-%d", i)
				w.read(ctx, 0, b, on, label, on.Name+"/"+label)
			}
		}
		w.readTopology(ctx, 0, b)
		if err := w.allTokens(ctx, b, conn); err != nil {
			return err
		}
	}
	return nil
}

// makeTokens makes join tokens: a set that only grows.
func (w *apiLoad) makeTokens(ctx context.Context, random *rand.Rand) {
	masters := w.c.masters()
	for lab.Sleep(ctx, tokenEvery) == nil {
		b := masters[random.IntN(len(masters))]
		conn, err := b.Client()
		if err != nil {
			continue
		}
		w.gate.RLock()
		t, err := conn.CreateToken(context.WithoutCancel(ctx), api.TokenRequest{Role: topology.RoleSub, Description: "chaos"})
		w.gate.RUnlock()
		if err == nil {
			w.mu.Lock()
			w.tokens[t.ID] = b.Name
			w.mu.Unlock()
		}
	}
}

// errLost is an acknowledged write that is not there any more.
var errLost = errors.New("an acknowledged write is lost")

// allTokens looks for every token that was acknowledged.
func (w *apiLoad) allTokens(ctx context.Context, b *board, conn *client.HTTP) error {
	list, err := conn.Tokens(ctx)
	if err != nil {
		return fmt.Errorf("list the tokens at %s: %w", b.Name, err)
	}
	there := map[string]bool{}
	for _, t := range list {
		there[t.ID] = true
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for id, by := range w.tokens {
		if !there[id] {
			return fmt.Errorf("%w: join token %s, acknowledged by %s, is unknown to %s", errLost, id, by, b.Name)
		}
	}
	return nil
}
