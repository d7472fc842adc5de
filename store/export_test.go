package store

import (
	"context"
	"reflect"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// CommitAgain is a Commit whose first try has no answer: it was done, or never
// arrived. The second one is made after meanwhile.
func CommitAgain(ctx context.Context, m *Member, done bool, meanwhile func(), op Op) error {
	t := newTxn(ctx, m, []Op{op}, 0)
	if err := t.bind(ctx); err != nil {
		return err
	}
	if done {
		if _, err := t.try(ctx, m.client); err != nil {
			return err
		}
		t.done.Store(0)
	}
	t.open.Add(1)
	meanwhile()
	resp, err := call(ctx, m, t.try)
	if err != nil || t.done.Load() > 0 {
		return err
	}
	return t.refusal(resp)
}

// HoldRead keeps what can be read now from being freed until release is called, as a long read does.
func HoldRead(m *Member) (release func()) {
	tx := m.etcd.Server.Backend().ConcurrentReadTx()
	tx.RLock()
	return tx.RUnlock
}

// BatchInterval is the time between two commits.
const BatchInterval = batchInterval

// History is how many revisions before the newest one can still be read.
func History(m *Member) int64 {
	kv := m.etcd.Server.KV()
	return kv.Rev() - max(kv.FirstRev(), 0)
}

// StallLog blocks writes to the Raft log until resume is called, as a stalled disk does.
func StallLog(m *Member) (resume func()) {
	storage := reflect.ValueOf(m.etcd.Server).Elem().FieldByName("r").FieldByName("storage").Elem().Elem()
	mu := (*sync.Mutex)(storage.FieldByName("w").Elem().FieldByName("mu").Addr().UnsafePointer())
	mu.Lock()
	return mu.Unlock
}

// SlowCall makes a call of which every attempt takes d.
func SlowCall(ctx context.Context, m *Member, d time.Duration) error {
	_, err := call(ctx, m, func(ctx context.Context, _ *clientv3.Client) (struct{}, error) { return struct{}{}, sleep(ctx, d) })
	return err
}

// LateRead is the attempt of a call that began just before the member stopped. It reads every local record.
func LateRead(ctx context.Context, m *Member) error {
	_, err := try(ctx, m, m.opts.RequestTimeout, func(ctx context.Context, c *clientv3.Client) (*clientv3.GetResponse, error) {
		return c.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithSerializable())
	})
	return err
}

// ClaimAsVersion1 writes the leader record of the current term as release 1.0 does.
func (m *Member) ClaimAsVersion1(ctx context.Context) error {
	record := leaderRecord{Cluster: m.etcd.Server.Cluster().ID().String(), Term: m.Leader().Term, Member: m.opts.Name}
	sealed, err := sealRecord(m.opts.Sealer, leaderKey, leaderKind, record)
	if err != nil {
		return err
	}
	_, err = call(ctx, m, func(ctx context.Context, c *clientv3.Client) (*clientv3.PutResponse, error) {
		return c.Put(ctx, leaderKey, string(sealed))
	})
	return err
}
