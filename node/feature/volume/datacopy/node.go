package datacopy

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	securejoin "github.com/cyphar/filepath-securejoin"

	"piccolo.io/piccolo/node/agent/runner"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
)

const (
	// maxCopies limits the copies on one node.
	maxCopies = 4
	// claimTimeout is how long a complete copy waits for its command.
	claimTimeout = time.Minute
	// retryDelay follows a deletion that has failed, as it can while the container of a crashed daemon still writes.
	retryDelay = 30 * time.Second
)

// keeper holds the copies of a node.
type keeper struct {
	root   string
	remove func(ctx context.Context, dir string) error
	// dropped is signaled when a copy is no longer in use.
	dropped chan struct{}

	mu sync.Mutex
	// inUse has the copies that must not be deleted, by ID.
	inUse map[string]*offer
}

// offer is the state of a copy. Its expiry is nil before the copy is complete.
type offer struct {
	container string
	paths     map[string]string
	expiry    *time.Timer
}

// ServeNode lets the masters make copies on a node.
func ServeNode(n *feature.Node) {
	files := transfer.Here(n)
	k := newKeeper(filepath.Join(n.DataDir, "data-copies"), func(ctx context.Context, dir string) error {
		return files.Remove(ctx, transfer.Place{Path: dir})
	})
	n.Handle(streamName, k.serve)
	n.Runner.SetDataCopies(k.claim)
	n.Go(func(ctx context.Context) error {
		k.run(ctx, func(err error) { n.Logger.Warn("cannot delete a temporary copy of a service's data", "error", err) })
		return nil
	})
}

func newKeeper(root string, remove func(context.Context, string) error) *keeper {
	return &keeper{root: root, remove: remove, dropped: make(chan struct{}, 1), inUse: map[string]*offer{}}
}

// serve is the node's side of Begin and Copy.Offer.
func (k *keeper) serve(_ context.Context, request json.RawMessage, s io.ReadWriter) (err error) {
	o := &offer{}
	if err := json.Unmarshal(request, &o.container); err != nil {
		return err
	}
	id := rand.Text()
	if err := k.add(id, o); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			k.drop(id)
		}
	}()

	dir := filepath.Join(k.root, id)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := json.NewEncoder(s).Encode(dir); err != nil {
		return err
	}
	var paths map[string]string
	if err := json.NewDecoder(io.LimitReader(s, maxMessage)).Decode(&paths); err != nil {
		return err
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	o.paths = paths
	o.expiry = time.AfterFunc(claimTimeout, func() { k.drop(id) })
	return nil
}

func (k *keeper) add(id string, o *offer) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.inUse) >= maxCopies {
		return api.Conflictf("too many commands with --at on this node: the limit is %d", maxCopies).
			WithHint("try again when one has ended")
	}
	k.inUse[id] = o
	return nil
}

func (k *keeper) drop(id string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.inUse, id)
	wake.Up(k.dropped)
}

// claim is a runner.ClaimData.
func (k *keeper) claim(id, container string) (runner.DataCopy, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	o := k.inUse[id]
	offered := o != nil && o.expiry != nil && o.container == container
	if !offered || !o.expiry.Stop() { // only the first claim stops the timer
		return runner.DataCopy{}, false
	}
	pathOf := func(m workload.Mount) (string, error) {
		below, copied := o.paths[m.Source]
		if !copied {
			return "", nil
		}
		// The service may have left a symbolic link in a subpath. No container can change the copy yet.
		return securejoin.SecureJoin(filepath.Join(k.root, id, below), m.Subpath)
	}
	return runner.DataCopy{PathOf: pathOf, Delete: func() { k.drop(id) }}, true
}

// run deletes the copies that are not in use, until ctx ends.
func (k *keeper) run(ctx context.Context, warn func(error)) {
	for {
		var retry <-chan time.Time
		if err := k.sweep(ctx); err != nil && ctx.Err() == nil {
			warn(err)
			retry = time.After(retryDelay)
		}
		select {
		case <-k.dropped:
		case <-retry:
		case <-ctx.Done():
			return
		}
	}
}

func (k *keeper) sweep(ctx context.Context) error {
	entries, err := os.ReadDir(k.root)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		k.mu.Lock()
		_, inUse := k.inUse[e.Name()]
		k.mu.Unlock()
		if !inUse {
			err = errors.Join(err, k.remove(ctx, filepath.Join(k.root, e.Name())))
		}
	}
	return err
}
