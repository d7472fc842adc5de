package daemon_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/feature/operation"
	"piccolo.io/piccolo/node/feature/rules"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

func TestRuleRunReturnsTheResultOfOneRunAcrossARestart(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.New(t, 2)
	leader, sub := c.Master(), c.Node(1)
	conn := laptop(t, c, []*nodetest.Node{leader})
	for _, n := range []*nodetest.Node{leader, sub} {
		n.Podman.PutImage(podman.Image{Names: []string{"localhost/web:1"}})
	}
	for _, scenario := range []struct {
		app              string
		holder, restarts *nodetest.Node
	}{
		{app: "leader-restarts", holder: sub, restarts: leader},
		{app: "node-restarts", holder: sub, restarts: sub},
		{app: "job-on-the-leader", holder: leader, restarts: leader},
	} {
		ref := deployJob(t, leader, scenario.holder, scenario.app)
		var run workload.RuleRun
		ended := make(chan error, 1)
		go func() {
			var err error
			run, err = rules.RunToEnd(t.Context(), conn, ref)
			ended <- err
		}()
		pid := runningPID(t, scenario.holder)

		ok(t, scenario.restarts.Stop())
		scenario.holder.Podman.Exit(pid, 7) // a second run would never end
		scenario.restarts.Start()
		select {
		case err := <-ended:
			if err != nil || run.ExitCode != 7 {
				t.Fatalf("%s: got %+v and error %v, want exit code 7", scenario.app, run, err)
			}
		case <-time.After(time.Minute):
			t.Fatalf("%s: still waiting, want the result of the first run", scenario.app)
		}
	}
}

func TestCanceledRunStopsItsJob(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.New(t, 2)
	leader, sub := c.Master(), c.Node(1)
	conn := laptop(t, c, []*nodetest.Node{leader})
	sub.Podman.PutImage(podman.Image{Names: []string{"localhost/web:1"}})
	ref := deployJob(t, leader, sub, "shop")
	for _, scenario := range []struct {
		id       string
		restarts *nodetest.Node
	}{
		{id: "plain"},
		{id: "after-the-leaders-restart", restarts: leader},
		{id: "after-the-nodes-restart", restarts: sub},
	} {
		ended := make(chan error, 1)
		go func() {
			_, err := rules.Run.Call(t.Context(), conn, rules.RunRequest{Ref: ref, ID: scenario.id})
			ended <- err
		}()
		runningPID(t, sub)
		if scenario.restarts != nil {
			ok(t, scenario.restarts.Stop())
			scenario.restarts.Start()
		}
		eventually(t, "the run is canceled", func() error {
			_, err := operation.Cancel.Call(bounded(t), conn, scenario.id)
			return err
		})
		if err := <-ended; err == nil || !strings.Contains(err.Error(), "canceled by") {
			t.Fatalf("%s: the run returned %v, want its cancellation", scenario.id, err)
		}
		for _, container := range sub.Podman.Containers() {
			if container.State == podman.StateRunning {
				t.Fatalf("%s: the job still runs", scenario.id)
			}
		}
		status, err := rules.Get.Call(bounded(t), conn, ref)
		if err != nil || status.State != "waiting" || len(status.Runs) == 0 || status.Runs[0].Error != "canceled" {
			t.Fatalf("%s: got %+v and %v, want a waiting rule whose last run was canceled", scenario.id, status, err)
		}
	}
}

// deployJob deploys a job that is pinned to holder, and waits until that node has its rule.
func deployJob(t *testing.T, leader, holder *nodetest.Node, name string) rules.Ref {
	t.Helper()
	app := oneService(name)
	job := &app.Services[0]
	job.Replicas = 1
	job.Placement.Node = holder.Name
	job.Spec.Restart.Policy = workload.RestartNo
	job.Rules = []workload.Rule{{Name: "run", Do: workload.DoRun}}
	ref := rules.Ref{App: name, Service: job.Name, Name: "run"}
	eventually(t, "the job is deployed", func() error {
		_, err := leader.API().Deploy(bounded(t), app, false)
		return err
	})
	eventually(t, "the node has the rule", func() error {
		status, err := rules.Get.Call(bounded(t), leader.API(), ref)
		if err == nil && status.State != "waiting" {
			err = errors.New(status.State + ": " + status.Problem)
		}
		return err
	})
	return ref
}

// runningPID waits until a container runs on a node, and returns its main process.
func runningPID(t *testing.T, n *nodetest.Node) (pid int) {
	t.Helper()
	eventually(t, "the job runs", func() error {
		for _, c := range n.Podman.Containers() {
			if c.State == podman.StateRunning {
				pid = c.PID
				return nil
			}
		}
		return errors.New("no container is running")
	})
	return pid
}
