package apps

import (
	"sync/atomic"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
)

// watcherFunc receives the published objects.
type watcherFunc func(value any)

func (f watcherFunc) Publish(_, _ string, value any) { f(value) }
func (f watcherFunc) Log(workload.Event)             {}

// A command draws its last progress line when the app's status settles, from the instances that it has received.
func TestInstancesArePublishedBeforeTheirApp(t *testing.T) {
	var instanceState workload.InstanceState
	var appIsReady atomic.Bool
	watch := func(value any) {
		switch v := value.(type) {
		case workload.InstanceStatus:
			instanceState = v.State
		case workload.AppStatus:
			if len(v.Services) == 0 || v.Services[0].Good == 0 {
				return
			}
			if instanceState != workload.StateHealthy {
				t.Errorf("the instance's state when its app is ready: got %q, want Healthy", instanceState)
			}
			appIsReady.Store(true)
		}
	}
	c := startCluster(t, false, func(o *Options) { o.Watchers = watcherFunc(watch) })
	node := c.ready("attic")
	web := workload.Service{Name: "web", Mode: workload.ModeReplicated, Replicas: 1}
	web.Spec.Image = "localhost/web:1"
	web.Spec.Restart.Policy = "always"
	web.Update.FailureAction = "pause"
	web.Rollback.FailureAction = "pause"
	c.mustPutApp(workload.App{Name: "shop", Services: []workload.Service{web}})

	healthy := workload.InstanceStatus{ID: "shop-web-1", App: "shop", Service: "web", State: workload.StateHealthy}
	putRow(t, c.opts.Reports, node.ID, workload.Report{Node: node.ID, Instances: []workload.InstanceStatus{healthy}})
	c.Changed()
	runtest.Until(t, "the app is ready", appIsReady.Load)
}
