package master

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"piccolo.io/piccolo/node/master/monitor"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Over a day: the first changes pass at once, what goes on for ever
// is bounded by the slow bucket.
func TestPaceAllowsBurstsAndLimitsSteadyChanges(t *testing.T) {
	t.Parallel()
	p, start := newRateLimit(reportEvery), time.Now()
	passed := 0
	for i := range 86400 {
		now := start.Add(time.Duration(i) * time.Second)
		if p.reserve(now, 1) == 0 {
			passed++
		}
		if i == quickBurst-1 && passed != quickBurst {
			t.Fatalf("%d of the first %d passed", passed, quickBurst)
		}
	}
	if most := steadyBurst + 24*60 + 1; passed > most || passed < most-5 {
		t.Errorf("%d writes in a day, %d are allowed", passed, most)
	}
	if wait := newRateLimit(reportEvery).reserve(start, 1000); wait != 0 {
		t.Errorf("a cost above the burst never passes: %s, want 0", wait)
	}
}

// A node that has used up its tokens still reports a rollout at once, and a restart loop gains nothing from that.
func TestNewInstancesReturnReportTokens(t *testing.T) {
	t.Parallel()
	limits, now := &nodeLimits{reports: newRateLimit(reportEvery)}, time.Now()
	passed := func(planned ...workload.Instance) (n int) {
		for limits.reserveReport(now, 1, planned) == 0 {
			n, now = n+1, now.Add(quickEvery)
		}
		return n
	}
	passed()
	for _, step := range []struct {
		name    string
		planned workload.Instance
		returns bool
	}{
		{"a new instance", workload.Instance{ID: "a"}, true},
		{"the same plan", workload.Instance{ID: "a"}, false},
		{"a dependency fails", workload.Instance{ID: "a", Hold: "waiting for db"}, false},
		{"a stop", workload.Instance{ID: "a", Stopped: true}, true},
		{"a replacement", workload.Instance{ID: "b"}, true},
	} {
		if n := passed(step.planned); (n >= quickBurst) != step.returns || n > quickBurst+2 {
			t.Errorf("%s: %d reports passed", step.name, n)
		}
	}
}

// tight makes a node's buckets small: two writes, then one in every.
func (c *cluster) tight(id string, every time.Duration) {
	n := c.stats.paces.of(id)
	for _, p := range []*rateLimit{n.reports, n.attaches, n.alerts} {
		p.quick, p.steady = rate.NewLimiter(rate.Every(every), 2), rate.NewLimiter(rate.Every(every), 2)
	}
}

// Reports above the rate limit wait, the newest one only, and are written when the
// pace allows; a crash loop is not a put for each restart.
func TestReportsAreRateLimited(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	c.tight(b.id, 500*time.Millisecond)
	before := c.Counts().ReportsWritten
	r := b.report(topology.ReasonPodmanDown)
	for i := range 200 {
		r.Containers[0].Restarts = i + 1
		b.send(r)
	}
	eventually(t, "the newest report", func() string {
		if list := c.Containers(b.id); len(list) != 1 || list[0].Restarts != 200 {
			return fmt.Sprintf("%+v", list)
		}
		return ""
	})
	c.waitStatus(b.id, topology.StatusNotReady, topology.ReasonPodmanDown)
	if written := c.Counts().ReportsWritten - before; written > 20 {
		t.Errorf("200 changes were %d puts", written)
	}
	// Without tokens: one that waits is replaced by what is stored already.
	c.tight(b.id, time.Hour)
	c.stats.paces.of(b.id).reports.reserve(time.Now(), 2)
	s := c.sessions.Get(b.id)
	s.Reporting <- struct{}{} // the last one is known before it is counted
	count := c.Counts().ReportsWritten
	<-s.Reporting
	for _, restarts := range []int{201, 200} {
		r.Containers[0].Restarts = restarts
		b.send(r)
	}
	if s.Late(nil, 0) != nil || c.Counts().ReportsWritten != count {
		t.Error("what is stored already was not taken for the newest")
	}
	b.detach()
}

// Attaches above the rate limit wait: alternating addresses are not a put each.
func TestAttachesAreRateLimited(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	c.tight(b.id, 300*time.Millisecond)
	began := time.Now()
	for i := range 6 {
		b.detach()
		b.hello.Version = fmt.Sprint("v", i)
		b.attach()
	}
	if took := time.Since(began); took < time.Second {
		t.Errorf("six sessions of new content took %s: nothing waited", took)
	}
	b.detach()
	c.tight(b.id, time.Hour)
	c.stats.paces.of(b.id).attaches.reserve(time.Now(), 2)
	if err := b.refused(); !errors.Is(err, topology.ErrTooOften) || !strings.Contains(err.Error(), "too many requests") {
		t.Errorf("refused with %v", err)
	}
}

// Alerts above the rate limit are not written, and the alert of a link comes ten
// times and then once in ten minutes.
func TestAlertsAreRateLimited(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	before := c.revision()
	for i := range 100 {
		c.raise(t.Context(), workload.Alert{Kind: "IdentityInUse", Node: b.id, Message: fmt.Sprint(i)})
	}
	if writes := c.revision() - before; writes > quickBurst+1 {
		t.Errorf("100 alerts were %d writes", writes)
	}
	other := c.ready("garage")
	before = c.revision()
	link := alertID(monitor.DegradedLink, other.id)
	stands := func(want bool) {
		eventually(t, "the alert", func() string {
			if _, ok := c.alerts.Get(link); ok != want {
				return fmt.Sprint("it stands: ", ok)
			}
			return ""
		})
	}
	for i := range 20 {
		c.raise(t.Context(), workload.Alert{Kind: monitor.DegradedLink, Node: other.id, Message: "bad"})
		stands(i < linkAlertBurst)
		c.clear(t.Context(), link)
		stands(false)
	}
	if writes := c.revision() - before; writes > 2*linkAlertBurst {
		t.Errorf("a flapping link was %d writes", writes)
	}
}
