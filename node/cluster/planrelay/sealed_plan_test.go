package planrelay

import (
	"encoding/json"
	"errors"
	"reflect"
	"testing"
	"time"

	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// alter changes what a sealed plan says openly.
func alter(t testing.TB, raw []byte, change func(*SealedPlan)) []byte {
	t.Helper()
	var l SealedPlan
	if err := json.Unmarshal(raw, &l); err != nil {
		t.Fatal(err)
	}
	change(&l)
	return must[[]byte](t)(json.Marshal(l))
}

func TestSealedPlanOpensOnlyForItsNode(t *testing.T) {
	ca := authority(t, "home")
	m, x, y := member(t, ca, topology.RoleMaster), member(t, ca, topology.RoleSub), member(t, ca, topology.RoleSub)
	epoch := workload.FirstEpoch().Next(m.ID(), "restored", time.Now(), 60, 1060)
	l := must[SealedPlan](t)(Read(x.CA(), write(t, m, x, epoch, 1071)))
	e, p, err := l.Open(x)
	if err != nil || p.Revision != 1071 || len(p.Instances) != 1 || e.Gaps != epoch.Gaps || e.ID != epoch.ID || l.Epoch != 2 {
		t.Errorf("read %+v, %+v, %v", e, p, err)
	}
	if _, _, err := l.Open(y); !errors.Is(err, pki.ErrWrongKey) {
		t.Errorf("another node opens it: %v, want ErrWrongKey", err)
	}
	key := must[[]byte](t)(y.PublicKey())
	if _, err := Write(m, key, epoch, workload.Plan{Node: x.ID(), Revision: 5}, time.Now()); !errors.Is(err, pki.ErrWrongKey) {
		t.Errorf("sealed to another node's key: %v, want ErrWrongKey", err)
	}
	huge := workload.Plan{Node: y.ID(), Revision: 5, Name: string(make([]byte, MaxSealedPlan))}
	if _, err := Write(m, key, epoch, huge, time.Now()); err == nil {
		t.Error("a sealed plan of any size is written")
	}
}

func TestSealedPlanOfNoMaster(t *testing.T) {
	ca := authority(t, "home")
	m, x := member(t, ca, topology.RoleMaster), member(t, ca, topology.RoleSub)
	raw := write(t, m, x, workload.FirstEpoch(), 60)
	key := must[[]byte](t)(x.PublicKey())
	old := must[[]byte](t)(Write(m, key, workload.FirstEpoch(), workload.Plan{Node: x.ID(), Revision: 60}, time.Unix(0, 0)))
	for name, c := range map[string]struct {
		raw  []byte
		want error
	}{
		"a sub's":               {write(t, x, x, workload.FirstEpoch(), 60), pki.ErrNotAMaster},
		"no certificate":        {alter(t, raw, func(l *SealedPlan) { l.Certificate = nil }), pki.ErrBadCertificate},
		"altered":               {alter(t, raw, func(l *SealedPlan) { l.Sealed[9]++ }), pki.ErrNotProven},
		"older than it":         {old, pki.ErrExpired},
		"dated back":            {alter(t, raw, func(l *SealedPlan) { l.Signed = l.Signed.Add(-1) }), pki.ErrNotProven},
		"of no revision":        {alter(t, raw, func(l *SealedPlan) { l.Revision = 0 }), ErrBadPlan},
		"for an odd node":       {alter(t, raw, func(l *SealedPlan) { l.Node = "../x" }), ErrBadPlan},
		"no sealed plan at all": {[]byte("null"), ErrBadPlan},
	} {
		if _, err := Read(x.CA(), c.raw); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}
	}
}

// FuzzRead: whatever a neighbour sends, only what a master has signed is read, and
// what is read can be opened by its node.
func FuzzRead(f *testing.F) {
	ca := authority(f, "home")
	m, x := member(f, ca, topology.RoleMaster), member(f, ca, topology.RoleSub)
	good := write(f, m, x, workload.FirstEpoch(), 60)
	for _, seed := range [][]byte{good, good[:100], []byte("{}"), []byte(`{"node":"n-0123456789ab","revision":1,"epoch":1}`), nil} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		l, err := Read(x.CA(), b)
		if err != nil {
			return
		}
		if _, p, err := l.Open(x); err != nil || p.Revision != 60 {
			t.Errorf("a sealed plan that this master never wrote: %+v, %v", l, err)
		}
	})
}

func TestLargePlanIsCompressed(t *testing.T) {
	ca := authority(t, "home")
	m, x := member(t, ca, topology.RoleMaster), member(t, ca, topology.RoleSub)
	want := workload.Plan{Node: x.ID(), Revision: 5, Instances: []workload.Instance{{ID: "i-1"}}, Network: &workload.ClusterNetwork{Services: make([]workload.NetworkService, 200)}}
	raw := must[[]byte](t)(Write(m, must[[]byte](t)(x.PublicKey()), workload.FirstEpoch(), want, m.Certificate().NotBefore.Add(time.Hour)))
	l := must[SealedPlan](t)(Read(x.CA(), raw))
	if _, got, err := l.Open(x); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v", got, err)
	}
	if inner := must[[]byte](t)(x.Unseal(purpose, l.Sealed)); len(inner) > 2000 {
		t.Errorf("got %d bytes, want at most 2000", len(inner))
	}
}
