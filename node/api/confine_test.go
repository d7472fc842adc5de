package api_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/node/workload/streamproto"
)

// networked puts services with a host name on the cluster network, which these nodes lack.
type networked struct{ api.Apps }

func (n networked) Adapt(a workload.App) (workload.App, []string) {
	a, notes := n.Apps.Adapt(a)
	for _, s := range a.Services {
		s.Spec.Networks[0].Cluster = s.Web != nil
	}
	return a, notes
}

// beside returns a cluster with these apps, which are stopped.
func beside(t *testing.T, apps ...workload.App) *cluster {
	t.Parallel()
	c := start(t)
	c.Service.AppRecords = networked{c.Service.AppRecords}
	for _, a := range apps {
		c.Must(err1(api.DeployApp.Run(t.Context(), c.Service.Router, admin, deploying(a))))
		c.Must(err1(api.StopApp.Run(t.Context(), c.Service.Router, admin, api.StopRequest{App: a.Name})))
	}
	return c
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
	other := webApp("shop-db", volume("data"))
	other.Volumes["data"] = workload.Volume{Name: "piccolo-shop-db-data"}
	s := beside(t, shop, other).Service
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
	s := beside(t, webApp("vault", port(8200), host("vault.example.org"))).Service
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

// behind gives the service a website with a login service.
func behind(host, address, headers string) func(*workload.App, *workload.Service) {
	return func(_ *workload.App, s *workload.Service) {
		login := workload.ForwardAuth{Address: address, Headers: headers}
		s.Web = &workload.Web{Host: host, Access: workload.WebAccess{Port: 80, ForwardAuth: login}}
	}
}

func TestLoginServiceOfAnotherApp(t *testing.T) {
	const address = "http://web.sso/auth"
	s := beside(t, webApp("sso", behind("sso.test", "http://web", ""))).Service
	deploy := func(p auth.Principal, app workload.App) error {
		return err1(api.DeployApp.Run(t.Context(), s.Router, p, deploying(app)))
	}
	const refused = "has a new or changed forward_auth"
	granted := webApp("shop", behind("shop.test", address, "Remote-User"))
	wantError(t, "its own service", deploy(shopKey(), webApp("shop", behind("shop.test", "http://web/auth", ""))), "")
	wantError(t, "another app's service", deploy(shopKey(), granted), refused)
	wantError(t, "an app that does not exist", deploy(shopKey(), webApp("shop", behind("shop.test", "http://web.none", ""))), refused)
	wantError(t, "an administrator", deploy(admin, granted), "")
	granted.Services[0].Spec.Image = "web:2"
	wantError(t, "an update", deploy(shopKey(), granted), "")
	for what, edit := range map[string]func(*workload.App, *workload.Service){
		"another path":   behind("shop.test", "http://web.sso/admin", "Remote-User"),
		"another port":   behind("shop.test", "http://web.sso:81/auth", "Remote-User"),
		"another header": behind("shop.test", address, "Remote-User,Authorization"),
		"another host":   behind("other.test", address, "Remote-User"),
	} {
		wantError(t, what, deploy(shopKey(), webApp("shop", edit)), refused)
	}
}

func TestLoginServiceIsAsFarOutOfReachAsItsWebsites(t *testing.T) {
	shop := webApp("shop", behind("shop.test", "http://web", ""))
	s := beside(t, shop, webApp("sso", behind("sso.test", "http://web.shop", "")), webApp("vault", behind("vault.test", "http://web.sso", ""))).Service
	deploy := func(apps ...string) error {
		key := auth.Holder("ci", auth.Rights{Role: auth.RoleOperator, Apps: apps})
		return err1(api.DeployApp.Run(t.Context(), s.Router, key, deploying(shop)))
	}
	const refused = "app shop provides the login of an app that is out of this user's reach"
	wantError(t, "only the login service", deploy("shop"), refused)
	wantError(t, "not the website behind two logins", deploy("shop", "sso"), refused)
	wantError(t, "all apps", deploy("shop", "sso", "vault"), "")
	wantError(t, "remove", err1(api.RemoveApp.Run(t.Context(), s.Router, admin, "shop")), "")
	wantError(t, "a new app of that name", deploy("shop"), refused)
}

// stopping adds an instance that the node has yet to stop.
type stopping struct{ api.Plans }

func (s stopping) NodePlan(ctx context.Context, id string) (workload.NodePlan, error) {
	p, err := s.Plans.NodePlan(ctx, id)
	p.Stop = append(p.Stop, workload.PlanChange{Instance: "shop-web-1-old"})
	return p, err
}

// TestContainerOfAFormerApp: a harmless app of the same name does not open it.
func TestContainerOfAFormerApp(t *testing.T) {
	c := beside(t, webApp("shop"))
	c.board.Run()
	s := c.Service
	s.Plans = stopping{s.Plans}
	for want, labels := range map[string]map[string]string{
		"has host access":           {workload.LabelHostAccess: "true"},
		"is being stopped":          {workload.LabelInstance: "shop-web-1-old"},
		"does not belong to an app": {workload.LabelCluster: "c-0"},
		"":                          {workload.LabelCluster: "c-1", workload.LabelInstance: "shop-web-1-new"},
	} {
		labels[workload.LabelApp] = "shop"
		c.board.ReportContainers(workload.Container{ID: fmt.Sprint("id ", want), Name: "web", State: "running", Labels: labels})
		w, err := api.RunInContainer.Run(t.Context(), s.Router, shopKey(), api.Command{Node: "board", Container: "web", Request: streamproto.ExecRequest{Command: []string{"sh"}}})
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
	s := beside(t, webApp("shop", shared()), webApp("vault", shared("db"))).Service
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
	s := beside(t, running("cron")).Service
	deployer := shopKey()
	deployer.Rights.Exec = false
	for _, step := range [][2]string{{"cron", ""}, {"cat", "requires the right to exec"}} {
		program, want := step[0], step[1]
		wantError(t, program, err1(api.DeployApp.Run(t.Context(), s.Router, deployer, deploying(running(program)))), want)
		wantError(t, program, err1(api.DeployApp.Run(t.Context(), s.Router, shopKey(), deploying(running(program)))), "")
	}
	asRoot := running("cat")
	asRoot.Services[0].Rules[0].User = "root"
	wantError(t, "another user", err1(api.DeployApp.Run(t.Context(), s.Router, deployer, deploying(asRoot))), "requires the right to exec")
}

func TestHookNeedsTheRightToExec(t *testing.T) {
	hooked := func(key string, h workload.Hook) workload.App {
		return webApp("shop", func(_ *workload.App, s *workload.Service) {
			*map[string]*[]workload.Hook{"pre_start": &s.Spec.PreStart, "post_start": &s.Spec.PostStart, "pre_stop": &s.Spec.PreStop}[key] = []workload.Hook{h}
		})
	}
	deployer := shopKey()
	deployer.Rights.Exec = false
	granted := workload.Hook{Command: []string{"cron"}}
	s := beside(t, hooked("pre_stop", granted)).Service
	for _, key := range []string{"pre_start", "post_start", "pre_stop"} {
		deploy := func(p auth.Principal, h workload.Hook, want string) {
			t.Helper()
			wantError(t, key, err1(api.DeployApp.Run(t.Context(), s.Router, p, deploying(hooked(key, h)))), want)
		}
		deploy(shopKey(), granted, "")
		deploy(deployer, granted, "")
		deploy(deployer, workload.Hook{Command: granted.Command, User: "root"}, "has a new "+key+" hook")
		deploy(shopKey(), workload.Hook{Command: []string{"cat"}}, "")
		deploy(shopKey(), workload.Hook{Command: granted.Command, Privileged: true}, "privileged in a hook")
	}
}

// crowded stops app batch for a second replica.
type crowded struct{ api.Work }

func (crowded) TryApp(a workload.App, _ []string) (s placement.Schedule, _ []string, _ error) {
	if a.Services[0].Replicas > 1 {
		s.Moves = []placement.Move{{App: "batch", Why: workload.StoppedForPriority}}
	}
	return s, nil, nil
}

func TestOperatorCannotDisplaceAnotherApp(t *testing.T) {
	s := beside(t, webApp("shop"), webApp("batch", func(_ *workload.App, s *workload.Service) { s.Priority = workload.PriorityLow })).Service
	s.AppStatus = crowded{s.AppStatus}
	for replicas, want := range map[int]string{1: "", 2: "would stop a service of another app"} {
		r := api.ScaleRequest{App: "shop", Replicas: map[string]int{"web": replicas}}
		wantError(t, "a key", err1(api.ScaleApp.Run(t.Context(), s.Router, shopKey(), r)), want)
		wantError(t, "an administrator", err1(api.ScaleApp.Run(t.Context(), s.Router, admin, r)), "")
	}
}
