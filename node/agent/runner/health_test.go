package runner

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology"
)

func TestUnhealthyContainerIsRestartedWithBackoff(t *testing.T) {
	run(t, func(r *rig) {
		r.engine.lives["web"] = life{unhealthy: true}
		i := instance("web", health(5*time.Second))
		r.applyPlan(i)
		r.after(time.Second)
		r.want("web", workload.StateRunning, "")
		r.after(14300 * time.Millisecond)
		r.want("web", workload.StateUnhealthy, "its health check failed 3 times in a row: no answer at port 80; if it")
		for end := time.Now().Add(slowStart); r.status("web").State == workload.StateUnhealthy && time.Now().Before(end); {
			r.after(100 * time.Millisecond)
		}
		s := r.want("web", workload.StateBackOff, "times in a row: no answer at port 80; attempt 2 in")
		if s.Failures != 1 {
			t.Errorf("unhealthy web = %+v, want 1 failure", s)
		}
		r.after(12 * time.Second)
		r.want("web", workload.StateRunning, "") // the failures of the run before do not count
		r.engine.edit(func() { r.engine.lives["web"] = life{} })
		r.after(10 * time.Second)
		s = r.want("web", workload.StateHealthy, "")
		if s.Failures != 1 || s.Restarts != 1 {
			t.Errorf("recovered web = %+v, want 1 failure and 1 restart", s)
		}
		r.after(steadyTime)
		if s = r.status("web"); s.Failures != 0 {
			t.Errorf("web after a steady run = %+v, want no failures", s)
		}
	})
}

// TestStatusReportsTheHealthCheck: before the container runs, the masters learn whether it has a health check, from the
// file or the image, and how long that may take.
func TestStatusReportsTheHealthCheck(t *testing.T) {
	file := func(image string, h *workload.HealthCheck) func(*workload.Instance) {
		return func(i *workload.Instance) { i.Spec.Image, i.Spec.Health = image, h }
	}
	run(t, func(r *rig) {
		r.opts.OnChange = func() {
			for _, s := range r.Statuses() {
				if s.State.Runs() && s.HealthyWithin == nil {
					t.Errorf("%s is %s, and nothing is said of its check", s.ID, s.State)
				}
			}
		}
		r.stop()
		r.start()
		r.applyPlan(
			instance("image", file("checked", nil)),
			instance("none", file("app", nil)),
			instance("file", health(time.Minute)),
			instance("figures", file("checked", &workload.HealthCheck{Retries: 5, StartPeriod: topology.Duration(time.Hour)})),
			instance("lacking", file("app", &workload.HealthCheck{Retries: 5})),
			instance("disabled", file("checked", &workload.HealthCheck{Test: []string{"NONE"}})),
		)
		r.after(time.Second)
		for service, want := range map[string]time.Duration{
			"image": 30 * time.Second, "none": 0, "file": 3 * time.Minute, "figures": time.Hour + 50*time.Second, "lacking": 0, "disabled": 0,
		} {
			if got := r.status(service).HealthyWithin; got == nil || time.Duration(*got) != want {
				t.Errorf("%s: %v, want %s", service, got, want)
			}
		}
	})
}

func TestFailedChecksAreCounted(t *testing.T) {
	check := &workload.HealthCheck{Interval: topology.Duration(10 * time.Second), StartPeriod: topology.Duration(time.Minute), Retries: 2}
	for name, c := range map[string]struct {
		results string // "+" passed, "-" failed; one every 10 s
		after   int    // how many make it unhealthy, 0 for never
	}{
		"well":                                  {"++++++++++", 0},
		"fails once at a time":                  {"+-+-+-+-+-", 0},
		"becomes unhealthy":                     {"+-+--", 5},
		"never well":                            {"----------", 7}, // the first that counts is made after a minute
		"becomes unhealthy in its start period": {"-+--", 4},
		"slow to start, and well at last":       {"------+-", 0},
	} {
		var got checkHistory
		after := 0
		for i, result := range c.results {
			if got.count(check, result == '+', time.Duration(i+1)*10*time.Second) && after == 0 {
				after = i + 1
			}
		}
		if after != c.after {
			t.Errorf("%s: unhealthy after %d checks, want %d", name, after, c.after)
		}
	}
}

// TestFailedChecksRestartContainer: a healthy container is restarted after the configured number of failed checks.
func TestFailedChecksRestartContainer(t *testing.T) {
	run(t, func(r *rig) {
		r.applyPlan(instance("web", health(5*time.Second)))
		r.after(10500 * time.Millisecond)
		r.want("web", workload.StateHealthy, "")
		r.engine.edit(func() { r.engine.lives["web"] = life{unhealthy: true} })
		r.after(10 * time.Second)
		r.want("web", workload.StateHealthy, "")
		r.after(time.Second)
		r.want("web", workload.StateBackOff, "its health check failed 3 times in a row: no answer at port 80")
	})
}

// TestEarlyChecksYieldToStarts: the exception is a check that a start waits for.
func TestEarlyChecksYieldToStarts(t *testing.T) {
	run(t, func(r *rig) {
		r.engine.edit(func() { r.engine.slow, r.engine.lives["db"] = 500*time.Millisecond, life{unhealthy: true} })
		plan := []workload.Instance{instance("db", health(time.Minute)), instance("web", needs("db", workload.ConditionHealthy))}
		r.applyPlan(plan...)
		r.after(3100 * time.Millisecond)
		r.want("db", workload.StateRunning, "")
		for i := range 4 * maxStarts {
			plan = append(plan, instance(fmt.Sprint("more", i), health(time.Minute)))
		}
		r.applyPlan(plan...)
		r.after(30 * time.Second)
		r.want("more0", workload.StateHealthy, "")
		var during []string
		starts := 0
		for _, call := range r.order("start", "check") {
			if strings.HasPrefix(call, "start more") {
				starts++
			} else if starts > 0 && starts < 4*maxStarts {
				during = append(during, call)
			}
		}
		if !slices.Equal(during, []string{"check db"}) {
			t.Errorf("while others were started: %v", during)
		}
	})
}

// TestFailedQueriesDoNotBlockStop: a running container can be stopped even if Podman rejects queries about it.
func TestFailedQueriesDoNotBlockStop(t *testing.T) {
	for _, question := range []string{"image i-app", "displaced"} {
		t.Run(question, func(t *testing.T) {
			run(t, func(r *rig) {
				i := instance("dns", func(i *workload.Instance) {
					i.Spec.Ports = []workload.PublishedPort{{HostPort: 53, ContainerPort: 53, Protocol: "udp"}}
				})
				r.engine.edit(func() { r.engine.address = "10.0.0.1" })
				r.applyPlan(i)
				r.after(time.Second)
				r.stop()
				r.engine.edit(func() { r.engine.fails[question] = podman.ErrRejected })
				r.start()
				r.applyPlan(i)
				r.after(300 * time.Millisecond)
				if r.want("dns", workload.StateRunning, ""); r.count(question) == 0 {
					t.Error("Podman was not asked")
				}
				i.Stopped = true
				r.applyPlan(i)
				r.after(100 * time.Millisecond)
				r.want("dns", workload.StateStopped, "stopped by the node's plan")
			})
		})
	}
}
