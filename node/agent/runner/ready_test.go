package runner

import (
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func TestReadinessNeverRestarts(t *testing.T) {
	run(t, func(r *rig) {
		check := &workload.HealthCheck{Test: []string{"HTTP", "80"}, Interval: topology.Duration(5 * time.Second)}
		plan := []workload.Instance{
			instance("web", func(i *workload.Instance) { i.Spec.Live, i.Spec.Ready = check, check }),
			instance("client", needs("web", workload.ConditionHealthy)),
		}
		behave := func(l life, d time.Duration) {
			r.engine.edit(func() { r.engine.lives["web"] = l })
			r.after(d)
		}
		restartDaemon := func() {
			r.stop()
			r.start()
			r.applyPlan(plan...)
			r.after(100 * time.Millisecond)
		}
		behave(life{unready: true}, 0)
		r.applyPlan(plan...)
		r.after(4 * time.Second)
		if s := r.want("web", workload.StateRunning, ""); !s.Checked(nil) {
			t.Error("it receives traffic before it is ready")
		}
		r.want("client", workload.StatePending, "waiting for web")
		behave(life{}, 10*time.Second)
		r.want("client", workload.StateRunning, "")
		restartDaemon()
		r.want("web", workload.StateHealthy, "")

		behave(life{unready: true}, 10*time.Minute)
		r.want("web", workload.StateUnhealthy, "not ready: its health check failed 3 times in a row: status 503")
		behave(life{}, 6*time.Second)
		r.want("web", workload.StateHealthy, "")
		behave(life{unready: true}, time.Minute)
		restartDaemon()
		r.want("web", workload.StateRunning, "")
		r.after(time.Minute)
		if n := r.count("start shop-web"); n != 1 {
			t.Errorf("started %d times while it was live", n)
		}
		behave(life{unready: true, unhealthy: true}, 20*time.Second)
		if n := r.count("start shop-web"); n != 2 {
			t.Errorf("started %d times after its live probe failed", n)
		}
	})
}
