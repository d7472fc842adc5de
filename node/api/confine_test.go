package api_test

import (
	"context"
	"maps"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/store"
)

// neighbours are stopped apps of one revision each, and what a node is to stop.
type neighbours struct {
	api.Work
	api.Plans
	apps map[string]workload.App
	stop []workload.PlanChange
}

func (n *neighbours) Apps() (out []workload.AppStatus) {
	for _, name := range slices.Sorted(maps.Keys(n.apps)) {
		out = append(out, workload.AppStatus{Name: name, State: workload.AppStopped})
	}
	return out
}

func (n *neighbours) HostVolume(context.Context, string) (bool, error) { return false, nil }

func (n *neighbours) NodePlan(context.Context, string) (workload.NodePlan, error) {
	return workload.NodePlan{Stop: n.stop}, nil
}

type fileStore = api.Files

type noFiles struct{ fileStore }

func (noFiles) Files(workload.FileKind) []workload.File { return nil }

// neighbourRecords accepts every revision, and stores none.
type neighbourRecords struct {
	api.Apps
	apps map[string]workload.App
}

func (r neighbourRecords) App(name string) (workload.AppRecord, workload.App, error) {
	if a, ok := r.apps[name]; ok {
		return workload.AppRecord{Name: name}, a.Clone(), nil
	}
	return workload.AppRecord{}, workload.App{}, store.ErrNotFound
}

func (r neighbourRecords) Revisions(name string) []workload.App {
	if _, a, err := r.App(name); err == nil {
		return []workload.App{a}
	}
	return nil
}

func (neighbourRecords) Adapt(a workload.App) (workload.App, []string) { return a, nil }

func (neighbourRecords) PutApp(_ context.Context, a workload.App, _, _ string) (workload.App, bool, error) {
	return a, true, nil
}

func (r neighbourRecords) ReviseApp(_ context.Context, name, _, _ string, edit func(*workload.App) error) (workload.App, bool, error) {
	a := r.apps[name].Clone()
	return a, true, edit(&a)
}

// beside returns a master with these apps.
func beside(t *testing.T, f *fake, apps ...workload.App) (*api.Service, *neighbours) {
	n := &neighbours{apps: map[string]workload.App{}}
	for _, a := range apps {
		n.apps[a.Name] = a
	}
	s := newService(t, f, true)
	s.AppStatus, s.HostVolumes, s.Plans, s.FileStore, s.AppRecords = n, n, n, noFiles{}, neighbourRecords{apps: n.apps}
	return s, n
}

func shopKey() auth.Principal {
	return auth.Holder("ci", auth.Rights{Role: auth.RoleOperator, Exec: true, Apps: []string{"shop"}})
}

// webApp has the one service web, as the edits leave it.
func webApp(name string, edits ...func(*workload.App, *workload.Service)) workload.App {
	update := workload.Update{FailureAction: workload.FailurePause}
	a := workload.App{Name: name, Networks: map[string]workload.Network{"default": {}}, Services: []workload.Service{{
		Name: "web", Mode: workload.ModeReplicated, Update: update, Rollback: update,
		Spec: workload.ContainerSpec{Image: "web:1", Networks: []workload.NetworkUse{{Name: "default"}}, Restart: workload.Restart{Policy: workload.RestartAlways}},
	}}}
	for _, edit := range edits {
		edit(&a, &a.Services[0])
	}
	return a
}

// wantError fails unless err has the text, or is nil for "".
func wantError(t *testing.T, what string, err error, text string) {
	t.Helper()
	if (err == nil) != (text == "") || err != nil && !strings.Contains(err.Error(), text) {
		t.Errorf("%s: %v, want %q", what, err, text)
	}
}

// TestVolumeOfAnotherApp: db-data of shop and data of shop-db have one name on the boards.
func TestVolumeOfAnotherApp(t *testing.T) {
	volume := func(name string) func(*workload.App, *workload.Service) {
		return func(a *workload.App, s *workload.Service) {
			a.Volumes, s.Spec.Mounts = map[string]workload.Volume{name: {}}, []workload.Mount{{Type: workload.MountVolume, Source: name, Target: "/data"}}
		}
	}
	shop := webApp("shop", volume("db-data"))
	shop.Revision = 1
	s, _ := beside(t, newFake(), shop, webApp("shop-db", volume("data")))
	for way, err := range map[string]error{
		"deploy":   err1(api.DeployApp.Run(t.Context(), s.Router, shopKey(), deploying(shop))),
		"rollback": err1(api.RollBackApp.Run(t.Context(), s.Router, shopKey(), api.RollbackRequest{App: "shop", Revision: 1})),
		"scale":    err1(api.ScaleApp.Run(t.Context(), s.Router, shopKey(), api.ScaleRequest{App: "shop", Replicas: map[string]int{"web": 1}})),
	} {
		wantError(t, way, err, "volume piccolo-shop-db-data is also used by another app")
	}
}

func TestPortsOfAStoppedApp(t *testing.T) {
	port := func(n int) func(*workload.App, *workload.Service) {
		return func(_ *workload.App, s *workload.Service) {
			s.Spec.Ports = []workload.PublishedPort{{HostPort: n, ContainerPort: 80, Protocol: "tcp"}}
		}
	}
	host := func(name string) func(*workload.App, *workload.Service) {
		return func(_ *workload.App, s *workload.Service) { s.Web = &workload.Web{Host: name, Port: 80} }
	}
	s, _ := beside(t, newFake(), webApp("vault", port(8200), host("vault.example.org")))
	for want, app := range map[string]workload.App{
		"8200/tcp belongs to another app":          webApp("shop", port(8200)),
		"443/tcp belongs to another app":           webApp("shop", port(443)),
		"vault.example.org belongs to another app": webApp("shop", host("vault.example.org")),
		"": webApp("shop", port(8080), host("shop.example.org")),
	} {
		wantError(t, "a key", err1(api.DeployApp.Run(t.Context(), s.Router, shopKey(), deploying(app))), want)
		wantError(t, "an administrator", err1(api.DeployApp.Run(t.Context(), s.Router, admin, deploying(app))), "")
	}
}

// TestContainerOfAFormerApp: a harmless app of the same name does not open it.
func TestContainerOfAFormerApp(t *testing.T) {
	for want, labels := range map[string]map[string]string{
		"has host access":           {workload.LabelHostAccess: "true"},
		"is being stopped":          {workload.LabelInstance: "shop-web-1-old"},
		"does not belong to an app": {workload.LabelCluster: "c-0"},
		"":                          {workload.LabelCluster: "c-1", workload.LabelInstance: "shop-web-1-new"},
	} {
		f := newFake()
		labels[workload.LabelApp] = "shop"
		f.list[0].Labels = labels
		s, n := beside(t, f, webApp("shop"))
		n.stop = []workload.PlanChange{{Instance: "shop-web-1-old"}}
		w, err := api.RunInContainer.Run(t.Context(), s.Router, shopKey(), api.Command{Node: "board", Container: "web", Request: workload.ExecRequest{Command: []string{"sh"}}})
		if wantError(t, "exec", err, want); err == nil {
			_ = w.Close()
		}
	}
}

func TestNamesOnASharedNetwork(t *testing.T) {
	shared := func(aliases ...string) func(*workload.App, *workload.Service) {
		return func(a *workload.App, s *workload.Service) {
			a.Networks["default"], s.Spec.Networks[0].Aliases = workload.Network{Name: "shared"}, aliases
		}
	}
	s, _ := beside(t, newFake(), webApp("shop", shared()), webApp("vault", shared("db")))
	for alias, want := range map[string]string{
		"DB": "the name db belongs to another app", "web.vault": "would shadow", "api.example.org": "would shadow", "store": "", "store.shop": "",
	} {
		wantError(t, alias, err1(api.DeployApp.Run(t.Context(), s.Router, shopKey(), deploying(webApp("shop", shared(alias))))), want)
	}
	hostname := func(_ *workload.App, s *workload.Service) { s.Spec.Hostname = "db" }
	wantError(t, "a hostname", err1(api.DeployApp.Run(t.Context(), s.Router, shopKey(), deploying(webApp("shop", shared(), hostname)))), "belongs to another app")
}

func TestExecRuleNeedsTheRightToExec(t *testing.T) {
	running := func(program string) workload.App {
		return webApp("shop", func(_ *workload.App, s *workload.Service) {
			s.Rules = []workload.Rule{{Name: "exec", Do: workload.DoExec, Command: []string{program}}}
		})
	}
	s, _ := beside(t, newFake(), running("cron"))
	deployer := shopKey()
	deployer.Rights.Exec = false
	for program, want := range map[string]string{"cron": "", "cat": "requires the right to exec"} {
		wantError(t, program, err1(api.DeployApp.Run(t.Context(), s.Router, deployer, deploying(running(program)))), want)
		wantError(t, program, err1(api.DeployApp.Run(t.Context(), s.Router, shopKey(), deploying(running(program)))), "")
	}
}

// TryApp stops app batch for a second replica.
func (n *neighbours) TryApp(a workload.App, _ []string) (s placement.Schedule, _ []string, _ error) {
	if a.Services[0].Replicas > 1 {
		s.Moves = []placement.Move{{App: "batch", Why: workload.StoppedForPriority}}
	}
	return s, nil, nil
}

func TestDisplacingAnotherApp(t *testing.T) {
	s, _ := beside(t, newFake(), webApp("shop"), webApp("batch", func(_ *workload.App, s *workload.Service) { s.Priority = workload.PriorityLow }))
	for replicas, want := range map[int]string{1: "", 2: "would stop a service of another app"} {
		r := api.ScaleRequest{App: "shop", Replicas: map[string]int{"web": replicas}}
		wantError(t, "a key", err1(api.ScaleApp.Run(t.Context(), s.Router, shopKey(), r)), want)
		wantError(t, "an administrator", err1(api.ScaleApp.Run(t.Context(), s.Router, admin, r)), "")
	}
}
