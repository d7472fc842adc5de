package store

import (
	"fmt"
	"testing"
	"time"

	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
)

// These are read before any member has changed them.
var etcdsOwnProbes, etcdsOwnResync = etcdProbeInterval, etcdResyncPeriod

// A name that etcd does not have any more would link to a variable of ours, and
// change nothing.
func TestEtcdIsTuned(t *testing.T) {
	if want := rafthttp.DefaultConnReadTimeout - time.Second; etcdsOwnProbes != want {
		t.Errorf("etcd's interval between probes is %v, want its default of %v: does etcd call it otherwise than rafthttp.proberInterval?", etcdsOwnProbes, want)
	}
	if etcdsOwnResync != 100*time.Millisecond {
		t.Errorf("etcd's resync period is %v, want its default of 100ms: was mvcc.watchResyncPeriod renamed?", etcdsOwnResync)
	}
	if kv := fmt.Sprintf("%T", runMember(t).etcd.Server.KV()); kv != "*mvcc.watchableStore" {
		t.Errorf("etcd's KV is a %s, but syncWatches passes it to a method of *mvcc.watchableStore", kv)
	}
	if tuneEtcd(); etcdProbeInterval != probeInterval {
		t.Errorf("the interval is %v after tuning, want %v", etcdProbeInterval, probeInterval)
	}
}
